package inspect

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/broker"
	bt "example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/segment"
)

type fetched = kmsg.FetchResponseTopicPartition

func batches(entries ...bt.Entry) fetched {
	return fetched{HighWatermark: 4, LastStableOffset: 4, RecordBatches: bt.Log(entries).Bytes()}
}

// fourRecords creates a topic with four batches of 100 kB.
func fourRecords(t *testing.T, c *kafkatest.Cluster, policy string) *target {
	topic := c.Topic(t, kafkatest.TopicConfig{Config: map[string]string{"cleanup.policy": policy}})
	for i := range byte(4) {
		c.Produce(t, topic, 0, kafkatest.Batch{Records: []kafkatest.Record{{Key: []byte{i}, Value: make([]byte, 1e5)}}})
	}
	app := cli.NewApp(nil, io.Discard, io.Discard)
	return &target{app: app, topic: topic, problems: cli.LogProblems{App: app}}
}

// respond replaces the responses to reads, and repeats the last one.
func respond(c *kafkatest.Cluster, responses ...fetched) *atomic.Int32 {
	var fetches atomic.Int32
	c.Fake().ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		c.Fake().KeepControl()
		if req.(*kmsg.FetchRequest).IsolationLevel == broker.ReadCommitted {
			return nil, nil, false
		}
		resp := req.ResponseKind().(*kmsg.FetchResponse)
		asked, p := req.(*kmsg.FetchRequest).Topics[0], responses[min(int(fetches.Add(1)), len(responses))-1]
		p.Partition = asked.Partitions[0].Partition
		resp.Topics = []kmsg.FetchResponseTopic{{TopicID: asked.TopicID, Partitions: []fetched{p}}}
		return resp, nil, true
	})
	return &fetches
}

// scanResult describes a scan that calls during at its first batch.
func scanResult(t *testing.T, c *kafkatest.Cluster, tg *target, during func()) string {
	var s segment.Summary
	once := sync.OnceFunc(during)
	err := tg.eachPartition(t.Context(), c.Client(t), func(src source) (err error) {
		s, err = src.scan(t.Context(), 0, segment.Visitor{Batch: func(*segment.Batch, *segment.Transaction) error {
			once()
			return nil
		}})
		return err
	})
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%d plain, %d gaps, LSO %d", s.NonTransactional, s.Gaps, s.LastStableOffset)
}

func TestFetchResponses(t *testing.T) {
	head, empty := batches(bt.Data(0, 1)), batches()
	for name, tt := range map[string]struct {
		policy    string
		responses []fetched
		want      string
	}{
		"slow tier":      {"delete", []fetched{head, empty, empty, empty, empty, batches(bt.Data(2, 3))}, "4 plain, 0 gaps"},
		"lost tail":      {"delete", []fetched{head, empty}, "offset 2: .* no data .*no progress"},
		"compacted tail": {"compact", []fetched{head, empty}, "2 plain, 2 gaps"},
		"truncated":      {"compact", []fetched{head, {HighWatermark: 2}}, "moved back"},
		"rewritten":      {"delete", []fetched{batches(bt.Data(0, 3).LeaderEpoch(99))}, "3 reads.*rewrote"},
		"written later":  {"compact", []fetched{head, batches(bt.Data(4, 9))}, "2 plain, 2 gaps"},
		"partial batch":  {"delete", []fetched{batches(bt.Data(0, 1), bt.Data(2, 3).Cut(5)), batches(bt.Data(2, 3))}, "4 plain"},
		"corrupt":        {"delete", []fetched{batches(bt.Data(0, 3).Flip(-1))}, "corrupt"},
		"overlap":        {"delete", []fetched{batches(bt.Data(0, 1), bt.Data(1, 3))}, "not above the previous batch"},
		"same batch":     {"delete", []fetched{head}, "reading offset 2"},
		"denied":         {"delete", []fetched{{ErrorCode: kerr.TopicAuthorizationFailed.Code}, head}, "TOPIC_AUTHORIZATION_FAILED"},
		"broker's LSO":   {"delete", []fetched{batches(bt.Data(0, 3).Txn(7))}, "LSO 4"},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				tg := fourRecords(t, c, tt.policy)
				respond(c, tt.responses...)
				require.Regexp(t, tt.want, scanResult(t, c, tg, func() {}))
			})
		})
	}
}

