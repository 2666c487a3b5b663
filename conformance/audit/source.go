package audit

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

const (
	retryBackoff = 250 * time.Millisecond
	stallWarning = 5 * time.Second
	// fetchMaxWait limits only reads from tiered storage, because MinBytes is 0.
	fetchMaxWait = 5 * time.Second

	latestTimestamp, earliestTimestamp, earliestLocalTimestamp int64 = -1, -2, -4
)

var (
	errLeaderChanged = errors.New("the leader changed")
	errLogChanged    = errors.New("the log changed between reads")
	errRecreated     = errors.New("the topic was recreated")
	errNoIsolation   = errors.New("the broker does not support Fetch v4, the first version with an isolation level")
	errOmitted       = errors.New("the partition is missing from the response")
)

// cluster is the state that the audits of all partitions share.
type cluster struct {
	client  *kgo.Client
	options Options
	allowed limits // by the user

	mu sync.Mutex
	// unresponsive holds the brokers that have served no chunk since a timeout. Their
	// requests are retried only briefly, so that an outage does not cost a full timeout
	// for each partition.
	unresponsive map[int32]bool
}

func (c *cluster) retryTime(broker int32) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.unresponsive[broker] {
		return c.options.Timeout / 20
	}
	return c.options.Timeout
}

func (c *cluster) setUnresponsive(broker int32, unresponsive bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unresponsive[broker] = unresponsive
}

// source sends requests to the leader of one partition. Every request carries the
// leader epoch, so all responses between two errLeaderChanged come from one replica.
type source struct {
	*cluster
	window        Window
	topicID       [16]byte
	leader, epoch int32 // -1 until known
	logStart      int64 // the highest reported
	bytes         int64
	ahead         readAhead
}

// refresh looks up the leader in metadata that is at most maxAge old.
func (s *source) refresh(ctx context.Context, maxAge time.Duration) error {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &s.window.Topic}}
	resp, err := s.client.RequestCachedMetadata(ctx, req, maxAge)
	if err != nil || len(resp.Topics) != 1 {
		return cmp.Or(err, errOmitted)
	}
	topic := &resp.Topics[0]
	i := slices.IndexFunc(topic.Partitions, func(p kmsg.MetadataResponseTopicPartition) bool { return p.Partition == s.window.Partition })
	if i < 0 {
		return cmp.Or(kerr.ErrorForCode(topic.ErrorCode), errOmitted)
	}
	p, known := &topic.Partitions[i], s.leader >= 0
	switch {
	case known && topic.TopicID != s.topicID:
		return errRecreated
	case p.Leader < 0:
		return kerr.LeaderNotAvailable
	case p.LeaderEpoch < s.epoch, p.Leader == s.leader && p.LeaderEpoch == s.epoch: // stale or unchanged
		return nil
	}
	s.topicID, s.leader, s.epoch = topic.TopicID, p.Leader, p.LeaderEpoch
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
	began, retryTime, warned := time.Now(), s.retryTime(s.leader), false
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

// isRetriable includes unknown errors, because kgo does not export those for a lost
// connection. Repeating a rejected login could lock the account.
func (c *cluster) isRetriable(err error) bool {
	if code, ok := errors.AsType[*kerr.Error](err); ok {
		return code.Retriable
	}
	if slices.Contains([]error{nil, errLeaderChanged, errLogChanged, errRecreated, errNoIsolation}, err) {
		return false
	}
	return !isTLSError(err) && (c.options.IsFatal == nil || !c.options.IsFatal(err))
}

// isTLSError reports whether either side rejected the handshake, or the server does not
// use TLS. crypto/tls does not export the type of a received alert.
func isTLSError(err error) bool {
	_, unverified := errors.AsType[*tls.CertificateVerificationError](err)
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	op, isOp := errors.AsType[*net.OpError](err)
	return unverified || notTLS || isOp && op.Op == "remote error"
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
		offset, err = s.listOffsetOnce(ctx, isolation, timestamp)
		return err
	})
	return offset, err
}

