package txns

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/pass"
)

// The size of a partition's part of a response doubles between these. Most lookups need only a few batches.
const (
	firstReadBytes = 64 << 10
	maxReadBytes   = 4 << 20
	// readTimeout allows for such a response on a slow link.
	readTimeout = 30 * time.Second
)

// errOverLimit ends a read that has used up its bytes.
var errOverLimit = errors.New("the download has reached its limit")

// logCursor reads a partition at read_uncommitted, up to the high watermark of its first response.
type logCursor struct {
	partition int32
	next      int64
	// visit returns false once it needs no further batch.
	visit func(batchdecode.Batch) (more bool, err error)

	end  int64 // 0 before the first response
	done bool
	err  error // it implies done
}

// logReader reads some partitions of a topic in step.
type logReader struct {
	in    *Inspector
	name  string
	topic broker.Topic
	// left is the bytes that may still be downloaded. A broker exceeds that by at most one batch.
	left *int64
	size int64
}

func (in *Inspector) newLogReader(cluster broker.Cluster, topic string, left *int64) *logReader {
	return &logReader{in: in, name: topic, topic: cluster.Topics[topic], left: left, size: firstReadBytes}
}

// byLeader groups the cursors that are not done. It fails those without a leader.
func (r *logReader) byLeader(cursors []*logCursor) map[int32][]*logCursor {
	led := make(map[int32][]*logCursor)
	for _, c := range cursors {
		switch {
		case c.done:
		case int(c.partition) >= len(r.topic.Leaders):
			c.fail(wrap(kmsg.Metadata, AnyBroker, kerr.UnknownTopicOrPartition))
		case r.topic.Leaders[c.partition].ID < 0:
			c.fail(wrap(kmsg.Metadata, AnyBroker, kerr.LeaderNotAvailable))
		default:
			leader := r.topic.Leaders[c.partition].ID
			led[leader] = append(led[leader], c)
		}
	}
	return led
}

func (c *logCursor) fail(err error) {
	c.err = err
	c.done = true
}

// seek moves the cursors to the first batch that reaches a timestamp. One without such a batch is done.
func (r *logReader) seek(ctx context.Context, cursors []*logCursor, timestamp int64) {
	for leader, led := range r.byLeader(cursors) {
		queries := make([]broker.OffsetQuery, len(led))
		for i, c := range led {
			queries[i] = broker.OffsetQuery{TopicPartition: r.key(c), LeaderEpoch: r.topic.Leaders[c.partition].Epoch, Timestamp: timestamp}
		}
		listed, _, _ := broker.ListOffsets(ctx, r.in.node(leader), broker.ReadUncommitted, queries) // each result has the error
		for i, c := range led {
			c.next = listed[i].Offset
			if c.next < 0 {
				c.fail(wrap(kmsg.ListOffsets, leader, listed[i].Err))
			}
		}
	}
}

func (r *logReader) key(c *logCursor) broker.TopicPartition {
	return broker.TopicPartition{Topic: r.name, Partition: c.partition}
}

// read ends once all cursors are done, or with errOverLimit once no more than reserve bytes are left. A failure
// ends only the cursors that it concerns.
func (r *logReader) read(ctx context.Context, cursors []*logCursor, reserve func() int64) error {
	for led := r.byLeader(cursors); len(led) > 0; led = r.byLeader(cursors) {
		for _, leader := range slices.Sorted(maps.Keys(led)) {
			open := slices.DeleteFunc(led[leader], func(c *logCursor) bool { return c.done }) // by a visit of another
			switch {
			case len(open) == 0:
			case ctx.Err() != nil:
				return ctx.Err()
			case *r.left <= reserve():
				return errOverLimit
			default:
				r.fetch(ctx, leader, open)
			}
		}
	}
	return nil
}

func (r *logReader) fetch(ctx context.Context, leader int32, cursors []*logCursor) {
	// The partitions share the response, so that none fills it, and all advance by the same bytes.
	total := min(*r.left, maxReadBytes, r.size*int64(len(cursors)))
	req := broker.FetchRequest{MaxBytes: int32(total), MaxWait: time.Second}
	for _, c := range cursors {
		req.Partitions = append(req.Partitions, broker.FetchQuery{
			TopicPartition: r.key(c), TopicID: r.topic.ID, LeaderEpoch: r.topic.Leaders[c.partition].Epoch,
			Offset: c.next, MaxBytes: int32(max(1, total/int64(len(cursors)))),
		})
	}

	fetched, err := r.send(ctx, leader, req)
	*r.left -= int64(fetched.Bytes)
	contexts.Sleep(ctx, fetched.Throttle)
	if fetched.Throttled() {
		r.size = max(firstReadBytes, r.size/4) // Kafka refuses a response that exceeds the quota's window
		return
	}
	r.size = min(2*r.size, maxReadBytes)
	for _, c := range cursors {
		part, partErr := fetched.Partition(r.key(c))
		switch failure := cmp.Or(err, partErr); {
		case errors.Is(failure, broker.ErrOmitted) && fetched.Bytes > 0: // some brokers end a full response early
		case failure != nil:
			c.fail(wrap(kmsg.Fetch, leader, failure))
		case !c.done:
			c.apply(part, fetched.Bytes)
		}
	}
}

func (r *logReader) send(ctx context.Context, leader int32, req broker.FetchRequest) (broker.FetchResult, error) {
	var to kmsg.Requestor = r.in.Client.Broker(int(leader))
	if r.in.FetchFrom != nil {
		var err error
		if to, err = r.in.FetchFrom(leader); err != nil {
			return broker.FetchResult{}, err
		}
	}
	return broker.Fetch(ctx, boundedRequestor{to.Request, max(readTimeout, r.in.RequestTimeout)}, req)
}

// apply visits the batches of a response that has responseBytes in all.
func (c *logCursor) apply(part *kmsg.FetchResponseTopicPartition, responseBytes int) {
	c.end = cmp.Or(c.end, part.HighWatermark)
	from := c.next
	for batches := pass.NewBatchReader(part.RecordBatches, from); !c.done; {
		b, err := batches.Next()
		if errors.Is(err, batchdecode.ErrTruncated) {
			break
		}
		more := true
		if err == nil && b.LastOffset() >= c.next {
			more, err = c.visit(b)
			c.next = b.LastOffset() + 1
		}
		c.err = err
		c.done = c.done || !more || err != nil
	}

	// A broker gives the first partition with records a whole batch. Without any, compaction has removed the rest.
	c.done = c.done || c.next >= c.end || (c.next == from && responseBytes == len(part.RecordBatches))
}
