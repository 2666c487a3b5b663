package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/broker"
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
)

// cluster is the state that the audits of all partitions share.
type cluster struct {
	client  *kgo.Client
	options Options
	allowed limits // by the user

	throttles broker.Throttles

	mu sync.Mutex
	// unresponsive holds the brokers that have served no chunk since a timeout. Their
	// requests are retried only briefly, so that an outage does not cost a full timeout
	// for each partition.
	unresponsive map[int32]bool
	// topics holds the latest metadata without an error, so that the partitions of a topic
	// need not each request it.
	topics map[string]describedTopic
}

type describedTopic struct {
	broker.Topic
	requestedAt time.Time
}

// describe returns metadata that is at most maxAge old.
func (c *cluster) describe(ctx context.Context, name string, maxAge time.Duration) broker.Topic {
	now := time.Now()
	c.mu.Lock()
	cached, ok := c.topics[name]
	c.mu.Unlock()
	if ok && now.Sub(cached.requestedAt) < maxAge {
		return cached.Topic
	}
	described, err := broker.AnyMetadata(ctx, c.client, name)
	if err != nil {
		return broker.Topic{Err: err}
	}
	topic := described.Topics[name]
	if topic.Err == nil {
		c.mu.Lock()
		c.topics[name] = describedTopic{topic, now}
		c.mu.Unlock()
	}
	return topic
}

func (c *cluster) retryTime(node int32) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.unresponsive[node] {
		return c.options.Timeout / 20
	}
	return c.options.Timeout
}

func (c *cluster) setUnresponsive(node int32, unresponsive bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unresponsive[node] = unresponsive
}

// source sends requests to the leader of one partition. Every request carries the
// leader epoch, so all responses between two errLeaderChanged come from one replica. Before
// Kafka 2.4 there is no reliable epoch, and only the leader's ID is compared.
type source struct {
	*cluster
	window        Window
	topicID       [16]byte
	leader, epoch int32 // -1 until known
	logStart      int64 // the highest reported
	bytes         int64
	ahead         readAhead
}

func (s *source) key() broker.TopicPartition {
	return broker.TopicPartition{Topic: s.window.Topic, Partition: s.window.Partition}
}

func (s *source) toLeader() kmsg.Requestor { return s.client.Broker(int(s.leader)) }

// refresh looks up the leader in metadata that is at most maxAge old.
func (s *source) refresh(ctx context.Context, maxAge time.Duration) error {
	topic := s.describe(ctx, s.window.Topic, maxAge)
	if s.window.Partition < 0 || int(s.window.Partition) >= len(topic.Leaders) {
		return cmp.Or(topic.Err, fmt.Errorf("the partition is %w", broker.ErrOmitted))
	}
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
	return s.retry(ctx, "Metadata", func(ctx context.Context) error { return s.refresh(ctx, maxAge) })
}

// retry repeats a request until it succeeds, fails permanently or times out.
func (s *source) retry(parent context.Context, name string, request func(context.Context) error) error {
	began := time.Now()
	retryTime := s.retryTime(s.leader)
	warned := false
	ctx, cancel := context.WithTimeout(parent, s.options.Timeout)
	defer cancel()
	var last error
	for ctx.Err() == nil && time.Since(began) < retryTime {
		err := request(ctx)
		if last == nil || ctx.Err() == nil { // keep the cause instead of the timeout
			last = err
		}
		if s.isRetriable(err) && sleep(ctx, retryBackoff) == nil {
			if changed := s.refresh(ctx, retryBackoff); changed != nil && !s.isRetriable(changed) {
				err = changed
			}
		}
		switch {
		case err == nil:
			return nil
		case !s.isRetriable(err):
			return fmt.Errorf("%s: %w", name, err)
		case !warned && time.Since(began) >= stallWarning && s.options.OnStall != nil:
			warned = true
			s.options.OnStall(s.window, fmt.Errorf("%s: %w", name, last))
		}
	}
	if err := parent.Err(); err != nil {
		return err
	}
	s.setUnresponsive(s.leader, true)
	return fmt.Errorf("%s: no progress for %s: %w", name, time.Since(began).Round(time.Second), last)
}

// isRetriable includes the errors of no known class. A throttled Fetch has not failed, so
// [source.fetch] repeats it without a timeout.
func (c *cluster) isRetriable(err error) bool {
	if slices.Contains([]error{nil, errLeaderChanged, errLogChanged, errRecreated, broker.ErrThrottled}, err) {
		return false
	}
	if broker.IsPermanent(err) {
		return false
	}
	return kerr.IsRetriable(err) || c.options.IsFatal == nil || !c.options.IsFatal(err)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// listOffset returns the earliest or the latest offset.
func (s *source) listOffset(ctx context.Context, isolation int8, timestamp int64) (offset int64, err error) {
	err = s.retry(ctx, "ListOffsets", func(ctx context.Context) error {
		query := broker.OffsetQuery{TopicPartition: s.key(), LeaderEpoch: s.epoch, Timestamp: timestamp}
		listed, _, _ := broker.ListOffsets(ctx, s.toLeader(), isolation, []broker.OffsetQuery{query}) // the result has the request's error
		offset = listed[0].Offset
		return listed[0].Err
	})
	return offset, err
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
}

// within returns the limits, lowered to those allowed.
func (l limits) within(allowed limits) limits {
	l.maxBytes = min(l.maxBytes, allowed.maxBytes)
	l.partitionMaxBytes = min(l.partitionMaxBytes, allowed.partitionMaxBytes)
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
	spec fetchSpec
	end  int64 // the offset after all returned data, or the fetch offset

	compactedTail bool // no record remains below end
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

// fetch sends a Fetch request. It retries while the response is empty, unless the LSO
// is at most heldBackAt. For a compacted tail it returns a response without batches
// that ends at the high watermark.
func (s *source) fetch(ctx context.Context, spec fetchSpec, heldBackAt int64) (r *response, err error) {
	var size int
	var series broker.EmptySeries
	attempt := func(ctx context.Context) error {
		p, received, err := s.takeOrFetch(ctx, spec)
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
	for {
		err = s.throttles.Wait(ctx, s.leader)
		if err == nil {
			err = s.retry(ctx, fmt.Sprintf("Fetch at offset %d", spec.offset), attempt)
		}
		if !errors.Is(err, broker.ErrThrottled) {
			break
		}
	}
	s.account(ctx, size)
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
}

// fetchOnce sends one request. It does not change s.
func (s *source) fetchOnce(ctx context.Context, spec fetchSpec) (*fetched, error) {
	spec.limits = spec.limits.within(s.allowed)
	result, err := broker.Fetch(ctx, s.toLeader(), broker.FetchRequest{
		Isolation: spec.isolation, MaxBytes: spec.limits.maxBytes, MaxWait: fetchMaxWait,
		Partitions: []broker.FetchQuery{{
			TopicPartition: s.key(), TopicID: s.topicID, LeaderEpoch: s.epoch, Offset: spec.offset, MaxBytes: spec.limits.partitionMaxBytes,
		}},
	})
	if err != nil {
		return nil, err
	}
	if err := s.throttles.Record(s.leader, result); err != nil {
		return nil, err
	}
	p, err := result.Partition(s.key())
	if err != nil {
		return nil, err
	}
	return &fetched{*p, result.Throttle > 0}, nil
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
	return &response{FetchObservation: v, spec: spec, end: max(v.End(), legacyEnd)}
}