func TestTailWithoutDescribeConfigs(t *testing.T) {
	for localStart, want := range map[int64]string{2: "2 gaps", 3: "tiered"} {
		kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
			tg := fourRecords(t, c, "compact")
			respond(c, batches(bt.Data(0, 1)), batches())
			control := func(req kmsg.Request) (kmsg.Response, error, bool) { //nolint:unparam // kfake sets the signature
				c.Fake().KeepControl()
				switch resp := req.ResponseKind().(type) {
				case *kmsg.DescribeConfigsResponse:
					resp.Resources = []kmsg.DescribeConfigsResponseResource{{ErrorCode: kerr.TopicAuthorizationFailed.Code}}
					return resp, nil, true
				case *kmsg.ListOffsetsResponse:
					resp.Topics = []kmsg.ListOffsetsResponseTopic{{Topic: tg.topic, Partitions: []kmsg.ListOffsetsResponseTopicPartition{{Offset: localStart}}}}
					return resp, nil, true
				}
				return nil, nil, false
			}
			require.Contains(t, scanResult(t, c, tg, func() { c.Fake().Control(control) }), want)
		})
	}
}

func TestLeaderChangeAndRecreation(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 2}, func(t *testing.T, c *kafkatest.Cluster) {
		tg := fourRecords(t, c, "delete")
		require.Equal(t, "4 plain, 0 gaps, LSO 4", scanResult(t, c, tg, func() {
			c.Produce(t, tg.topic, 0, kafkatest.Values("after the sample"))
			require.NoError(t, c.Fake().MoveTopicPartition(tg.topic, 0, 1-c.Partition(t, tg.topic, 0).Leader))
		}))
		require.Contains(t, scanResult(t, c, tg, func() {
			_, err := c.Admin().DeleteTopic(t.Context(), tg.topic)
			require.NoError(t, err)
			_, err = c.Admin().CreateTopic(t.Context(), 1, 1, nil, tg.topic)
			require.NoError(t, err)
		}), "was recreated")
	})
}

func TestRetentionRestartsTheRead(t *testing.T) {
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		tg := fourRecords(t, c, "delete")
		require.Equal(t, "1 plain, 0 gaps, LSO 4", scanResult(t, c, tg, func() { c.DeleteRecords(t, tg.topic, 0, 3) }))
	})
}

func TestRate(t *testing.T) {
	writeLog(t, map[int]bt.Log{0: {bt.Data(0, 0).Size(4e5)}})
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		tg, began := fourRecords(t, c, "delete"), time.Now()
		var err error
		tg.throttle, err = cli.NewThrottle(0.01)
		require.NoError(t, err)
		require.Contains(t, scanResult(t, c, tg, func() {}), "4 plain")
		require.InDelta(t, 40, time.Since(began).Seconds(), 1)
		rcc(t, 0, "count", "orders-0", "--rate", "0.01")
		require.InDelta(t, 80, time.Since(began).Seconds(), 1)
	})
}

func TestReadsStopAtTheDecidingMarker(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		tg := fourRecords(t, c, "delete")
		fetches := respond(c, batches(bt.Data(0, 0).Txn(7), bt.Commit(1, 7), bt.Data(2, 2)))
		require.NoError(t, tg.eachPartition(t.Context(), c.Client(t), func(s source) error {
			_, err := explain(t.Context(), s, 0)
			return errors.Join(err, (&timeline{app: cli.NewApp(nil, nil, nil), from: cli.FromFlag(), until: &cli.BoundFlag{Bound: cli.Bound{Kind: cli.AtOffset, N: 1}}, rows: 1}).add(t.Context(), s))
		}))
		require.EqualValues(t, 2, fetches.Load())
	})
}

