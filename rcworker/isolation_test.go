package rcworker_test

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

func TestRandomHistoriesWithIsolatedKeys(t *testing.T) {
	coverage := testseed.NewCoverage(t, map[string]int{
		"no repeats": 5, "no failed drain": 1, "last calls": 15, "last calls beside members without IsolateKeys": 5, "order": 50, "a log change": 10, "a long outage": 5,
	})
	for i, seed := range historySeeds(t) {
		t.Run(fmt.Sprint("history ", i), func(t *testing.T) {
			withFixture(t, historyPartitions-1, func(t *testing.T, f *fixture) {
				h := newHistory(f, seed)
				h.Case = coverage.NewCase()
				h.batches = false
				h.cfg.Order = rcworker.ByKey
				h.cfg.IsolateKeys = true
				h.someIsolate = h.r.IntN(2) == 0
				h.db.kind = oneOf(h.r, h.db.kind, stuckKey)
				if h.someIsolate && h.clean { // descriptions then outlast several owners
					h.db.kind = stuckKey
					h.db.duration = 5 * time.Minute
				}
				h.lowMetadataLimit = h.r.IntN(5) == 0
				if h.lowMetadataLimit {
					f.limitMetadata(70)
				}
				t.Logf("clean %t, protocol %d, mixed %t, low limit %t, %v, %+v", h.clean, h.protocol, h.someIsolate, h.lowMetadataLimit, &h.db, h.cfg)
				h.run()
			})
		})
	}
}

func TestPartitionsAtALimitAreLoggedTenASecond(t *testing.T) {
	withFixture(t, 15, func(t *testing.T, f *fixture) {
		for p := range int32(15) {
			f.produce(p, strings.Repeat("h", 100))
		}
		m := f.start(rcworker.Config{Handle: failAt("h"), Retries: math.MaxInt, IsolateKeys: true, MaxUnfinished: rcworker.Limit{Records: 300}})
		lines := func() int { return strings.Count(m.log.String(), "a partition waits for the key") }
		time.Sleep(time.Second / 2) // between two reports
		for range 20 {
			before := lines()
			time.Sleep(time.Second)
			require.LessOrEqual(t, lines()-before, 10)
		}
		require.Greater(t, lines(), 10)
	})
}

func TestRefusedMetadataIsShortenedWithoutWaitingForTheNextCommit(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.limitMetadata(45)
		f.produce(0, "ahb")
		f.start(rcworker.Config{Handle: failAt("h"), Retries: math.MaxInt, IsolateKeys: true}, kgo.AutoCommitInterval(40*time.Second))
		f.awaitCommit(0, 1)
	})
}

func TestPartitionAtALimitWaitsAndNamesIt(t *testing.T) {
	for limit, cfg := range map[string]rcworker.Config{
		"MaxUnfinished":  {MaxUnfinished: rcworker.Limit{Records: 200}},
		"MaxUncommitted": {MaxUncommitted: rcworker.Limit{Records: 1000}},
	} {
		t.Run(limit, func(t *testing.T) {
			withFixture(t, 2, func(t *testing.T, f *fixture) {
				cfg.Handle = failAt("hot")
				cfg.Concurrency = 8
				cfg.Retries = math.MaxInt
				cfg.IsolateKeys = true
				f.produce(0, "ab")
				f.Produce(t, topic, 0, keyedRecords(5000, 10, "hot"))
				m := f.start(cfg)
				f.await("the log", func() bool { return strings.Contains(m.log.String(), "partition=0 offset=2 limit="+limit) })
				require.Less(t, m.Stats().Handled, int64(2000))
				f.produce(1, strings.Repeat("abcde", 1000))
				f.awaitCommit(1, 5000)
				require.NoError(t, m.stop())
			})
		})
	}
}

// isolated handles the records of any key but x.
func isolated(j *journal) rcworker.Config {
	return rcworker.Config{Handle: j.after(failAt("x")), Retries: math.MaxInt, IsolateKeys: true}
}

