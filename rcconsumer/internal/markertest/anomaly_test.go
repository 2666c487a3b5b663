package markertest

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// anomalyHook records anomalies and aborted batches.
type anomalyHook struct {
	mu      sync.Mutex
	all     []rcconsumer.Anomaly
	dropped []rcconsumer.BatchInfo
}

func (h *anomalyHook) OnAnomaly(a rcconsumer.Anomaly) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.all = append(h.all, a)
}

func (h *anomalyHook) OnAbortedBatch(_ string, _ int32, b rcconsumer.BatchInfo) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.dropped = append(h.dropped, b)
}

func (h *anomalyHook) seen() []rcconsumer.Anomaly {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.all)
}

func TestAnomalyOutlastsALeaderChange(t *testing.T) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		log := rctest.TwoEpochs(batchtest.Commit)
		setLeader := env.StubLeaders([2]int32{0, 0})
		stub := env.Stub(0, log[:2]...)
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, []int64{0, 1, 2}, rctest.ReadOffsets(t, c, 3))

		setLeader([2]int32{1, 0})
		env.Update(func() {
			stub.Handler = func(q rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
				if q.Node == 0 {
					return rctest.ErrorPartition(kerr.NotLeaderForPartition)
				}
				return nil
			}
		})
		rctest.Eventually(t, "a Fetch from the new leader", func() bool {
			return slices.ContainsFunc(env.FetchesOf(stub), func(f rctest.PartitionFetch) bool { return f.Node == 1 })
		})
		env.AppendLog(stub, log[2:]...)
		require.Equal(t, []int64{3, 5}, rctest.ReadOffsets(t, c, 2))
		require.EqualValues(t, 1, c.Metrics().Anomalies[rcconsumer.AnomalyKindUnmarked])
	})
}

func TestAnomalyIsReportedAndMarkersWin(t *testing.T) {
	for _, test := range rctest.AnomalyCases() {
		t.Run(test.Name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, test.Log...)
				stub.Aborted = test.Aborted
				stub.MaxBatches = test.MaxBatches
				var hook anomalyHook
				c := env.Consumer(rctest.StartAt(0), test.Option(), rcconsumer.WithHooks(&hook))
				require.Equal(t, test.Want, rctest.ReadOffsets(t, c, len(test.Want)))
				rctest.WaitForPosition(t, c, test.Next)
				all := hook.seen()
				require.Len(t, all, 1)
				require.NotEmpty(t, all[0].Detail)
				all[0].Detail = ""
				require.Equal(t, test.Anomaly, all[0])
				require.Equal(t, int64(1), c.Stats()[rctest.Topic][0].Anomalies)
			})
		})
	}
}

func TestAnomalyFailStopsPartition(t *testing.T) {
	for _, test := range rctest.AnomalyCases() {
		if test.WantBeforeFailure == nil {
			continue // see TestAnomalyFailIgnoresDuplicateAbortedTxn
		}
		t.Run(test.Name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, test.Log...)
				stub.Aborted = test.Aborted
				stub.MaxBatches = test.MaxBatches
				c := env.Consumer(rctest.StartAt(0), test.Option(), rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail))
				var got []int64
				var e *rcconsumer.AnomalyError
				for e == nil {
					fs := rctest.Poll(c, rctest.Timeout)
					require.False(t, rctest.TimedOut(fs))
					got = append(got, rctest.Offsets(fs)...)
					if err := fs.Err(); err != nil {
						require.ErrorAs(t, err, &e)
					}
				}
				require.Equal(t, test.WantBeforeFailure, got)
				require.Equal(t, test.Anomaly.Kind, e.Anomaly.Kind)
				next := rctest.Position(c).Next
				rctest.RequireEmptyPoll(t, c, 10*time.Second)
				require.Equal(t, next, rctest.Position(c).Next)
				require.LessOrEqual(t, next, int64(4), "the position must not pass the anomaly")
				rctest.Seek(c, 5)
				require.Equal(t, []int64{5}, rctest.ReadOffsets(t, c, 1))
			})
		})
	}
}

func TestAnomalyFailIgnoresDuplicateAbortedTxn(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 1), batchtest.Data(2, 3).Txn(1), batchtest.Abort(4, 1), batchtest.Data(5, 5)).Aborted = batchtest.Aborted(1, 2, 1, 2)
		c := env.Consumer(rctest.StartAt(0), rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail))
		require.Equal(t, []int64{0, 1, 5}, rctest.ReadOffsets(t, c, 3))
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
		require.Equal(t, int64(1), c.Stats()[rctest.Topic][0].Anomalies)
	})
}