func TestFailedCountHasNoTotal(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{})
	topic := c.Topic(t, kafkatest.TopicConfig{Partitions: 2})
	c.Produce(t, topic, 1, kafkatest.Values("v"))
	respond(c, batches(bt.Data(0, 0).Flip(-1)))
	r := rccJSON[countReport](t, 3, "count", topic, "-b", c.Addrs()[0])
	require.Len(t, r.Partitions, 1)
	require.Nil(t, r.Total)
	require.Contains(t, r.text(), "incomplete")
}

// countTopic counts all partitions, and reports whether the result is undecided.
func countTopic(t *testing.T, c *kafkatest.Cluster, tg *target) (r countReport, undecided bool) {
	tg.partition = allPartitions
	require.NoError(t, r.countLive(t.Context(), tg, c.Client(t)))
	return r, tg.problems.Err() != nil
}

func TestPartitionsShareRequests(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		const partitions = 20
		tg := &target{app: cli.NewApp(nil, io.Discard, io.Discard), topic: c.Topic(t, kafkatest.TopicConfig{Partitions: partitions})}
		for p := range int32(partitions) {
			c.Produce(t, tg.topic, p, kafkatest.Values(make([]string, p+1)...))
		}
		requests := 0
		c.Fake().Control(func(kmsg.Request) (kmsg.Response, error, bool) {
			requests++
			return nil, nil, false
		})
		r, _ := countTopic(t, c, tg)
		for i, p := range r.Partitions {
			require.EqualValues(t, [2]int{i, i + 1}, [2]int{int(p.Partition), int(p.Plain)})
		}
		require.Len(t, r.Partitions, partitions)
		require.Less(t, requests, partitions)

		requests = 0
		tl := &timeline{app: tg.app, from: &cli.BoundFlag{Bound: cli.Bound{Kind: cli.AtTime, When: time.Unix(0, 0)}}, until: cli.UntilFlag(), rows: 1, width: 80}
		lt, err := tg.openTopic(t.Context(), c.Client(t))
		require.NoError(t, err)
		require.NoError(t, tl.addLive(t.Context(), lt))
		require.Len(t, tl.Charts, partitions)
		require.Less(t, requests, partitions)
	})
}

func TestCountDoubtsLostRecords(t *testing.T) {
	unmarked, gap := batches(bt.Data(0, 3).Txn(7)), batches(bt.Data(0, 0), bt.Data(3, 3))
	for name, tt := range map[string]struct {
		policy    string
		responses []fetched
		want      counts
		undecided bool
	}{
		"no marker below the LSO": {"delete", []fetched{unmarked}, counts{Unknown: 4}, true},
		"marker at a second read": {"delete", []fetched{unmarked, batches(bt.Data(0, 2).Txn(7), bt.Commit(3, 7))}, counts{Committed: 3, Markers: 1}, false},
		"gap without compaction":  {"delete", []fetched{gap}, counts{Plain: 2, Gaps: 2}, true},
		"gap with compaction":     {"compact", []fetched{gap}, counts{Plain: 2, Gaps: 2}, false},
		"overtaken":               {"delete", []fetched{batches(bt.Data(0, 1)), {ErrorCode: kerr.OffsetOutOfRange.Code}, batches(bt.Data(0, 3))}, counts{Plain: 4}, false},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				tg := fourRecords(t, c, tt.policy)
				respond(c, tt.responses...)
				r, undecided := countTopic(t, c, tg)
				r.sum.Offsets = 0
				r.sum.Bytes = 0
				require.Equal(t, tt.want, r.sum)
				require.Equal(t, tt.undecided, undecided)
			})
		})
	}
}

func TestLostTailIsUndecided(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		tg := fourRecords(t, c, "delete")
		respond(c, batches(bt.Data(0, 1)), batches())
		require.Equal(t, cli.ExitUndecided, tg.app.Exit(t.Context(), new(countReport).countLive(t.Context(), tg, c.Client(t))))
	})
}
