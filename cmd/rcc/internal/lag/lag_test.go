package lag

import (
	"context"
	"errors"
	"net"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
)

var billing = options{Selection: Selection{Groups: []string{"billing"}, Classify: 100}, limits: noLimits}

func collectorOf(client *kgo.Client, o options) *Collector {
	return NewCollector(cli.NewApp(nil, nil, nil), client, o.Selection)
}

func measure(ctx context.Context, client *kgo.Client, o options) report {
	return newReport(collectorOf(client, o).Collect(ctx), o.limits)
}

// behind creates a topic with 4 records per partition, and commits offset 1.
func behind(t *testing.T, c *kafkatest.Cluster, partitions int32) string {
	topic := c.Topic(t, kafkatest.TopicConfig{Partitions: partitions})
	var offsets kadm.Offsets
	for p := range partitions {
		c.Produce(t, topic, p, kafkatest.Values("0", "1", "2", "3"))
		offsets.AddOffset(topic, p, 1, -1)
	}
	require.NoError(t, c.Admin().CommitAllOffsets(t.Context(), "billing", offsets))
	return topic
}

// respond replaces the records of Fetch responses for one partition, and repeats the last.
func respond(c *kafkatest.Cluster, responses ...[]byte) *atomic.Int32 {
	var fetches atomic.Int32
	c.Fake().ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		c.Fake().KeepControl()
		resp := req.ResponseKind().(*kmsg.FetchResponse)
		resp.Topics = []kmsg.FetchResponseTopic{{TopicID: req.(*kmsg.FetchRequest).Topics[0].TopicID, Partitions: []leader.Fetched{{
			LastStableOffset: 4, RecordBatches: responses[min(int(fetches.Add(1)), len(responses))-1],
		}}}}
		return resp, nil, true
	})
	return &fetches
}

func TestClassify(t *testing.T) {
	marker := func(offset int64) []byte { return batchtest.Commit(offset, 7).Bytes() }
	afterGap := func(raw []byte) [][]byte { return [][]byte{raw, raw} } // the second confirms it
	doubtful := batchtest.Data(1, 2).Txn(7).Bytes()
	overlapping := batchtest.Log{batchtest.Data(1, 1).Txn(7), batchtest.Data(2, 2).Txn(8)}.Bytes()
	for name, tt := range map[string]struct {
		responses [][]byte
		want      string
	}{
		"one empty response": {[][]byte{marker(1), nil, marker(3), marker(3)}, "^caught up: 2 markers$"},
		"first record":       {[][]byte{marker(1), batchtest.Data(2, 2).Bytes()}, "^lagging$"},
		"written later":      {afterGap(batchtest.Log{batchtest.Commit(3, 7), batchtest.Data(4, 4)}.Bytes()), "^caught up: 1 marker$"},
		"compacted":          {[][]byte{batchtest.Data(0, 3).Keep(0).Bytes()}, "^caught up$"},
		"partly compacted":   {afterGap(batchtest.Data(0, 3).Keep(2).Bytes()), "^lagging$"},
		"corrupt":            {afterGap(batchtest.Flip(marker(3), -1)), "^unknown"},
		"unlisted abort":     {[][]byte{batchtest.Log{batchtest.Data(1, 2).Txn(7), batchtest.Abort(3, 7)}.Bytes()}, "^caught up: 1 marker, 2 aborted records$"},
		"no marker in sight": {[][]byte{overlapping, overlapping}, "^lagging$"},
		"late commit":        {[][]byte{doubtful, marker(3)}, "^lagging$"},
		"late abort":         {[][]byte{doubtful, batchtest.Abort(3, 7).Bytes(), doubtful, batchtest.Abort(3, 7).Bytes()}, "^caught up: 1 marker, 2 aborted records$"},
		"corrupt marker":     {[][]byte{doubtful, batchtest.Flip(marker(3), -1)}, "^lagging$"},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				behind(t, c, 1)
				fetches := respond(c, tt.responses...)
				require.Regexp(t, tt.want, measure(t.Context(), c.Client(t), billing).Rows[0].statusText())
				require.Len(t, tt.responses, int(fetches.Load()))
			})
		})
	}
}

func TestCompactedOffsetsDoNotCountTowardsTheLimit(t *testing.T) {
	s := newSearch(new(leader.Partition), 20_000)
	compacted := &tail{end: DefaultClassify, lso: 20_000}
	s.add(compacted)
	require.NoError(t, s.consume(&leader.Fetched{RecordBatches: batchtest.Data(15_000, 15_000).Bytes()}))
	require.True(t, compacted.found)
	require.Equal(t, batchtest.Timestamp(15_000), compacted.timestamp)
}