// A read_uncommitted consumer must ignore the aborted transactions in a
// response. Sources: twmb/franz-go#758, redpanda#18852.
func TestReadUncommittedReadsToHighWatermark(t *testing.T) {
	for name, opt := range map[string]kgo.Opt{
		"rcconsumer option": rcconsumer.ReadUncommitted(), "kgo option": kgo.FetchIsolationLevel(kgo.ReadUncommitted()),
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, batchtest.Data(0, 1).Txn(1), batchtest.Abort(2, 1), batchtest.Data(3, 4).Txn(2))
				stub.Aborted = batchtest.Aborted(1, 0, 1, 0, 2, 3)
				stub.LSO = 3
				var hook anomalyHook
				c := env.Consumer(rctest.StartAt(0), opt, rcconsumer.WithHooks(&hook))
				require.Equal(t, []int64{0, 1, 3, 4}, rctest.ReadOffsets(t, c, 4))
				require.Equal(t, int8(0), env.FetchesOf(stub)[0].Isolation)
				require.Empty(t, hook.seen())
				p := rctest.Position(c)
				require.Equal(t, []int64{5, 3, 5, 0}, []int64{p.Next, p.LastStableOffset, p.HighWatermark, p.ReadableLag()})
				require.True(t, p.CaughtUp())
			})
		})
	}
}

func TestKeepControlRecords(t *testing.T) {
	log := []batchtest.Entry{
		batchtest.Data(0, 1).Txn(1), batchtest.Commit(2, 1), batchtest.Data(3, 3).Txn(1), batchtest.Abort(4, 1),
		batchtest.EmptyControl(5, 1), batchtest.Data(6, 6),
	}
	for _, uncommitted := range []bool{false, true} {
		t.Run(map[bool]string{false: "read_committed", true: "read_uncommitted"}[uncommitted], func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, log...).Aborted = batchtest.Aborted(1, 3)
				opts := []kgo.Opt{rctest.StartAt(0)}
				want := []int64{0, 1, 2, 4, 6}
				if uncommitted {
					opts = append(opts, rcconsumer.ReadUncommitted())
					want = []int64{0, 1, 2, 3, 4, 6}
				}
				c := env.Consumer(append(opts, kgo.KeepControlRecords())...)
				var got, control []int64
				for _, r := range rctest.Read(t, c, len(want)) {
					got = append(got, r.Offset)
					if r.Attrs.IsControl() {
						control = append(control, r.Offset)
					}
				}
				require.Equal(t, want, got)
				require.Equal(t, []int64{2, 4}, control)
				stats := c.Stats()[rctest.Topic][0]
				require.Equal(t, int64(len(want)-2), stats.DeliveredRecords, "DeliveredRecords excludes control records")
			})
		})
	}
}

func TestAbortedBatchHookReceivesHeaderFields(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		dropped := batchtest.Data(1, 3).Txn(7).Epoch(4)
		env.Stub(0, batchtest.Data(0, 0), dropped, batchtest.Abort(4, 7)).Aborted = batchtest.Aborted(7, 1)
		var hook anomalyHook
		c := env.Consumer(rctest.StartAt(0), rcconsumer.WithHooks(&hook))
		pollToPosition(t, c, 5)
		hook.mu.Lock()
		defer hook.mu.Unlock()
		require.Equal(t, []rcconsumer.BatchInfo{{
			BaseOffset: 1, LastOffset: 3, Records: 3, Bytes: len(dropped.Bytes()), ProducerID: 7, ProducerEpoch: 4,
		}}, hook.dropped)
	})
}

// evictBeforeAnomaly returns a consumer with AnomalyFail that has found an anomaly in partition 0, and
// has paused that partition. A large record of other, which is partition 1, has evicted its records.
func evictBeforeAnomaly(t *testing.T, env *rctest.Env, other *rctest.StubPartition, opts ...kgo.Opt) (c *rcconsumer.Consumer, paused map[string][]int32) {
	t.Helper()
	c = env.Consumer(append(opts, rctest.FirstPartitions(2), rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail), rcconsumer.BufferBytes(100_000))...)
	rctest.Eventually(t, "the anomaly", func() bool { return c.Stats()[rctest.Topic][0].Anomalies == 1 })
	return c, evict(t, env, c, other)
}

