package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
)

const (
	retryBackoff = 250 * time.Millisecond
	stallWarning = 5 * time.Second
	// fetchMaxWait limits only reads from tiered storage, because MinBytes is 0.
	fetchMaxWait = 5 * time.Second
)

var (
	errLeaderChanged = errors.New("the leader changed")
	errLogChanged    = errors.New("the log changed between reads")
	errRecreated     = errors.New("the topic was recreated")
	// errUnexplained is that error code in a Fetch response; see [broker.UnexplainedErrorTime].
	errUnexplained = fmt.Errorf("%w", kerr.UnknownServerError)
)

// source sends requests for one partition. Every request carries the leader epoch,
// so all responses between two errLeaderChanged come from one replica. Before
// Kafka 2.4 there is no reliable epoch, and only the leader's ID is compared.
type source struct {
	*cluster
	window        Window
	topicID       [16]byte
	leader, epoch int32           // -1 until known
	replicas      broker.Replicas // as of the latest refresh
	replica       int32           // receives the Fetch requests; -1 stands for whichever leads
	logStart      int64           // the highest reported
	bytes         int64
	ahead         readAhead
	byRecord      bool   // responses are rebuilt, so their batches are split
	jumps         Result // only the findings of [source.recoverFromJump]
}

func newSource(c *cluster, w Window) source {
	return source{cluster: c, window: w, leader: -1, epoch: -1, replica: -1}
}

// pinned returns a new source that fetches from one replica.
func (s *source) pinned(replica int32) source {
	return source{cluster: s.cluster, window: s.window, topicID: s.topicID, leader: s.leader, epoch: s.epoch, replica: replica, byRecord: s.byRecord}
}

// target returns the broker that receives the Fetch requests.
func (s *source) target() target {
	if s.replica < 0 {
		return target{node: s.leader}
	}
	return target{s.replica, s.replica != s.leader}
}

func (s *source) key() broker.TopicPartition {
	return broker.TopicPartition{Topic: s.window.Topic, Partition: s.window.Partition}
}

func (s *source) toLeader() kmsg.Requestor { return s.client.Broker(int(s.leader)) }

func (s *source) toTarget() kmsg.Requestor { return s.client.Broker(int(s.target().node)) }

// refresh looks up the leader in metadata that is at most maxAge old.
func (s *source) refresh(ctx context.Context, maxAge time.Duration) error {
	topic := s.describe(ctx, s.window.Topic, maxAge)
	if s.window.Partition < 0 || int(s.window.Partition) >= len(topic.Leaders) {
		return cmp.Or(topic.Err, fmt.Errorf("the partition is %w", broker.ErrOmitted))
	}
	s.replicas = topic.Replicas[s.window.Partition]
	leader, known := topic.Leaders[s.window.Partition], s.leader >= 0
	switch {
	case known && topic.ID != s.topicID:
		return errRecreated
	case leader.ID < 0:
		return kerr.LeaderNotAvailable
	case leader.Epoch < s.epoch, leader.ID == s.leader && leader.Epoch == s.epoch: // stale or unchanged
		return nil
	}
	s.topicID = topic.ID
	s.leader = leader.ID
	s.epoch = leader.Epoch
	if known {
		return errLeaderChanged
	}
	return nil
}

// findLeader is like refresh, with retries.
func (s *source) findLeader(ctx context.Context, maxAge time.Duration) error {
	return s.retryYielding(ctx, "Metadata", func(ctx context.Context) error { return s.refresh(ctx, maxAge) })
}