func TestClassifyStopsAtTheByteLimit(t *testing.T) {
	r := &Row{Status: unclassified, LSO: new(int64(2))}
	s := newSearch(new(leader.Partition), 2)
	long := &tail{end: 2, bytes: maxTailBytes - 1, lso: 100}
	s.add(long)
	require.NoError(t, s.consume(&leader.Fetched{RecordBatches: batchtest.Commit(0, 7).Bytes()}))
	long.updateRow(r, time.Now())
	require.Contains(t, r.statusText(), "unclassified: nothing deliverable below offset 1; stopped after")
}

func TestEmptyTail(t *testing.T) {
	for policy, want := range map[string]string{"compact": "^caught up: 1 marker$", "delete": "^unknown: reading offset 2: .* no data"} {
		kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
			_, err := c.Admin().AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "cleanup.policy", Value: &policy}}, behind(t, c, 1))
			require.NoError(t, err)
			respond(c, batchtest.Commit(1, 7).Bytes(), nil)
			require.Regexp(t, want, measure(t.Context(), c.Client(t), billing).Rows[0].statusText())
		})
	}
}

// Each group is at another offset of: 2 records, a marker, 2 aborted records, a marker.
func TestGroupsAndPartitionsShareRequests(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		const partitions = 10
		topic, producer := c.Topic(t, kafkatest.TopicConfig{Partitions: partitions}), c.Producer(t, kafkatest.ProducerConfig{TransactionalID: "tx"})
		for _, end := range []func(testing.TB){producer.Commit, producer.Abort} {
			for p := range int32(partitions) {
				producer.Produce(t, topic, p, kafkatest.Values("a", "b"))
			}
			end(t)
		}
		want := []string{
			"lagging", "lagging", "caught up: 2 markers, 2 aborted records", "caught up: 1 marker, 2 aborted records",
			"caught up: 1 marker, 1 aborted record", "caught up: 1 marker", "caught up",
		}
		for at := range want {
			var offsets kadm.Offsets
			for p := range int32(partitions) {
				offsets.AddOffset(topic, p, int64(at), -1)
			}
			require.NoError(t, c.Admin().CommitAllOffsets(t.Context(), strconv.Itoa(at), offsets))
		}
		requests := map[kmsg.Key]int{}
		c.Fake().Control(func(req kmsg.Request) (kmsg.Response, error, bool) {
			requests[kmsg.Key(req.Key())]++
			return nil, nil, false
		})
		rows := measure(t.Context(), c.Client(t), options{Selection: Selection{Topics: []string{topic}, Classify: 100}, limits: noLimits}).Rows
		require.Len(t, rows, len(want)*partitions)
		for _, r := range rows {
			require.Equal(t, want[*r.Committed], r.statusText())
		}
		require.Equal(t, [3]int{1, 3, 2}, [3]int{requests[kmsg.Fetch], requests[kmsg.ListOffsets], requests[kmsg.OffsetFetch]})
	})
}

func TestRetentionDuringTheRunIsRetried(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		behind(t, c, 1)
		fault := c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Err: kerr.OffsetOutOfRange})
		require.Equal(t, "lagging", measure(t.Context(), c.Client(t), billing).Rows[0].statusText())
		require.Equal(t, 1, fault.Hits())
	})
}

func TestPartialResponsesAreUnknown(t *testing.T) {
	for _, key := range []kmsg.Key{kmsg.OffsetFetch, kmsg.DescribeGroups, kmsg.ListOffsets, kmsg.Fetch} {
		kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
			behind(t, c, 1)
			c.Fake().ControlKey(key.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
				c.Fake().KeepControl()
				resp := req.ResponseKind()
				if fetch, ok := resp.(*kmsg.OffsetFetchResponse); ok {
					fetch.Groups = []kmsg.OffsetFetchResponseGroup{{Group: "billing"}}
					return resp, nil, req.(*kmsg.OffsetFetchRequest).RequireStable
				}
				return resp, nil, true
			})
			r := measure(t.Context(), c.Client(t), billing)
			require.Equal(t, cli.ExitUndecided, r.exitCode(), key.Name())
			require.Contains(t, r.text(nil), key.Name()+": missing from the response")
		})
	}
}

