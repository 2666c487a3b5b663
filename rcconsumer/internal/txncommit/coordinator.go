package txncommit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/kgovalue"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

const (
	lastExplicitAdd = 4 // of TxnOffsetCommit; later versions replace AddOffsetsToTxn, and need transaction.version 2
	lastByName      = 5 // of TxnOffsetCommit; later versions identify topics by ID
	lastSameEpoch   = 4 // of EndTxn; later versions bump the producer epoch

	groupKey, transactionKey = 0, 1 // coordinator types
)

// coordinator sends the requests of a transaction that kgo does not send. It finds
// the brokers itself, because kgo does not route a request with a restricted version.
// It is not safe for concurrent use.
type coordinator struct {
	cl    *kgo.Client
	group string

	supported bool // a broker has shown support for KIP-447
	protocol  protocol

	// groupBroker is the group coordinator, or nil if unknown. The flags describe its
	// TxnOffsetCommit versions, and have a meaning only while it is known.
	groupBroker    *kgo.Broker
	addsImplicitly bool // it has a version after lastExplicitAdd
	takesIDs       bool // it has a version after lastByName

	inFlight   <-chan struct{} // closed when the last TxnOffsetCommit has ended
	background sync.WaitGroup  // ends when the client is closed
}

// protocol is the transaction protocol that kgo uses.
type protocol uint8

const (
	protocolUnknown  protocol = iota
	protocolExplicit          // partitions and offsets are added by requests of their own
	protocolImplicit          // transaction.version 2 (KIP-890)
)

// negotiate checks that the cluster supports sessions, and predicts kgo's protocol by kgo's
// rules. It sends no request once it has succeeded.
func (c *coordinator) negotiate(ctx context.Context) error {
	if c.supported {
		return nil
	}
	resp, err := broker.HedgeSlow(ctx, func(ctx context.Context) (*kmsg.ApiVersionsResponse, error) {
		return broker.RequestVersions(ctx, c.cl, c.cl)
	})
	if err != nil {
		return err
	}
	supports := func(key kmsg.Key, version int16) bool { return kgoopt.Supports(c.cl, resp, key, version) }
	if !supports(kmsg.TxnOffsetCommit, 3) || !supports(kmsg.OffsetFetch, 7) {
		// Older versions neither fence a member that has lost its partitions, nor make the next owner wait for pending
		// offsets. Both members could then commit output for the same input.
		return ErrUnsupported
	}
	c.supported = true
	if c.protocol != protocolUnknown {
		// follow has already seen kgo's requests, which are better evidence than a prediction.
		return nil
	}
	enabled := slices.ContainsFunc(resp.FinalizedFeatures, func(f kmsg.ApiVersionsResponseFinalizedFeature) bool {
		return f.Name == "transaction.version" && f.MaxVersionLevel >= 2
	})
	c.protocol = protocolExplicit
	if enabled && supports(kmsg.Produce, 12) && supports(kmsg.EndTxn, lastSameEpoch+1) && supports(kmsg.TxnOffsetCommit, lastExplicitAdd+1) {
		c.protocol = protocolImplicit
	}
	return nil
}

// follow adopts the protocol of a transaction to which kgo has added partitions or offsets,
// with the given number of requests. kgo switches when a new connection shows it a raised
// transaction.version, so only its requests tell when it has.
func (c *coordinator) follow(addRequests int32) {
	used := protocolExplicit
	if addRequests == 0 {
		// Only under KIP-890 does kgo leave it to the broker to add partitions. AddOffsetsToTxn is then a needless
		// round trip in every transaction.
		used = protocolImplicit
	}
	if used != c.protocol {
		c.protocol = used
		c.forgetGroupBroker() // it may have been upgraded
	}
}

func (c *coordinator) forgetGroupBroker() { c.groupBroker = nil }

// findGroupBroker finds the group coordinator, unless it is known.
func (c *coordinator) findGroupBroker(ctx context.Context) error {
	if c.groupBroker != nil {
		return nil
	}
	found, err := c.find(ctx, groupKey, c.group)
	if err != nil {
		return err
	}
	versions, err := broker.RequestVersions(ctx, c.cl, found)
	if err != nil {
		return err
	}
	c.groupBroker = found
	c.addsImplicitly = kgoopt.Supports(c.cl, versions, kmsg.TxnOffsetCommit, lastExplicitAdd+1)
	c.takesIDs = kgoopt.Supports(c.cl, versions, kmsg.TxnOffsetCommit, lastByName+1)
	c.background.Go(c.primeClient)
	return nil
}

// primeClient makes kgo find the group coordinator as well, with the cheapest request that
// it routes there. kgo needs it for the first transaction without output, and would then
// wait for a timeout if it chose a broker that has begun to hang.
func (c *coordinator) primeClient() {
	group := kmsg.NewOffsetFetchRequestGroup()
	group.Group = c.group
	group.Topics = []kmsg.OffsetFetchRequestGroupTopic{} // kgo requests all topics before v8
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Groups = append(req.Groups, group)
	_, _ = req.RequestWith(c.cl.Context(), c.cl) // after a failure, kgo finds it on demand
}