func (s *source) listOffsetOnce(ctx context.Context, isolation int8, timestamp int64) (int64, error) {
	p := kmsg.NewListOffsetsRequestTopicPartition()
	p.Partition, p.Timestamp, p.CurrentLeaderEpoch = s.window.Partition, timestamp, s.epoch
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = isolation
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: s.window.Topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}}
	resp, err := req.RequestWith(ctx, s.client.Broker(int(s.leader)))
	if err != nil || len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return 0, cmp.Or(err, errOmitted)
	}
	listed := &resp.Topics[0].Partitions[0]
	if listed.Offset < 0 || listed.ErrorCode != 0 {
		return 0, cmp.Or(kerr.ErrorForCode(listed.ErrorCode), errOmitted)
	}
	return listed.Offset, nil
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
	l.maxBytes, l.partitionMaxBytes = min(l.maxBytes, allowed.maxBytes), min(l.partitionMaxBytes, allowed.partitionMaxBytes)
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
	var series emptySeries
	err = s.retry(ctx, fmt.Sprintf("Fetch at offset %d", spec.offset), func(ctx context.Context) error {
		p, received, err := s.takeOrFetch(ctx, spec)
		if err != nil {
			return err
		}
		size, r = received, s.observe(spec, p)
		if r.isEmpty() && (r.LastStableOffset < 0 || r.LastStableOffset > heldBackAt) {
			return s.explainEmpty(ctx, &series, r)
		}
		return nil
	})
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

// fetchByName is a Fetch request for a topic without an ID, which v13 requires.
type fetchByName struct{ *kmsg.FetchRequest }

func (fetchByName) MaxVersion() int16 { return 12 }

// fetched is one partition of a Fetch response, as received.
type fetched struct {
	kmsg.FetchResponseTopicPartition
	throttled bool // by a quota
}

// fetchOnce sends one request. It does not change s.
func (s *source) fetchOnce(ctx context.Context, spec fetchSpec) (*fetched, error) {
	spec.limits = spec.limits.within(s.allowed)
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes, p.CurrentLeaderEpoch = s.window.Partition, spec.offset, spec.limits.partitionMaxBytes, s.epoch
	req := kmsg.NewPtrFetchRequest()
	req.IsolationLevel, req.MaxBytes, req.MaxWaitMillis = spec.isolation, spec.limits.maxBytes, int32(fetchMaxWait.Milliseconds())
	req.Topics = []kmsg.FetchRequestTopic{{Topic: s.window.Topic, TopicID: s.topicID, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	var sent kmsg.Request = req
	if s.topicID == ([16]byte{}) {
		sent = fetchByName{req}
	}
	raw, err := s.client.Broker(int(s.leader)).Request(ctx, sent)
	if err != nil {
		return nil, err
	}
	resp := raw.(*kmsg.FetchResponse)
	if resp.Version < 4 {
		return nil, errNoIsolation
	}
	found := model.FindPartition(resp, s.window.Partition)
	if found == nil {
		return nil, cmp.Or(kerr.ErrorForCode(resp.ErrorCode), errOmitted)
	}
	return &fetched{*found, resp.ThrottleMillis > 0}, kerr.ErrorForCode(found.ErrorCode)
}

func (s *source) observe(spec fetchSpec, p *fetched) *response {
	spec.limits = spec.limits.within(s.allowed)
	v := model.NewFetchObservation(model.Partition{Topic: s.window.Topic, Index: s.window.Partition}, &p.FetchResponseTopicPartition)
	v.Isolation, v.FetchOffset = spec.isolation, spec.offset
	legacyEnd := int64(-1)
	if v.ParseErr != nil {
		var rest []byte
		rest, legacyEnd = model.CutLegacy(p.RecordBatches)
		v.Batches, v.PartialBytes, v.ParseErr = model.Parse(rest)
	}
	s.logStart = max(s.logStart, v.LogStartOffset)
	return &response{FetchObservation: v, spec: spec, end: max(v.End(), legacyEnd)}
}