// evict pauses partition 0, and reads a large record of other.
func evict(t *testing.T, env *rctest.Env, c *rcconsumer.Consumer, other *rctest.StubPartition) (paused map[string][]int32) {
	t.Helper()
	paused = map[string][]int32{rctest.Topic: {0}}
	c.PauseFetchPartitions(paused)
	env.Sleep(time.Second) // early in a pause, the evicted records would be fetched again at once
	env.AppendLog(other, rctest.BatchesOf(1, 1, 200_000, batchtest.None)...)
	rctest.Read(t, c, 1)
	require.Zero(t, c.BufferedFetchRecords(), "the paused records must be evicted")
	return paused
}

// The broker's second response is consistent, so only the consumer remembers the anomaly.
func TestAnomalyFailOutlastsEviction(t *testing.T) {
	for _, test := range rctest.AnomalyCases() {
		if test.WantBeforeFailure == nil {
			continue
		}
		t.Run(test.Name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				stub, other := env.Stub(0, test.Log...), env.Stub(1)
				stub.Aborted = test.Aborted
				stub.MaxBatches = test.MaxBatches
				c, paused := evictBeforeAnomaly(t, env, other, test.Option())
				env.Update(func() {
					stub.Log = rctest.SingleRecordBatches(0, 5)
					stub.Aborted = nil
				})
				require.Contains(t, rctest.Causes(c.Health()), rcconsumer.CauseStopped)

				c.ResumeFetchPartitions(paused)
				require.Equal(t, test.WantBeforeFailure, rctest.ReadOffsets(t, c, len(test.WantBeforeFailure)))
				var e *rcconsumer.AnomalyError
				require.ErrorAs(t, rctest.PollError(t, c).Err, &e)
				rctest.RequireEmptyPoll(t, c, 10*time.Second)
				rctest.Seek(c, 5)
				require.Equal(t, []int64{5}, rctest.ReadOffsets(t, c, 1))
			})
		})
	}
}

func TestAnomalyIsFoundAcrossAnEviction(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		log := rctest.TwoEpochs(batchtest.Commit)
		stub, other := env.Stub(0, log[:2]...), env.Stub(1)
		c := env.Consumer(rctest.FirstPartitions(2), rcconsumer.BufferBytes(100_000))
		require.Equal(t, []int64{0, 1, 2}, rctest.ReadOffsets(t, c, 3))
		env.AppendLog(stub, log[2])
		rctest.Eventually(t, "the buffered record", func() bool { return c.BufferedFetchRecords() == 1 })
		paused := evict(t, env, c, other)

		env.AppendLog(stub, log[3:]...)
		c.ResumeFetchPartitions(paused)
		require.Equal(t, []int64{3, 5}, rctest.ReadOffsets(t, c, 2))
		require.EqualValues(t, 1, c.Metrics().Anomalies[rcconsumer.AnomalyKindUnmarked])
	})
}

func TestAnomalyFailOutlastsCompactionOfTheEvictedRecords(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.EnableCompaction()
		stub, other := env.Stub(0, rctest.AnomalyCases()[0].Log...), env.Stub(1)
		c, paused := evictBeforeAnomaly(t, env, other)
		env.Update(func() { stub.Log = nil })

		c.ResumeFetchPartitions(paused)
		require.ErrorAs(t, rctest.PollError(t, c).Err, new(*rcconsumer.AnomalyError))
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
	})
}

func TestAnomalyFailOutlastsAnAbortedTransaction(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, rctest.AnomalyCases()[0].Log...)
		s, err := rcconsumer.NewGroupTransactSession(append(env.Options(), rctest.InGroup(kgo.TransactionalID("x"), rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail))...)...)
		require.NoError(t, err)
		defer s.Close()
		require.NoError(t, s.Begin())
		rctest.Read(t, s.Client(), 2)
		env.Update(func() { stub.Log = rctest.SingleRecordBatches(0, 5) })
		_, err = s.End(t.Context(), kgo.TryAbort)
		require.NoError(t, err)
		rctest.Read(t, s.Client(), 2)
		var e *rcconsumer.AnomalyError
		require.ErrorAs(t, rctest.PollError(t, s.Client()).Err, &e)
	})
}

// pollToPosition polls and discards records until the position reaches next.
func pollToPosition(t *testing.T, c *rcconsumer.Consumer, next int64) {
	t.Helper()
	for rctest.Position(c).Next < next {
		require.NoError(t, rctest.Poll(c, rctest.Timeout).Err())
	}
}