// retry repeats a request until it succeeds, fails permanently or times out.
func (s *source) retry(parent context.Context, to target, name string, request func(context.Context) error) error {
	began := time.Now()
	retryTime, err := s.retryTime(to)
	if err != nil {
		return fmt.Errorf("%s: not sent, because the broker is unreachable: %w", name, err)
	}
	warned := false
	ctx, cancel := context.WithTimeout(parent, s.options.Timeout)
	defer cancel()
	var last error
	for ctx.Err() == nil && time.Since(began) < retryTime {
		err := request(ctx)
		if last == nil || ctx.Err() == nil { // keep the cause instead of the timeout
			last = err
		}
		retriable := s.isRetriable(err) || (errors.Is(err, errUnexplained) && s.mayRetryUnexplained(began))
		if retriable && contexts.Sleep(ctx, retryBackoff) {
			if changed := s.refresh(ctx, retryBackoff); changed != nil && !s.isRetriable(changed) {
				err = changed
				retriable = false
			}
		}
		switch {
		case err == nil:
			return nil
		case !retriable:
			return fmt.Errorf("%s: %w", name, err)
		case !warned && time.Since(began) >= stallWarning && s.options.OnStall != nil:
			warned = true
			s.options.OnStall(s.window, fmt.Errorf("%s: %w", name, last))
		}
	}
	if err := parent.Err(); err != nil {
		return err
	}
	s.recordOutage(to, last)
	return fmt.Errorf("%s: no progress for %s: %w", name, time.Since(began).Round(time.Second), last)
}

// isRetriable includes the errors of no known class. A throttled Fetch has not failed, so
// [source.receive] repeats it without a timeout.
func (c *cluster) isRetriable(err error) bool {
	if slices.Contains([]error{nil, errLeaderChanged, errLogChanged, errRecreated, errOpenTail, broker.ErrThrottled}, err) {
		return false
	}
	if broker.IsPermanent(err) {
		return false
	}
	return kerr.IsRetriable(err) || c.options.IsFatal == nil || !c.options.IsFatal(err)
}

// fetchSpec describes a Fetch request.
type fetchSpec struct {
	isolation int8
	offset    int64
	limits    limits
}

// limits holds the size limits of a Fetch request. A broker returns at least one batch.
type limits struct {
	maxBytes, partitionMaxBytes int32
	// sequential marks the request for the next chunk, which an earlier response may serve.
	sequential bool
	// testsMaxBytes lets partitionMaxBytes exceed maxBytes, so that only the latter cuts the response.
	testsMaxBytes bool
}

// within returns the limits, lowered to those allowed.
func (l limits) within(allowed limits) limits {
	l.maxBytes = min(l.maxBytes, allowed.maxBytes)
	l.partitionMaxBytes = min(l.partitionMaxBytes, allowed.partitionMaxBytes)
	if !l.testsMaxBytes {
		l.partitionMaxBytes = min(l.partitionMaxBytes, l.maxBytes)
	}
	return l
}

// Brokers enforce the two limits separately, so each of them cuts some responses.
var (
	chunkLimits = limits{maxBytes: 50 << 20, partitionMaxBytes: 1 << 20} // the Java consumer's defaults
	probeLimits = limits{maxBytes: 32 << 10, partitionMaxBytes: 1 << 20}
	oneBatch    = limits{maxBytes: 50 << 20, partitionMaxBytes: 1}
)

// response is one partition of a Fetch response, without its v0 and v1 messages.
type response struct {
	*model.FetchObservation
	all  []model.Batch // Batches, also those that compaction has emptied
	spec fetchSpec
	end  int64 // the offset after all returned data, or the fetch offset

	compactedTail bool // no record remains below end
	// continues is set if the batches follow others of the same response: an earlier chunk, or v0 and v1 messages.
	continues bool
	unsplit   []model.Batch // the batches as sent, after [response.splitRecords]
}

// start returns the offset of the first batch, or the fetch offset if that is higher or there is none.
func (r *response) start() int64 {
	if len(r.all) == 0 {
		return r.FetchOffset
	}
	return max(r.FetchOffset, r.all[0].Base)
}

// delivers reports whether the filters of the Java client and of kgo deliver a batch.
func (r *response) delivers(b *model.Batch) (bySet, byQueue bool) {
	i := spanning(r.Batches, b.Last)
	if i < 0 || r.Batches[i].Count == 0 {
		return false, false
	}
	return r.filter(model.Delivered)[i], r.filter(model.DeliveredByQueue)[i]
}

func (r *response) isEmpty() bool {
	return r.end == r.FetchOffset && len(r.Batches) == 0 && r.ParseErr == nil
}

