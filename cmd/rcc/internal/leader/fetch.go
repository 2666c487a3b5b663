package leader

import (
	"cmp"
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

const fetchTimeout = 2 * cli.RequestTimeout

// Fetched is one partition of a Fetch response.
type Fetched = kmsg.FetchResponseTopicPartition

// fetchSpec holds the settings of a Fetch request. Its MinBytes is 0, so maxWait
// limits only reads from tiered storage.
type fetchSpec struct {
	isolation int8
	maxBytes  int32
	maxWait   time.Duration
	// grown is the size for a cursor with a backlog, or 0.
	grown int32
	// maxPartitionBytes is the user's limit, or 0.
	maxPartitionBytes int32
}

// partitionBytes returns the number of bytes to request for a cursor.
func (s fetchSpec) partitionBytes(cur *Cursor) int32 {
	size := cur.Size
	if cur.hasBacklog() {
		size = max(size, int32(min(int64(s.grown), cur.backlog)))
	}
	return min(size, s.maxBytes, cmp.Or(s.maxPartitionBytes, size))
}

// fetchByName is a Fetch request for topics without an ID, which v13 requires.
type fetchByName struct{ *kmsg.FetchRequest }

func (fetchByName) MaxVersion() int16 { return 12 }

// fetchResponse is a Fetch response, without the partitions that the broker omitted.
type fetchResponse struct {
	partitions map[key]*Fetched
	throttled  bool // by a quota
}

// fetch sends one request for the next offset of each cursor.
func (c *Client) fetch(ctx context.Context, broker int32, spec fetchSpec, cursors []*Cursor) (fetchResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	req := kmsg.NewPtrFetchRequest()
	req.IsolationLevel, req.MaxBytes, req.MaxWaitMillis = spec.isolation, spec.maxBytes, int32(spec.maxWait.Milliseconds())
	positions, names := map[string]int{}, map[[16]byte]string{}
	for _, cur := range cursors {
		i, ok := positions[cur.Topic]
		if !ok {
			i, positions[cur.Topic], names[cur.TopicID] = len(req.Topics), len(req.Topics), cur.Topic
			req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: cur.Topic, TopicID: cur.TopicID})
		}
		rp := kmsg.NewFetchRequestTopicPartition()
		rp.Partition, rp.CurrentLeaderEpoch, rp.FetchOffset, rp.PartitionMaxBytes = cur.Index, cur.LeaderEpoch, cur.Next, spec.partitionBytes(cur)
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, rp)
	}
	var sent kmsg.Request = req
	if _, withoutID := names[[16]byte{}]; withoutID {
		sent = fetchByName{req}
	}
	raw, err := c.Kgo.Broker(int(broker)).Request(ctx, sent)
	if err != nil {
		return fetchResponse{}, err
	}
	resp := raw.(*kmsg.FetchResponse)
	if resp.Version < 4 {
		return fetchResponse{}, finalError{errNoIsolation}
	}
	fetched := make(map[key]*Fetched, len(cursors))
	for _, t := range resp.Topics {
		if resp.Version >= 13 {
			t.Topic = names[t.TopicID]
		}
		for i := range t.Partitions {
			fetched[key{t.Topic, t.Partitions[i].Partition}] = &t.Partitions[i]
		}
	}
	return fetchResponse{fetched, resp.ThrottleMillis > 0}, kerr.ErrorForCode(resp.ErrorCode)
}

// fetchError returns the error of a partition that may be missing from its response.
func fetchError(f *Fetched, requestErr error) error {
	if f == nil {
		return cli.WrapRequestError("Fetch", cmp.Or(requestErr, ErrOmitted))
	}
	return cli.WrapRequestError("Fetch", cmp.Or(requestErr, kerr.ErrorForCode(f.ErrorCode)))
}

// SampleOffsets is like [Client.LoadOffsets], but takes each partition's HW and LSO
// from one Fetch response, which needs READ. Two ListOffsets responses would
// contradict each other if a transaction ended in between.
func (c *Client) SampleOffsets(ctx context.Context, partitions []*Partition) {
	c.LoadOffsets(ctx, partitions)
	c.retry(ctx, partitions, func(broker int32, led []*Partition) {
		cursors := make([]*Cursor, len(led))
		for i, p := range led {
			cursors[i] = &Cursor{Partition: p, Next: p.HW, Size: 1}
		}
		began := time.Now()
		resp, requestErr := c.fetch(ctx, broker, fetchSpec{isolation: ReadCommitted, maxBytes: min(baseResponseBytes, c.maxBytes())}, cursors)
		for _, p := range led {
			f := resp.partitions[key{p.Topic, p.Index}]
			if err := fetchError(f, requestErr); err != nil {
				p.fail(err, time.Since(began))
			} else if f.HighWatermark >= p.HW && f.LastStableOffset >= 0 {
				p.HW, p.LSO = f.HighWatermark, min(f.LastStableOffset, f.HighWatermark)
			}
		}
	})
}
