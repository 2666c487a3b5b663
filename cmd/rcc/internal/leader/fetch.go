package leader

import (
	"cmp"
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/broker"
)

func (c *Client) fetchTimeout() time.Duration { return 2 * cli.Timeout(c.Kgo) }

// Fetched is one partition of a Fetch response.
type Fetched = kmsg.FetchResponseTopicPartition

// fetchSpec holds the settings of a [broker.FetchRequest].
type fetchSpec struct {
	isolation int8
	maxBytes  int32
	maxWait   time.Duration
	// grown is the size for a cursor with a backlog, or 0.
	grown int32
	// maxPartitionBytes is the user's limit, or 0.
	maxPartitionBytes int32
	// budget limits the sizes of the partitions together, unless it is 0.
	budget int32
}

// partitionBytes returns the number of bytes to request for a cursor.
func (s fetchSpec) partitionBytes(cur *Cursor) int32 {
	size := cur.Size
	if cur.hasBacklog() {
		size = max(size, int32(min(int64(s.grown), cur.backlog)))
	}
	return min(size, s.maxBytes, cmp.Or(s.maxPartitionBytes, size), cmp.Or(s.budget, size))
}

// fetch sends one request for the next offset of each cursor. The caller waits for the
// broker's throttle time first, so that it counts neither as a stall nor as latency.
func (c *Client) fetch(ctx context.Context, node int32, spec fetchSpec, cursors []*Cursor) (broker.FetchResult, error) {
	ctx, cancel := context.WithTimeout(ctx, c.fetchTimeout())
	defer cancel()
	req := broker.FetchRequest{Isolation: spec.isolation, MaxBytes: spec.maxBytes, MaxWait: spec.maxWait}
	for _, cur := range cursors {
		req.Partitions = append(req.Partitions, broker.FetchQuery{
			TopicPartition: cur.key(), TopicID: cur.TopicID, LeaderEpoch: cur.LeaderEpoch, Offset: cur.Next, MaxBytes: spec.partitionBytes(cur),
		})
	}
	result, err := broker.Fetch(ctx, c.Kgo.Broker(int(node)), req)
	if err != nil {
		return result, err
	}
	return result, c.throttles.Record(node, result)
}

func fetchError(err error) error { return cli.WrapRequestError("Fetch", err) }

// SampleOffsets is like [Client.LoadOffsets], but takes each partition's HW and LSO
// from one Fetch response, which needs READ. Two ListOffsets responses would
// contradict each other if a transaction ended in between.
func (c *Client) SampleOffsets(ctx context.Context, partitions []*Partition) {
	c.LoadOffsets(ctx, partitions)
	c.retry(ctx, partitions, func(node int32, led []*Partition) {
		result, took, requestErr := c.fetchAtEnd(ctx, node, led)
		for _, p := range led {
			f, err := result.Partition(p.key())
			if err != nil || requestErr != nil {
				p.fail(fetchError(cmp.Or(requestErr, err)), took)
			} else if f.HighWatermark >= p.HW && f.LastStableOffset >= 0 {
				p.HW = f.HighWatermark
				p.LSO = min(f.LastStableOffset, f.HighWatermark)
			}
		}
	})
}

// sampleWait is positive, because some brokers take the wait as the time limit of the read, and report
// nothing without one. Kafka responds at once, since the request has no minimum size.
const sampleWait = 100 * time.Millisecond

// fetchAtEnd fetches at the high watermarks.
func (c *Client) fetchAtEnd(ctx context.Context, node int32, led []*Partition) (result broker.FetchResult, took time.Duration, err error) {
	cursors := make([]*Cursor, len(led))
	for i, p := range led {
		cursors[i] = &Cursor{Partition: p, Next: p.HW, Size: 1}
	}
	spec := fetchSpec{isolation: broker.ReadCommitted, maxBytes: min(baseResponseBytes, c.maxBytes()), maxWait: sampleWait}
	return c.fetchUnthrottled(ctx, node, spec, cursors)
}

// fetchUnthrottled repeats a request until its response is not throttled. took is the time of the last request.
func (c *Client) fetchUnthrottled(ctx context.Context, node int32, spec fetchSpec, cursors []*Cursor) (result broker.FetchResult, took time.Duration, err error) {
	for {
		if err := c.throttles.Wait(ctx, node); err != nil {
			return result, 0, err
		}
		began := time.Now()
		result, err = c.fetch(ctx, node, spec, cursors)
		if err != nil || !result.Throttled() {
			return result, time.Since(began), err
		}
	}
}