// commitOffsets adds the offsets to the transaction. They take effect when it commits.
func (c *coordinator) commitOffsets(ctx context.Context, offsets Offsets) error {
	suspect := false // a broker did not know a topic
	return c.retry(ctx, kmsg.TxnOffsetCommit, func() error {
		err := c.tryCommitOffsets(ctx, offsets, suspect)
		if isUnavailable(err) {
			// The coordinator may have moved, and every retry would go to the old one.
			c.forgetGroupBroker()
		}

		// An unknown topic may be new to the broker, or deleted. A blind retry by name would succeed once the topic is
		// recreated, so every later attempt verifies the topic IDs first.
		suspect = suspect || mayBeNewTopic(err)
		return err
	})
}

func (c *coordinator) tryCommitOffsets(ctx context.Context, offsets Offsets, suspect bool) error {
	req := offsets.Request
	if len(req.Topics) == 0 {
		return nil
	}
	if err := c.negotiate(ctx); err != nil {
		return err
	}
	if err := c.findGroupBroker(ctx); err != nil {
		return err
	}

	// A request by name also reaches a recreated topic, where the old topic's offset 900 would skip the first 900
	// records. The check removes the optional offsets that fail, which may leave nothing to send.
	byName := c.version(req) <= lastByName
	if suspect || (byName && offsets.Unconfirmed) {
		if err := offsets.verify(ctx, suspect); err != nil || len(req.Topics) == 0 {
			return err
		}
	}
	if c.version(req) <= lastExplicitAdd {
		// These versions do not add the group's offsets to the transaction, so its markers would never reach them.
		if err := c.addOffsets(ctx, req); err != nil {
			return fmt.Errorf("AddOffsetsToTxn: %w", err)
		}
	}
	return c.sendRequired(ctx, offsets)
}

// mayBeNewTopic reports whether a broker does not know a topic, and no deletion is proven.
func mayBeNewTopic(err error) bool {
	return isOneOf(err, kerr.UnknownTopicOrPartition, kerr.UnknownTopicID) && !isOneOf(err, ErrRecreated, ErrDeleted)
}

// abort aborts the open transaction, if there is one, without a new producer epoch.
func (c *coordinator) abort(ctx context.Context) (err error) {
	req := kmsg.NewPtrEndTxnRequest()
	req.TransactionalID = kgovalue.TransactionalID.Of(c.cl)
	if req.ProducerID, req.ProducerEpoch, err = c.cl.ProducerID(ctx); err != nil {
		return err
	}
	return c.retry(ctx, kmsg.EndTxn, func() error {
		txnBroker, err := c.find(ctx, transactionKey, req.TransactionalID)
		if err != nil {
			return err
		}

		// A later version would bump the producer epoch. kgo does not see this response, and would go on with the old
		// epoch.
		resp, err := txnBroker.Request(ctx, pinned{req, lastSameEpoch})
		if err == nil {
			err = kerr.ErrorForCode(resp.(*kmsg.EndTxnResponse).ErrorCode)
		}

		// The caller knows only that a transaction may be open. INVALID_TXN_STATE says that none is, which is as good
		// as an abort.
		if err == nil || errors.Is(err, kerr.InvalidTxnState) {
			return nil
		}
		return fmt.Errorf("EndTxn: %w", err)
	})
}

