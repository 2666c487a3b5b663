// Package txncommit adds consumed offsets to a kgo transaction, and tracks whether
// the transaction may commit and whether it did.
package txncommit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/monitor"
	"example.com/readcommitted/rcconsumer/internal/notify"
)

// Versions of TxnOffsetCommit.
const (
	lastExplicitAdd = 4 // later ones replace AddOffsetsToTxn, and need transaction.version 2
	lastByName      = 5 // later ones identify topics by ID
)

// ErrUnsupported means that the broker, or kgo.MaxVersions, predates KIP-447.
var ErrUnsupported = fmt.Errorf("a transact session needs TxnOffsetCommit v3 and OffsetFetch v7 (KIP-447, Kafka 2.5): %w", kerr.UnsupportedVersion)

// Coordinator sends transactional commits to a group's coordinator. It finds the
// broker itself, because kgo does not route a request with a restricted version.
// It is not safe for concurrent use.
type Coordinator struct {
	cl    *kgo.Client
	group string

	broker      *kgo.Broker // nil if unknown
	negotiated  bool
	implicitAdd bool // transaction.version 2 (KIP-890)
}

// NewCoordinator sends no request.
func NewCoordinator(cl *kgo.Client, group string) *Coordinator {
	return &Coordinator{cl: cl, group: group}
}

// Negotiate selects the protocol by kgo's rules, unless it is already known.
func (c *Coordinator) Negotiate(ctx context.Context) error {
	if c.negotiated {
		return nil
	}
	resp, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, c.cl)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return fmt.Errorf("ApiVersions: %w", err)
	}
	limits := []*kversion.Versions{kversion.FromApiVersionsResponse(resp)}
	if configured := kgoopt.Value[*kversion.Versions](c.cl, kgo.MaxVersions); configured != nil {
		limits = append(limits, configured)
	}
	supports := func(key kmsg.Key, version int16) bool {
		return !slices.ContainsFunc(limits, func(limit *kversion.Versions) bool {
			highest, ok := limit.LookupMaxKeyVersion(key.Int16())
			return !ok || highest < version
		})
	}
	if !supports(kmsg.TxnOffsetCommit, 3) || !supports(kmsg.OffsetFetch, 7) {
		return ErrUnsupported
	}
	c.negotiated = true
	c.implicitAdd = supports(kmsg.Produce, 12) && supports(kmsg.EndTxn, 5) && supports(kmsg.TxnOffsetCommit, lastExplicitAdd+1) &&
		slices.ContainsFunc(resp.FinalizedFeatures, func(f kmsg.ApiVersionsResponseFinalizedFeature) bool {
			return f.Name == "transaction.version" && f.MaxVersionLevel >= 2
		})
	return nil
}

// Commit adds the offsets to the transaction. They take effect when it commits.
func (c *Coordinator) Commit(ctx context.Context, req *kmsg.TxnOffsetCommitRequest) error {
	if len(req.Topics) == 0 {
		return nil
	}
	return c.retry(ctx, func() error {
		if err := c.Negotiate(ctx); err != nil {
			return err
		}
		if err := c.addOffsets(ctx, req); err != nil {
			return fmt.Errorf("AddOffsetsToTxn: %w", err)
		}
		if err := c.find(ctx); err != nil {
			return fmt.Errorf("FindCoordinator: %w", err)
		}
		err := c.send(ctx, req)
		if isUnavailable(err) {
			c.broker, c.negotiated = nil, false
		}
		return err
	})
}

// retry repeats a request within kgo.RetryTimeout and kgo.RequestRetries. Waiting
// for a transaction's markers does not count as a retry.
func (c *Coordinator) retry(ctx context.Context, attempt func() error) error {
	for began, failures := time.Now(), 0; ; {
		err := attempt()
		var delay time.Duration
		switch {
		case errors.Is(err, kerr.ConcurrentTransactions), errors.Is(err, kerr.UnstableOffsetCommit):
			delay = max(kgoopt.Value[time.Duration](c.cl, kgo.ConcurrentTransactionsBackoff), min(time.Since(began)/5, time.Second))
		case isUnavailable(err) && int64(failures) < kgoopt.Value[int64](c.cl, kgo.RequestRetries):
			failures++
			delay = kgoopt.Value[func(int) time.Duration](c.cl, kgo.RetryBackoffFn)(failures)
		default:
			return err
		}
		limit := kgoopt.Value[func(int16) time.Duration](c.cl, kgo.RetryTimeoutFn)(kmsg.TxnOffsetCommit.Int16())
		if limit > 0 && time.Since(began) >= limit {
			return err
		}
		if notify.Sleep(ctx, delay, c.cl.Context().Done()); ctx.Err() != nil {
			return ctx.Err()
		}
	}
}

