package leader

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestRequestSizes(t *testing.T) {
	const kib, mib, end = 1 << 10, 1 << 20, 24 // one offset per MiB
	raw := batchtest.Log{batchtest.Data(0, 0)}.Bytes()
	raw = append(raw, make([]byte, 16*mib-len(raw))...)
	for name, tt := range map[string]struct {
		needed       int64
		busy         time.Duration // per response
		rate         float64
		maxPartition int32
		opts         []kgo.Opt
		largest      int32
	}{
		"backlog":         {needed: 1000, largest: 14 * mib},
		"short backlog":   {needed: 11, largest: 6 * mib},
		"search":          {largest: 4 * mib},
		"slow consumer":   {needed: 1000, busy: time.Second, largest: 4 * mib},
		"rate":            {needed: 1000, rate: 20, largest: 2e6},
		"partition limit": {needed: 1000, maxPartition: 5 * mib, largest: 5 * mib},
		"low limit":       {needed: 1000, maxPartition: 100 * kib, largest: 100 * kib},
		"response limit":  {needed: 1000, opts: []kgo.Opt{kgo.FetchMaxBytes(3 * mib)}, largest: 3 * mib},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			kafkatest.Virtual(t, kafkatest.Config{Latency: 10 * time.Millisecond}, func(t *testing.T, c *kafkatest.Cluster) {
				client, partitions := open(t, c, filled(t, c, 1, 1), tt.opts...)
				client.MaxPartitionBytes = tt.maxPartition
				var err error
				client.Throttle, err = cli.NewThrottle(tt.rate)
				require.NoError(t, err)
				var sizes []int32
				c.Fake().ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
					c.Fake().KeepControl()
					req, resp := r.(*kmsg.FetchRequest), r.ResponseKind().(*kmsg.FetchResponse)
					size := req.Topics[0].Partitions[0].PartitionMaxBytes
					sizes = append(sizes, size)
					if size > req.MaxBytes || req.MaxBytes > 16*mib {
						t.Errorf("limits %d and %d", req.MaxBytes, size)
					}
					resp.Topics = []kmsg.FetchResponseTopic{{TopicID: req.Topics[0].TopicID, Partitions: []Fetched{{RecordBatches: raw[:size]}}}}
					return resp, nil, true
				})
				cur := &Cursor{Partition: partitions[0], End: end, Needed: tt.needed, Size: mib}
				cur.Consume = func(f *Fetched) error {
					time.Sleep(tt.busy)
					cur.Next += int64(max(1, len(f.RecordBatches)/mib))
					cur.Grow()
					return nil
				}
				client.Read(t.Context(), broker.ReadUncommitted, []*Cursor{cur})
				require.NoError(t, cur.Err)
				require.Equal(t, tt.largest, slices.Max(sizes), sizes)
			})
		})
	}
}

func TestRequestShrinksAfterATimeout(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		client, partitions := open(t, c, filled(t, c, 1, 1))
		var sizes []int32
		c.Fake().ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			sizes = append(sizes, req.(*kmsg.FetchRequest).Topics[0].Partitions[0].PartitionMaxBytes)
			c.Fake().KeepControl()
			return nil, nil, len(sizes) == 1 // no response
		})
		cur := &Cursor{Partition: partitions[0], End: 1, Size: 1 << 20}
		cur.Consume = func(*Fetched) error { cur.Next++; return nil }
		client.Read(t.Context(), broker.ReadUncommitted, []*Cursor{cur})
		require.NoError(t, cur.Err)
		require.Equal(t, []int32{1 << 20, 1 << 18}, sizes)
	})
}