// retry repeats a request within kgo.RetryTimeout and kgo.RequestRetries. Waiting
// for a transaction's markers does not count as a retry.
func (c *coordinator) retry(ctx context.Context, key kmsg.Key, attempt func() error) error {
	began := time.Now()
	failures := 0
	for {
		err := attempt()
		var delay time.Duration
		switch {
		case errors.Is(err, kerr.ConcurrentTransactions):
			// The previous transaction's markers usually take a few milliseconds. kgo's backoff of 20 ms would limit
			// the rate of commits, so the delay starts at 1 ms and grows with the wait.
			waited := time.Since(began)
			backoff := min(kgovalue.ConcurrentTransactionsBackoff.Of(c.cl), max(time.Millisecond, waited/2))
			delay = max(backoff, min(waited/5, time.Second))
		case (isUnavailable(err) || mayBeNewTopic(err)) && int64(failures) < kgovalue.RequestRetries.Of(c.cl):
			// A coordinator may be moving, or may learn of a new topic later than the leader. A retry is cheaper than
			// an abort, after which all input is processed again.
			failures++
			delay = retryBackoff(c.cl, failures)
		default:
			return err
		}
		if limit := retryTimeout(c.cl, key); limit > 0 && time.Since(began) >= limit {
			return err
		}
		contexts.SleepUnless(ctx, delay, c.cl.Context().Done())
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
}

func retryBackoff(cl *kgo.Client, failures int) time.Duration {
	return kgovalue.RetryBackoffFn.Of(cl)(failures)
}

func retryTimeout(cl *kgo.Client, key kmsg.Key) time.Duration {
	return kgovalue.RetryTimeoutFn.Of(cl)(key.Int16())
}

func (c *coordinator) addOffsets(ctx context.Context, commit *kmsg.TxnOffsetCommitRequest) error {
	req := kmsg.NewPtrAddOffsetsToTxnRequest()
	req.TransactionalID = commit.TransactionalID
	req.ProducerID = commit.ProducerID
	req.ProducerEpoch = commit.ProducerEpoch
	req.Group = c.group
	resp, err := req.RequestWith(ctx, c.cl)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

func (c *coordinator) find(ctx context.Context, kind int8, key string) (*kgo.Broker, error) {
	resp, err := broker.HedgeSlow(ctx, func(ctx context.Context) (*kmsg.FindCoordinatorResponse, error) {
		req := kmsg.NewPtrFindCoordinatorRequest()
		req.CoordinatorType = kind
		req.CoordinatorKey = key
		return req.RequestWith(ctx, c.cl)
	})
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, fmt.Errorf("FindCoordinator: %w", err)
	}
	return c.cl.Broker(int(resp.NodeID)), nil
}

// pinned is a request with a lower maximum version.
type pinned struct {
	kmsg.Request
	maxVersion int16
}

func (p pinned) MaxVersion() int16 { return p.maxVersion }

// sendRequired sends the offsets, and again without the optional ones that are rejected.
func (c *coordinator) sendRequired(ctx context.Context, offsets Offsets) error {
	for offsets.count() > 0 {
		failures, err := c.send(ctx, offsets)
		if err != nil || len(failures) == 0 {
			return err
		}

		// If the output were committed without an offset that acknowledges records, the next owner would process those
		// records again.
		if err := offsets.firstError(failures, false); err != nil {
			return err
		}
		err = offsets.firstError(failures, true)
		if len(failures) == offsets.count() {
			// If every offset has failed, the cause may be the producer, the member or the coordinator. Omitting them
			// all would hide that, for example from a member that has been fenced.
			maps.DeleteFunc(failures, func(_ Partition, err error) bool { return !concernsOnlyPartition(err) })
		}
		if !offsets.omit(failures) {
			// The same request would fail in the same way, in an endless loop.
			return cmp.Or(err, errors.New("TxnOffsetCommit: the response rejects a partition that was not requested"))
		}
	}
	return nil
}

func concernsOnlyPartition(err error) bool {
	return mayBeNewTopic(err) || isOneOf(err, kerr.TopicAuthorizationFailed, kerr.OffsetMetadataTooLarge)
}

// version returns the highest version that req can be sent with. The group coordinator
// must be known.
func (c *coordinator) version(req *kmsg.TxnOffsetCommitRequest) int16 {
	switch {
	case c.protocol != protocolImplicit, !c.addsImplicitly:
		// A later version tells the broker that the producer uses KIP-890, so it must match kgo's other requests.
		return lastExplicitAdd
	case !c.takesIDs, slices.ContainsFunc(req.Topics, func(t kmsg.TxnOffsetCommitRequestTopic) bool { return t.TopicID == topicid.None }):
		// A later version has no topic names, so it needs the ID of every topic.
		return lastByName
	default:
		return req.MaxVersion()
	}
}

// send returns the errors of the partitions, or else of the request.
func (c *coordinator) send(ctx context.Context, offsets Offsets) (Failures, error) {
	var results []kmsg.TxnOffsetCommitResponseTopic
	for _, part := range offsets.split() { // the transaction still makes them atomic
		resp, err := c.request(ctx, pinned{part, c.version(offsets.Request)})
		if err != nil {
			return nil, fmt.Errorf("TxnOffsetCommit: %w", err)
		}
		results = append(results, resp.(*kmsg.TxnOffsetCommitResponse).Topics...)
	}

	failures := make(Failures)
	omitted := offsets.count()
	for _, t := range results {
		topic := topicName(offsets.Request, t)
		for _, p := range t.Partitions {
			omitted--
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				failures[Partition{topic, p.Partition}] = fmt.Errorf("TxnOffsetCommit: topic %s partition %d: %w", topic, p.Partition, err)
			}
		}
	}
	if omitted > 0 && len(failures) == 0 {
		// An offset without a result may not be stored, and its records would then be processed twice. If there are
		// failures, the caller aborts or sends the offset again anyway.
		return nil, errors.New("TxnOffsetCommit: the response omits a partition")
	}
	return failures, nil
}

// request sends a TxnOffsetCommit, which goes on in the background once ctx is done.
func (c *coordinator) request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	var (
		resp kmsg.Response
		err  error
	)
	groupBroker := c.groupBroker
	done := make(chan struct{})
	c.inFlight = done
	go func() {
		defer close(done)

		// The broker may still apply a cancelled request. Only the response tells Producer.abort that it can no longer
		// overtake this one.
		resp, err = groupBroker.Request(context.WithoutCancel(ctx), req)
	}()
	if err := await(ctx, done); err != nil {
		return nil, err
	}
	return resp, err
}

func topicName(req *kmsg.TxnOffsetCommitRequest, t kmsg.TxnOffsetCommitResponseTopic) string {
	for _, requested := range req.Topics {
		// The response to a request by ID has no topic names.
		if t.Topic == "" && requested.TopicID == t.TopicID {
			return requested.Topic
		}
	}
	return t.Topic
}
