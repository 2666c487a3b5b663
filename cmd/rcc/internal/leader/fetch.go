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
}

// fetchByName is a Fetch request for topics without an ID, which v13 requires.
type fetchByName struct{ *kmsg.FetchRequest }

func (fetchByName) MaxVersion() int16 { return 12 }

// fetch sends one request for the next offset of each cursor. The result lacks the
// partitions that the broker omitted.
func (c *Client) fetch(ctx context.Context, broker int32, spec fetchSpec, cursors []*Cursor) (map[key]*Fetched, error) {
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
		rp.Partition, rp.CurrentLeaderEpoch, rp.FetchOffset, rp.PartitionMaxBytes = cur.Index, cur.LeaderEpoch, cur.Next, min(cur.Size, spec.maxBytes)
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, rp)
	}
	var sent kmsg.Request = req
	if _, withoutID := names[[16]byte{}]; withoutID {
		sent = fetchByName{req}
	}
	raw, err := c.Kgo.Broker(int(broker)).Request(ctx, sent)
	if err != nil {
		return nil, err
	}
	resp := raw.(*kmsg.FetchResponse)
	if resp.Version < 4 {
		return nil, finalError{errNoIsolation}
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
	return fetched, kerr.ErrorForCode(resp.ErrorCode)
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
		fetched, requestErr := c.fetch(ctx, broker, fetchSpec{isolation: ReadCommitted, maxBytes: maxResponseBytes}, cursors)
		for _, p := range led {
			f := fetched[key{p.Topic, p.Index}]
			if err := fetchError(f, requestErr); err != nil {
				p.fail(err, time.Since(began))
			} else if f.HighWatermark >= p.HW && f.LastStableOffset >= 0 {
				p.HW, p.LSO = f.HighWatermark, min(f.LastStableOffset, f.HighWatermark)
			}
		}
	})
}