func TestOnlyAnOwnerWithTheOptionSkipsFinishedRecords(t *testing.T) {
	reset := func(f *fixture) {
		req := kmsg.NewPtrOffsetCommitRequest()
		req.Group = group
		rp := kmsg.NewOffsetCommitRequestTopicPartition()
		rp.Offset = 2
		rp.Metadata = new(f.Fake().GroupInfo(group).Commits[topic][0].Metadata)
		req.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: topic, TopicID: f.Fake().TopicInfo(topic).TopicID, Partitions: []kmsg.OffsetCommitRequestTopicPartition{rp}}}
		_, err := req.RequestWith(f.t.Context(), f.Client(f.t))
		require.NoError(f.t, err)
		f.awaitCommit(0, 2)
	}
	for name, test := range map[string]struct {
		isolates bool
		between  func(*fixture)
		want     []int64
	}{
		"with":                     {true, func(*fixture) {}, []int64{1, 3}},
		"without":                  {false, func(*fixture) {}, []int64{1, 2, 3, 4}},
		"after a reset that keeps": {true, reset, []int64{2, 3, 4}},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				var first, second journal
				f.produce(0, "axbxc")
				m := f.start(isolated(&first))
				f.await("the other keys", func() bool { return len(first.of(0)) == 3 })
				require.NoError(t, m.stop())
				require.EqualValues(t, 1, f.committed(0))
				test.between(f)
				f.start(rcworker.Config{Handle: second.handle, IsolateKeys: test.isolates})
				f.awaitCommit(0, 5)
				require.Equal(t, test.want, second.of(0))
			})
		})
	}
}

func TestIsolationCallsTheApplicationAndCommitsNothingWhileIdle(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		var j journal
		var fetches, commits atomic.Int32
		f.produce(0, "xabc")
		f.start(isolated(&j),
			rcconsumer.OnOffsetsFetched(func(context.Context, *rcconsumer.Consumer, *kmsg.OffsetFetchResponse) error {
				fetches.Add(1)
				return nil
			}),
			rcconsumer.AutoCommitCallback(func(_ *rcconsumer.Consumer, req *kmsg.OffsetCommitRequest, _ *kmsg.OffsetCommitResponse, err error) {
				assert.NoError(t, err)
				commits.Add(int32(len(req.Topics)))
			}))
		time.Sleep(time.Minute)
		require.EqualValues(t, 1, fetches.Load())
		require.EqualValues(t, 1, commits.Load())

		f.produce(0, "d") // the offset stays, and the metadata changes
		time.Sleep(time.Minute)
		require.EqualValues(t, 2, commits.Load())
		require.Zero(t, f.committed(0))
	})
}

// limitMetadata acts as a lower offset.metadata.max.bytes.
func (f *fixture) limitMetadata(bytes int) {
	f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.OffsetMetadataTooLarge, Count: -1, When: func(r kmsg.Request) bool {
		req, _ := r.(*kmsg.OffsetCommitRequest)
		return slices.ContainsFunc(req.Topics, func(t kmsg.OffsetCommitRequestTopic) bool {
			return slices.ContainsFunc(t.Partitions, func(p kmsg.OffsetCommitRequestTopicPartition) bool { return len(*p.Metadata) > bytes })
		})
	}})
}

func TestKeysThatDoNotFitACommitAreReported(t *testing.T) {
	kafkatest.Slow(t)
	for name, test := range map[string]struct{ keys, brokerLimit int }{"too many keys": {2000, 4096}, "a low limit": {100, 200}, "no metadata": {1, 45}} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.limitMetadata(test.brokerLimit)
				f.Produce(t, topic, 0, keyedRecords(10*test.keys+5, 1<<20, "first"))
				var first, second journal
				cfg := isolated(&first)
				cfg.Concurrency = 64
				cfg.Handle = first.after(func(_ context.Context, r *kgo.Record) error {
					if r.Offset%10 == 5 {
						return errHandler
					}
					return nil
				})
				m := f.start(cfg)
				f.await("the other keys", func() bool { return len(first.of(0)) == 9*test.keys+5 })
				f.awaitCommit(0, 5)
				require.ErrorIs(t, m.stop(), rcworker.ErrDrainTimeout)
				require.Equal(t, test.brokerLimit < 4096, strings.Contains(m.log.String(), "offset.metadata.max.bytes"))

				f.start(rcworker.Config{Handle: second.handle, IsolateKeys: true})
				f.awaitCommit(0, int64(10*test.keys+5))
				handled := slices.Sorted(slices.Values(append(first.of(0), second.of(0)...)))
				require.Equal(t, upTo(int64(10*test.keys+5)), slices.Compact(handled))
				require.Equal(t, test.keys > 1, len(second.of(0)) < 10*test.keys, "the keys that fit")
			})
		})
	}
}

