package leader

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// A Fetch for offset 1 is empty at read_committed, and the read ends at 2.
func TestEmptyResponsesBelowTheLSO(t *testing.T) {
	below, above := batchtest.Data(1, 1).Bytes(), batchtest.Data(3, 3).Bytes()
	blocked := Fetched{LastStableOffset: 2, HighWatermark: 6}
	for name, tt := range map[string]struct {
		offsets     Fetched
		uncommitted [][]byte // the responses, in a cycle
		denied      bool
		want        error
	}{
		"fence":                 {offsets: blocked, uncommitted: [][]byte{above}},
		"fence without the ACL": {offsets: blocked, uncommitted: [][]byte{above}, denied: true},
		"withheld record":       {offsets: blocked, uncommitted: [][]byte{below}, want: errLost},
		"single jumps":          {offsets: blocked, uncommitted: [][]byte{above, below}, want: errLost},
		"unconfirmed jumps":     {offsets: blocked, uncommitted: [][]byte{above, nil, nil}, want: errLost},
		"empty":                 {offsets: blocked, uncommitted: [][]byte{nil}, want: errLost},
		"empty without the ACL": {offsets: blocked, uncommitted: [][]byte{nil}, denied: true, want: errDenied},
		"no end offsets":        {offsets: Fetched{LastStableOffset: -1, HighWatermark: -1}, uncommitted: [][]byte{above}, want: errNoOffsets},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				versions := kversion.Stable()
				versions.SetMaxKeyVersion(kmsg.ListOffsets.Int16(), 5)
				client, partitions := open(t, c, c.Topic(t, kafkatest.TopicConfig{}), kgo.MaxVersions(versions))
				if tt.denied {
					c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.DescribeConfigs}, Count: -1, Err: kerr.TopicAuthorizationFailed})
				}
				probes := 0
				c.Fake().ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
					c.Fake().KeepControl()
					req, p := r.(*kmsg.FetchRequest), tt.offsets
					if req.IsolationLevel == broker.ReadUncommitted {
						p.RecordBatches = tt.uncommitted[probes%len(tt.uncommitted)]
						probes++
					}
					return &kmsg.FetchResponse{Version: req.Version, Topics: []kmsg.FetchResponseTopic{{TopicID: req.Topics[0].TopicID, Partitions: []Fetched{p}}}}, nil, true
				})
				cur := &Cursor{Partition: partitions[0], Next: 1, End: 2, Size: 100}
				client.Read(t.Context(), broker.ReadCommitted, []*Cursor{cur})
				require.ErrorIs(t, cur.Err, tt.want)
				require.Equal(t, tt.want == nil, cur.EmptyTail)
				if cur.EmptyTail {
					require.Equal(t, 2, probes)
				}
			})
		})
	}
}