func (c *Coordinator) addOffsets(ctx context.Context, commit *kmsg.TxnOffsetCommitRequest) error {
	if c.implicitAdd {
		return nil
	}
	req := kmsg.NewPtrAddOffsetsToTxnRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Group = commit.TransactionalID, commit.ProducerID, commit.ProducerEpoch, c.group
	resp, err := req.RequestWith(ctx, c.cl)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

func (c *Coordinator) find(ctx context.Context) error {
	if c.broker != nil {
		return nil
	}
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.CoordinatorKey = c.group
	resp, err := req.RequestWith(ctx, c.cl)
	if err != nil {
		return err
	}
	if resp.ErrorCode == 0 {
		c.broker = c.cl.Broker(int(resp.NodeID))
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

// pinned is a TxnOffsetCommit request with a lower maximum version.
type pinned struct {
	*kmsg.TxnOffsetCommitRequest
	maxVersion int16
}

func (p pinned) MaxVersion() int16 { return p.maxVersion }

func (c *Coordinator) send(ctx context.Context, req *kmsg.TxnOffsetCommitRequest) error {
	version, unanswered := req.MaxVersion(), 0
	for _, t := range req.Topics {
		if unanswered += len(t.Partitions); t.TopicID == [16]byte{} {
			version = lastByName
		}
	}
	if !c.implicitAdd {
		version = lastExplicitAdd
	}
	resp, err := c.broker.Request(ctx, pinned{req, version})
	if err != nil {
		return fmt.Errorf("TxnOffsetCommit: %w", err)
	}
	for _, t := range resp.(*kmsg.TxnOffsetCommitResponse).Topics {
		for _, p := range t.Partitions {
			if unanswered--; p.ErrorCode != 0 {
				return fmt.Errorf("TxnOffsetCommit: topic %s partition %d: %w", topicName(req, t), p.Partition, kerr.ErrorForCode(p.ErrorCode))
			}
		}
	}
	if unanswered > 0 {
		return errors.New("TxnOffsetCommit: the response omits a partition")
	}
	return nil
}

func topicName(req *kmsg.TxnOffsetCommitRequest, t kmsg.TxnOffsetCommitResponseTopic) string {
	for _, requested := range req.Topics {
		if t.Topic == "" && requested.TopicID == t.TopicID {
			return requested.Topic
		}
	}
	return t.Topic
}

// isUnavailable reports whether a coordinator is moving, loading or unreachable.
func isUnavailable(err error) bool {
	return isOneOf(err, kerr.NotCoordinator, kerr.CoordinatorNotAvailable, kerr.CoordinatorLoadInProgress, kerr.RequestTimedOut) ||
		err != nil && monitor.IsTransport(err)
}

// IsTransient reports whether a new transaction can succeed once the one that
// failed with err is aborted.
func IsTransient(err error) bool {
	if errors.Is(err, kerr.UnknownTopicID) { // kgo also marks a recreated output topic as abortable
		return false
	}
	return isUnavailable(err) || isFencedByGroup(err) ||
		isOneOf(err, kerr.ConcurrentTransactions, kerr.OperationNotAttempted, kerr.TransactionAbortable, kerr.UnknownServerError)
}

func isFencedByGroup(err error) bool {
	return isOneOf(err, kerr.RebalanceInProgress, kerr.IllegalGeneration, kerr.UnknownMemberID, kerr.StaleMemberEpoch, kerr.GroupIDNotFound)
}

func isOneOf(err error, codes ...error) bool {
	return slices.ContainsFunc(codes, func(code error) bool { return errors.Is(err, code) })
}