func TestTruncationBeforeTheFirstMarkIsSurvived(t *testing.T) {
	for delay := time.Duration(0); delay < 150*time.Millisecond; delay += 25 * time.Millisecond {
		t.Run(delay.String(), func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				var j journal
				m := f.start(rcworker.Config{IsolateKeys: true, Concurrency: 4, Handle: j.after(func(ctx context.Context, r *kgo.Record) error {
					return work(ctx, map[string]time.Duration{"s": 5 * time.Second, "a": delay}[string(r.Key)])
				})})
				time.Sleep(time.Second)
				_, reveal := f.electUnclean(topic, 0, "a", func() { f.produce(0, "s") })
				f.produce(0, "b")
				reveal()
				f.awaitCommit(0, 2)
				require.NoError(t, m.stop())
				require.Equal(t, []int64{1, 1, 0}, j.of(0))
			})
		})
	}
}

// failCommits makes commits fail as they do in Kafka 4 above message.max.bytes. A negative count means all.
func (f *fixture) failCommits(aboveBytes, count int) *kfake.FaultHandle {
	return f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.UnknownServerError, Count: count, When: func(r kmsg.Request) bool {
		return len(r.AppendTo(nil)) > aboveBytes
	}})
}

// failEverySecond blames the key of each record with an odd offset.
func failEverySecond(_ context.Context, r *kgo.Record) error {
	if r.Offset%2 == 1 {
		return rcworker.KeyFailure(errHandler)
	}
	return nil
}

func TestUnknownServerErrorShortensMetadataOnlyIfThatHelps(t *testing.T) {
	const partitions, badKeys = 8, 370
	for name, test := range map[string]struct {
		fail      func(*fixture)
		shortened bool
	}{
		"a size limit": {func(f *fixture) { f.failCommits(6000, -1) }, true},
		"one error":    {func(f *fixture) { f.failCommits(0, 1) }, false},
		"two errors":   {func(f *fixture) { f.failCommits(0, 2) }, false},
		"an outage":    {func(f *fixture) { time.AfterFunc(12*time.Second, f.failCommits(0, -1).Remove) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, partitions, func(t *testing.T, f *fixture) {
				for p := range int32(partitions) {
					f.Produce(t, topic, p, keyedRecords(2*badKeys+1, 1<<20, "first"))
				}
				test.fail(f)
				m := f.start(rcworker.Config{Handle: failEverySecond, Retries: 1, Backoff: func(int) time.Duration { return time.Hour }, IsolateKeys: true})
				for p := range int32(partitions) {
					f.awaitCommit(p, 1)
					require.True(t, strings.HasPrefix(f.commitOf(topic, p).Metadata, "rcworker/1:"))
				}
				time.Sleep(time.Second) // a shortened commit is repeated at full size
				require.Equal(t, test.shortened, m.stop() != nil)
				require.Equal(t, test.shortened, strings.Contains(m.log.String(), "raise message.max.bytes"), m.log.String())
			})
		})
	}
}

func TestRealCommitAboveMessageMaxBytesGetsLessMetadata(t *testing.T) {
	const partitions, badKeys = 64, 370
	f := &fixture{kafkatest.Real(t, kafkatest.Config{Private: true, Settings: map[string]string{"message.max.bytes": "131072"}}), t}
	name := f.Topic(t, kafkatest.TopicConfig{Partitions: partitions})
	for p := range int32(partitions) {
		f.Produce(t, name, p, keyedRecords(2*badKeys+1, 1<<20, "first"))
	}
	m := f.start(rcworker.Config{
		Handle: failEverySecond, Retries: 1, Backoff: func(int) time.Duration { return time.Hour }, IsolateKeys: true, MaxUnfinished: rcworker.Limit{Records: 1 << 20},
	}, kgo.ConsumeTopics(name), kgo.SessionTimeout(45*time.Second), kgo.AutoCommitInterval(time.Hour))
	f.await("the other keys", func() bool { return m.Stats().Handled == partitions*(badKeys+1) })
	require.ErrorContains(t, m.stop(), "do not fit the metadata")
	offsets, err := f.Admin().FetchOffsets(t.Context(), group)
	require.NoError(t, err)
	require.Len(t, offsets[name], partitions)
	for _, o := range offsets[name] {
		require.EqualValues(t, 1, o.At)
		require.Greater(t, len(o.Metadata), 1000)
	}
}