func TestCommitsOfAnotherLogAreUnknown(t *testing.T) {
	g := group{name: "g", topics: []string{"t"}, commits: map[string]map[int32]commit{"t": {0: {offset: 5, leaderEpoch: 3}, 1: {offset: 5}}}}
	rows := g.rows(leader.Topics{"t": {Partitions: []*leader.Partition{{Topic: "t", LeaderEpoch: 2, LSO: 5, HW: 5}}}})
	require.ErrorIs(t, rows[0].err, errEarlierLog)
	require.ErrorContains(t, rows[1].err, "lacks the partition")
}

func TestGroupFailuresAreUnknown(t *testing.T) {
	for _, key := range []kmsg.Key{kmsg.ListGroups, kmsg.OffsetFetch, kmsg.DescribeGroups} {
		kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
			topic := behind(t, c, 1)
			c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{key}, TopLevel: key == kmsg.ListGroups, Err: kerr.UnknownServerError, Count: -1})
			r := measure(t.Context(), c.Client(t), options{Selection: Selection{Topics: []string{topic}}, limits: noLimits})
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
		topic, alive := behind(t, c, 2), c.Fake().CoordinatorFor("billing")
		require.NoError(t, c.Fake().MoveTopicPartition(topic, 0, alive))
		require.NoError(t, c.Fake().MoveTopicPartition(topic, 1, 1-alive))
		link := testnet.NewLink(c.Dial)
		link.Disconnect(c.Addrs()[1-alive])
		client := c.Client(t, kgo.SeedBrokers(c.Addrs()[alive]), link.Option())
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var frames []string
		a := cli.NewApp(nil, writerFunc(func(frame string) {
			frames = append(frames, frame)
			link.Restore()
			if len(frames) > 1 {
				cancel()
			}
		}), nil)
		a.Brokers = c.Addrs()
		require.ErrorIs(t, watch(ctx, a, collectorOf(client, billing), noLimits), cli.ErrInterrupted)
		require.Regexp(t, "lagging\n.*unknown: ListOffsets", frames[0])
		require.Regexp(t, "lagging\n.*lagging\n", frames[1])
		require.NotContains(t, frames[1], "\x1b")
	})
}

func TestTextEscapesNames(t *testing.T) {
	text := newReport(Snapshot{
		Rows: []*Row{{Group: "\x1b[2J", Topic: "-a;b", HeldBack: new(int64(1))}}, Hidden: []*Row{{Group: "\x1b[2J"}},
	}, noLimits).text([]string{"-b", "k:1"})
	require.NotContains(t, text, "\x1b")
	require.Contains(t, text, "rcc txn blocked -b k:1 -- '-a;b'\n")
}

func TestCommitAtLogStartAboveLSOIsHeldBack(t *testing.T) {
	g := group{name: "g", commits: map[string]map[int32]commit{"t": {0: {offset: 3}}}}
	require.Equal(t, heldBack, g.row(&leader.Partition{Topic: "t", LogStart: 3, LSO: 2, HW: 5}).Status)
}

func TestListingWaitsForAMovingCoordinator(t *testing.T) {
	for moving, want := range map[time.Duration]int{time.Second: cli.ExitOK, time.Hour: cli.ExitUndecided} {
		config := kafkatest.Config{Nodes: 2, Fake: []kfake.Opt{kfake.SeedTopics(3, leader.OffsetsTopic)}}
		kafkatest.Virtual(t, config, func(t *testing.T, c *kafkatest.Cluster) {
			behind(t, c, 1)
			until := time.Now().Add(moving)
			c.Fake().Fault(kfake.Fault{
				Keys: []kmsg.Key{kmsg.DescribeGroups}, Err: kerr.NotCoordinator, Count: -1,
				When: func(kmsg.Request) bool { return time.Now().Before(until) },
			})
			c.Fake().ControlKey(kmsg.ListGroups.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
				c.Fake().KeepControl()
				return req.ResponseKind(), nil, time.Now().Before(until)
			})
			r := measure(t.Context(), c.Client(t), options{limits: noLimits})
			require.Equal(t, want, r.exitCode())
			require.Len(t, r.Rows, 1, "the group's, or an unknown one")
		})
	}
}

func TestQuotaDelaysRowsButLosesNone(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		behind(t, c, 30)
		c.ThrottleFetches(2, 2*retryTimeout)
		r := measure(t.Context(), c.Client(t), billing)
		require.Len(t, r.Rows, 30)
		for _, row := range r.Rows {
			require.Equal(t, lagging, row.Status, row.Reason)
		}
	})
}
