package leader

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestGapNeedsTwoResponses(t *testing.T) {
	type log = batchtest.Log
	first, middle, last := batchtest.Data(0, 0), batchtest.Data(4, 4), batchtest.Data(9, 9)
	var throttled log
	for name, responses := range map[string][]log{
		"inside a response":           {{first, middle, last}},
		"before a truncated batch":    {{first, middle.Cut(5)}, {middle, last}},
		"confirmed":                   {{first}, {middle, last}, {middle}},
		"confirmed after a throttle":  {{first}, {middle, last}, throttled, {middle}},
		"the first jumps":             {{first}, {last}, {middle, last}},
		"the second jumps":            {{first}, {middle, last}, {last}},
		"the second is empty":         {{first}, {last}, {}, {middle, last}, {middle}},
		"jump over a truncated batch": {{first, middle.Cut(5)}, {last}, {middle, last}},
	} {
		kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
			client, partitions := open(t, c, filled(t, c, 1, 1))
			client.RetryTimeout = time.Second
			fetches := 0
			c.Fake().ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
				c.Fake().KeepControl()
				next, resp := responses[fetches%len(responses)], req.ResponseKind().(*kmsg.FetchResponse)
				fetches++
				if next == nil {
					resp.ThrottleMillis = 100
				}
				resp.Topics = []kmsg.FetchResponseTopic{{TopicID: partitions[0].TopicID, Partitions: []Fetched{{HighWatermark: 10, RecordBatches: next.Bytes()}}}}
				return resp, nil, true
			})
			var got []int64
			cur := &Cursor{Partition: partitions[0], End: 10, Size: 1000}
			cur.Consume = func(f *Fetched) error {
				result := new(pass.Scanner).Scan(pass.Options{Offset: cur.Next}, f.RecordBatches, nil)
				for _, k := range result.Kept {
					got = append(got, k.Last)
				}
				cur.Next = result.Next
				return result.Err
			}
			client.Read(t.Context(), broker.ReadUncommitted, []*Cursor{cur})
			require.Equal(t, []int64{0, 4, 9}, got, name)
			require.Equal(t, len(responses), fetches, name)
		})
	}
}
