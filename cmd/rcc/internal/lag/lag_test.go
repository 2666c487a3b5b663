package lag

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/internal/kafkatest"
)

var billing = options{group: "billing", maxReadable: off, classify: 100}

// behind creates a topic with 4 records per partition, and commits offset 1.
func behind(t *testing.T, c *kafkatest.Cluster, partitions int32) string {
	topic := c.Topic(t, kafkatest.TopicConfig{Partitions: partitions})
	var offsets kadm.Offsets
	for p := range partitions {
		c.Produce(t, topic, p, kafkatest.Values("0", "1", "2", "3"))
		offsets.AddOffset(topic, p, 1, -1)
	}
	require.NoError(t, c.Admin().CommitAllOffsets(t.Context(), billing.group, offsets))
	return topic
}

func TestClassify(t *testing.T) {
	marker := func(offset int64) []byte { return batchtest.Commit(offset, 7).Bytes() }
	for name, tt := range map[string]struct {
		responses [][]byte
		want      string
	}{
		"empty responses":    {make([][]byte, emptyRetries+1), "^unknown: .* no data"},
		"one empty response": {[][]byte{marker(1), nil, marker(3)}, "^caught up: 2 markers$"},
		"first record":       {[][]byte{marker(1), batchtest.Data(2, 2).Bytes()}, "^lagging$"},
		"written later":      {[][]byte{batchtest.Log{batchtest.Commit(3, 7), batchtest.Data(4, 4)}.Bytes()}, "^caught up: 1 marker$"},
		"compacted":          {[][]byte{batchtest.Data(0, 3).Keep(0).Bytes()}, "^caught up$"},
		"partly compacted":   {[][]byte{batchtest.Data(0, 3).Keep(2).Bytes()}, "^lagging$"},
		"corrupt":            {[][]byte{batchtest.Flip(marker(3), -1)}, "^unknown"},
		"unlisted abort":     {[][]byte{batchtest.Log{batchtest.Data(1, 2).Txn(7), batchtest.Abort(3, 7)}.Bytes()}, "^unknown: .* contradicts"},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				behind(t, c, 1)
				var fetches atomic.Int32
				c.Fake().ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
					c.Fake().KeepControl()
					records := tt.responses[int(fetches.Add(1)-1)%len(tt.responses)]
					resp := req.ResponseKind().(*kmsg.FetchResponse)
					resp.Topics = []kmsg.FetchResponseTopic{{Partitions: []kmsg.FetchResponseTopicPartition{{RecordBatches: records}}}}
					return resp, nil, true
				})
				require.Regexp(t, tt.want, measure(t.Context(), c.Client(t), billing).Rows[0].statusText())
				require.Len(t, tt.responses, int(fetches.Load()))
			})
		})
	}
}

func TestClassifyStopsAtTheByteLimit(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic, client := c.Topic(t, kafkatest.TopicConfig{}), c.Client(t)
		producer := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: "tx"})
		producer.Produce(t, topic, 0, kafkatest.Values(strings.Repeat("x", minFetchBytes)))
		producer.Abort(t)
		ts := leader.Describe(t.Context(), client, []string{topic})
		ts.LoadOffsets(t.Context(), client)
		search := tail{Partition: ts[topic].Partitions[0], row: &row{Status: unclassified}, end: 2, bytes: maxTailBytes - 1}
		search.updateRow(search.read(t.Context(), client))
		require.Contains(t, search.row.statusText(), "unclassified: nothing deliverable below offset 1; stopped after")
	})
}

func TestGroupFailuresAreUnknown(t *testing.T) {
	for _, key := range []kmsg.Key{kmsg.ListGroups, kmsg.OffsetFetch, kmsg.DescribeGroups} {
		kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
			topic := behind(t, c, 1)
			c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{key}, TopLevel: key == kmsg.ListGroups, Err: kerr.UnknownServerError, Count: -1})
			r := measure(t.Context(), c.Client(t), options{topics: []string{topic}, maxReadable: off})
			require.Equal(t, cli.ExitUndecided, r.exitCode(), key.Name())
			require.Contains(t, r.text(nil), "UNKNOWN_SERVER_ERROR")
		})
	}
}

func TestWritesBetweenRequestsAreNotHeldBack(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic, end := behind(t, c, 1), int64(0)
		c.Fake().ControlKey(kmsg.ListOffsets.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			c.Fake().KeepControl()
			end++
			resp := req.ResponseKind().(*kmsg.ListOffsetsResponse)
			resp.Topics = []kmsg.ListOffsetsResponseTopic{{Topic: topic, Partitions: []kmsg.ListOffsetsResponseTopicPartition{{Offset: end}}}}
			return resp, nil, true
		})
		require.Zero(t, *measure(t.Context(), c.Client(t), billing).Rows[0].HeldBack)
	})
}

func TestTransientFailuresAreRetried(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		behind(t, c, 1)
		c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Err: kerr.NotLeaderForPartition})
		var dialed atomic.Bool
		client := c.Client(t, kgo.RequestRetries(0), kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			if !dialed.Swap(true) {
				return nil, &net.OpError{Op: "dial", Err: errors.New("broker is down")}
			}
			return c.Dial(ctx, network, address)
		}))
		require.Equal(t, "lagging", measure(t.Context(), client, billing).Rows[0].statusText())
	})
}

type writerFunc func(string)

func (f writerFunc) Write(p []byte) (int, error) {
	f(string(p))
	return len(p), nil
}

func TestWatchOutlastsADeadBroker(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 2}, func(t *testing.T, c *kafkatest.Cluster) {
		topic, alive := behind(t, c, 2), c.Fake().CoordinatorFor(billing.group)
		require.NoError(t, c.Fake().MoveTopicPartition(topic, 0, alive))
		require.NoError(t, c.Fake().MoveTopicPartition(topic, 1, 1-alive))
		var restarted atomic.Bool
		client := c.Client(t, kgo.SeedBrokers(c.Addrs()[alive]), kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			if address != c.Addrs()[alive] && !restarted.Load() {
				return nil, &net.OpError{Op: "dial", Err: errors.New("broker is down")}
			}
			return c.Dial(ctx, network, address)
		}))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var frames []string
		a := cli.NewApp(nil, writerFunc(func(frame string) {
			if frames = append(frames, frame); restarted.Swap(true) {
				cancel()
			}
		}), nil)
		a.Brokers = c.Addrs()
		require.ErrorIs(t, watch(ctx, a, client, billing), cli.ErrInterrupted)
		require.Regexp(t, "lagging\n.*unknown: ListOffsets", frames[0])
		require.Regexp(t, "lagging\n.*lagging\n", frames[1])
		require.NotContains(t, frames[1], "\x1b")
	})
}

func TestTextEscapesNames(t *testing.T) {
	text := newReport([]*row{{Group: "\x1b[2J", Topic: "-a;b", HeldBack: new(int64(1))}}, off).text([]string{"-b", "k:1"})
	require.NotContains(t, text, "\x1b")
	require.Contains(t, text, "rcc txn blocked -b k:1 -- '-a;b'\n")
}

func TestCommitAtLogStartAboveLSOIsHeldBack(t *testing.T) {
	g := group{name: "g", commits: kadm.OffsetResponses{"t": {0: {Offset: kadm.Offset{At: 3}}}}}
	require.Equal(t, heldBack, g.row(&leader.Partition{Topic: "t", LogStart: 3, LSO: 2, HW: 5}).Status)
}