// find returns the batch with a base offset, or nil.
func (r *response) find(base int64) *model.Batch {
	if i, ok := slices.BinarySearchFunc(r.Batches, base, func(b model.Batch, base int64) int { return cmp.Compare(b.Base, base) }); ok {
		return &r.Batches[i]
	}
	return nil
}

// contains reports whether the response has the same batch.
func (r *response) contains(b *model.Batch) bool {
	found := r.find(b.Base)
	return found != nil && found.CRC == b.CRC
}

// receive sends a Fetch request. It retries while the response is empty, unless the LSO
// is at most heldBackAt. For a compacted tail it returns a response without batches
// that ends at the high watermark.
func (s *source) receive(ctx context.Context, spec fetchSpec, heldBackAt int64) (r *response, err error) {
	var size int
	var series emptySeries
	attempt := func(ctx context.Context) error {
		p, received, err := s.takeOrFetch(ctx, spec)
		if errors.Is(err, kerr.UnknownServerError) {
			return errUnexplained
		}
		if err != nil {
			return err
		}
		size = received
		r = s.observe(spec, p)
		if r.isEmpty() && (r.LastStableOffset < 0 || r.LastStableOffset > heldBackAt) {
			return s.explainEmpty(ctx, &series, r)
		}
		return nil
	}
	name := fmt.Sprintf("Fetch at offset %d", spec.offset)
	if to := s.target(); to.follower {
		name += fmt.Sprintf(" from follower %d", to.node)
	}
	for {
		err = s.throttles.Wait(ctx, s.target().node)
		if err == nil {
			err = s.retry(ctx, s.target(), name, attempt)
		}
		if !errors.Is(err, broker.ErrThrottled) {
			break
		}
	}
	s.account(ctx, size)
	if err == nil && s.byRecord {
		err = r.splitRecords()
	}
	return r, err
}

// account counts received record data, and lets the caller limit the rate.
func (s *source) account(ctx context.Context, size int) {
	s.bytes += int64(size)
	if s.options.OnResponse != nil {
		s.options.OnResponse(ctx, size)
	}
}

// fetched is one partition of a Fetch response, as received.
type fetched struct {
	kmsg.FetchResponseTopicPartition
	throttled bool // the client has exceeded a quota
	continues bool // an earlier chunk was cut from the same response
}

// fetchOnce sends one request. It does not change s.
func (s *source) fetchOnce(ctx context.Context, spec fetchSpec) (*fetched, error) {
	spec.limits = spec.limits.within(s.allowed)
	result, err := broker.Fetch(ctx, s.toTarget(), broker.FetchRequest{
		Isolation: spec.isolation, MaxBytes: spec.limits.maxBytes, MaxWait: fetchMaxWait, KeepPartitionLimits: spec.limits.testsMaxBytes,
		Partitions: []broker.FetchQuery{{
			TopicPartition: s.key(), TopicID: s.topicID, LeaderEpoch: s.epoch, Offset: spec.offset, MaxBytes: spec.limits.partitionMaxBytes,
		}},
	})
	if err != nil {
		return nil, err
	}
	if err := s.throttles.Record(s.target().node, result); err != nil {
		return nil, err
	}
	p, err := result.Partition(s.key())
	if err != nil {
		return nil, err
	}
	return &fetched{FetchResponseTopicPartition: *p, throttled: result.Throttle > 0}, nil
}

func (s *source) observe(spec fetchSpec, p *fetched) *response {
	spec.limits = spec.limits.within(s.allowed)
	v := model.NewFetchObservation(model.Partition{Topic: s.window.Topic, Index: s.window.Partition}, &p.FetchResponseTopicPartition)
	v.Isolation = spec.isolation
	v.FetchOffset = spec.offset
	legacyEnd := int64(-1)
	if v.ParseErr != nil {
		var rest []byte
		rest, legacyEnd = model.CutLegacy(p.RecordBatches)
		v.Batches, v.PartialBytes, v.ParseErr = model.Parse(rest)
	}
	s.logStart = max(s.logStart, v.LogStartOffset)
	return &response{FetchObservation: v, all: v.Batches, spec: spec, end: max(v.End(), legacyEnd), continues: p.continues || legacyEnd >= 0}
}
