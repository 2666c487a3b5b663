package fetchtest

import (
	"bytes"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The tests in this file measure the process heap, so they must not run in
// parallel.

func TestReturnedResponsesAreNotRetained(t *testing.T) {
	kafkatest.Slow(t)
	rctest.InBothModes(t, testResponsesAreNotRetained)
}

func testResponsesAreNotRetained(t *testing.T, mode kgo.Opt) {
	rctest.WithSerialEnv(t, 1, 10, func(t *testing.T, env *rctest.Env) {
		meter := rctest.StubAll(env, 10, func(p int32) batchtest.Log { return rctest.BatchesOf(int64(p)+1, 6, 100_000, batchtest.None) })
		c := env.Consumer(meter.Opts(mode)...)
		for o := new(rctest.OrderCheck); o.Total < 55*6; env.Sleep(time.Second) {
			o.Poll(t, c, 20)
		}
		if c.OptValue(rcconsumer.ReuseRecords) == true {
			rctest.RequireEmptyPoll(t, c, time.Second)
		}
		require.Less(t, meter.Live(), int64(rctest.MiB))
	})
}

// An outbox has one record in each batch. A record that shared an allocation with its neighbours would keep their
// bytes alive, and so the whole response.
func TestResponseOfAClonedRecordIsNotRetained(t *testing.T) {
	kafkatest.Slow(t)
	const records, every = 4000, 200
	rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		meter := rctest.StubAll(env, 1, func(int32) (log batchtest.Log) {
			for offset := range int64(records) {
				r := batchtest.At(offset)
				r.Value = make([]byte, 4000)
				r.Headers = []kmsg.Header{{Key: "trace", Value: batchtest.Value(offset)}}
				log = append(log, batchtest.Data(offset, offset).With(r))
			}
			return log
		})
		c := env.Consumer(meter.Opts()...)
		var kept []*kgo.Record
		for _, r := range rctest.CollectRecords(t, c, records) {
			if r.Offset%every == 0 {
				r.Key = bytes.Clone(r.Key)
				r.Value = bytes.Clone(r.Value)
				r.Headers[0].Value = bytes.Clone(r.Headers[0].Value)
				kept = append(kept, r)
			}
		}
		require.Less(t, meter.Live(), int64(rctest.MiB), "the responses have 16 MB")
		require.Len(t, kept, records/every)
		runtime.KeepAlive(kept)
	})
}

func TestBufferBytesBoundsTheLiveHeap(t *testing.T) {
	kafkatest.SkipIfShort(t, "reads large logs, and cannot run in parallel")
	rctest.InBothModes(t, testLiveHeapBound)
}

func testLiveHeapBound(t *testing.T, mode kgo.Opt) {
	const limit = 4 * rctest.MiB
	for name, test := range map[string]struct {
		brokers          int
		partitions       int32
		batches, records int64
		size             int
		codec            batchtest.Codec
		pause            bool
	}{
		"compressed batches":          {1, 40, 1, 100, 9000, batchtest.Zstd, false},
		"paused inside each batch":    {1, 40, 1, 100, 9000, batchtest.Zstd, true},
		"decoded ahead":               {2, 20, 60, 10, 2000, batchtest.Snappy, false},
		"tiny batches":                {4, 8, 8000, 1, 0, batchtest.None, false},
		"large batches, many brokers": {8, 8, 2, 200, 7000, batchtest.None, false},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithSerialEnv(t, test.brokers, test.partitions, func(t *testing.T, env *rctest.Env) {
				meter := rctest.StubAll(env, test.partitions, func(int32) batchtest.Log { return rctest.BatchesOf(test.batches, test.records, test.size, test.codec) })
				c := env.Consumer(meter.Opts(mode, rcconsumer.BufferBytes(limit))...)
				var o rctest.OrderCheck
				for range 35 {
					if p := o.Poll(t, c, 10); test.pause {
						c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {p}})
					}
				}
				live := meter.Live()
				t.Logf("%.1f MiB live", float64(live)/rctest.MiB)
				require.Less(t, live, limit*12/10+test.records*int64(test.size))
				c.ResumeFetchPartitions(c.PauseFetchPartitions(nil))
				o.ReadTo(t, c, int(int64(test.partitions)*test.batches*test.records))
				require.Equal(t, test.batches, c.Stats()[rctest.Topic][0].DeliveredBatches)
				rctest.Eventually(t, "the fetchers to release their responses", func() bool { return c.BufferedFetchBytes() == 0 })
			})
		})
	}
}

// An idle consumer's memory grows with its partitions too, and is no part of BufferBytes.
func TestBufferBytesBoundsTheLiveHeapOfManyPartitions(t *testing.T) {
	kafkatest.SkipIfShort(t, "reads large logs, and cannot run in parallel")
	const limit, partitions = 16 * rctest.MiB, 5000
	for name, backlog := range map[string]wideBacklog{
		"short":         {partitions: partitions, batches: 1, batchRecords: 200, valueBytes: 100, codec: batchtest.Zstd},
		"deep":          {partitions: partitions, batches: 20, batchRecords: 100, valueBytes: 100, codec: batchtest.None},
		"single record": {partitions: partitions, batches: 1, batchRecords: 1, valueBytes: 5000, codec: batchtest.None},
	} {
		t.Run(name, func(t *testing.T) {
			measure := func(start int64, polls int) (live int64) {
				rctest.WithSerialEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
					backlog.stub(env)
					meter := rctest.StubAll(env, 0, nil)
					c := env.Consumer(meter.Opts(rcconsumer.BufferBytes(limit), kgo.ConsumeStartOffset(kgo.NewOffset().At(start)))...)
					var o rctest.OrderCheck
					for range polls {
						o.Poll(t, c, 1)
					}
					live = meter.Live()
				})
				return live
			}
			idle := measure(backlog.batches*backlog.batchRecords, 0)
			live := measure(0, 1000) - idle
			t.Logf("%.1f MiB live, and %.1f MiB when idle", float64(live)/rctest.MiB, float64(idle)/rctest.MiB)
			require.Less(t, live, int64(limit*12/10))
		})
	}
}

func TestFetchLimitsBoundTheLiveHeapAsInKgo(t *testing.T) {
	kafkatest.Slow(t)
	kgotest.SkipUnlessTested(t)
	for name, concurrent := range map[string]int{"one fetch": 1, "unlimited": -1} {
		t.Run(name, func(t *testing.T) {
			rctest.WithSerialEnv(t, 1, 10, func(t *testing.T, env *rctest.Env) {
				meter := rctest.StubAll(env, 10, func(int32) batchtest.Log { return rctest.BatchesOf(20, 10, 10_000, batchtest.None) })
				opts := meter.Opts(kgo.FetchMaxBytes(rctest.MiB), kgo.MaxConcurrentFetches(concurrent))
				measure := func(c rctest.DirectClient) int64 {
					new(rctest.OrderCheck).Poll(t, c, 1)
					live := meter.Live()
					c.Close()
					meter.Base += meter.Live()
					return live
				}
				ref, ours := measure(env.KgoClient(opts...)), measure(env.Consumer(opts...))
				t.Logf("kgo %.1f MiB, ours %.1f MiB", float64(ref)/rctest.MiB, float64(ours)/rctest.MiB)
				if concurrent < 0 {
					ref += rctest.MiB // the Consumer prefetches one more response
				}
				require.Less(t, ours, ref+rctest.MiB/2)
			})
		})
	}
}

func batchWithValue(first, n int64, v []byte, c batchtest.Codec) batchtest.Batch {
	return batchtest.Data(first, first+n-1).Codec(c).Each(func(r batchtest.Record) batchtest.Record { r.Value = v; return r })
}

func TestHeapBoundWithUnevenBatchSizes(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves a lot of data")
	rctest.InBothModes(t, func(t *testing.T, mode kgo.Opt) {
		rctest.WithSerialEnv(t, 4, 4, func(t *testing.T, env *rctest.Env) {
			const limit = 4 * rctest.MiB
			meter := rctest.StubAll(env, 4, func(int32) batchtest.Log {
				log := rctest.BatchesOf(14000, 1, 0, batchtest.None)
				log[0] = batchWithValue(0, 1, noise[:10000], batchtest.None)
				return log
			})
			env.Locked(func() { env.FetchDelay = 50 * time.Millisecond })
			env.Consumer(meter.Opts(mode, rcconsumer.BufferBytes(limit))...)
			live := meter.Live()
			require.Less(t, live, int64(limit*12/10+10000))
		})
	})
}

func TestHeapBoundWhileResponsesAreReplaced(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves a lot of data")
	rctest.InBothModes(t, func(t *testing.T, mode kgo.Opt) {
		rctest.WithSerialEnv(t, 3, 3, func(t *testing.T, env *rctest.Env) {
			const limit = 16 * rctest.MiB
			meter := rctest.StubAll(env, 3, func(int32) (log batchtest.Log) {
				for i := range int64(400) {
					log = append(log, batchWithValue(i, 1, noise[:40000], batchtest.Snappy))
				}
				return log
			})
			c := env.Consumer(meter.Opts(mode, rcconsumer.BufferBytes(limit), kgo.FetchMaxPartitionBytes(4*rctest.MiB))...)
			var o rctest.OrderCheck
			var worst int64
			for o.Total < 700 {
				o.Poll(t, c, 25)
				worst = max(worst, meter.Live())
			}
			require.Less(t, worst, int64(limit*12/10+40000))
		})
	})
}

// Each round, every partition gets one small record, and about two get 200 kB instead.
func TestHeapBoundWithOccasionalLargeBatches(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves a lot of data")
	rctest.InBothModes(t, func(t *testing.T, mode kgo.Opt) {
		const limit, parts, rounds = 4 * rctest.MiB, 200, 100
		rctest.WithSerialEnv(t, 1, parts, func(t *testing.T, env *rctest.Env) {
			rnd, big := rand.New(rand.NewPCG(1, 1)), make([]byte, 200_000)
			meter := rctest.StubAll(env, parts, func(int32) (log batchtest.Log) {
				for i := range int64(rounds) {
					v := big[:10]
					if rnd.IntN(parts) < 2 {
						v = big
					}
					log = append(log, batchWithValue(i, 1, v, batchtest.Snappy))
				}
				return log
			})
			show := func(n int64) {
				env.ForgetFetches()
				env.UpdateOffsets(func() {
					for _, s := range env.Stubs {
						s.LSO = n
						s.HW = n
					}
				})
			}
			show(0)
			c := env.Consumer(meter.Opts(mode, rcconsumer.BufferBytes(limit))...)
			var o rctest.OrderCheck
			for i := 1; i <= rounds; i++ {
				show(int64(i))
				env.Sleep(time.Second)
				o.ReadTo(t, c, i*parts)
				require.Equal(t, i*parts, o.Total)
			}
			live := meter.Live()
			require.Less(t, live, int64(limit*12/10+200_000))
		})
	})
}

func TestHeapBoundWithLegacyMessageSets(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves a lot of data")
	rctest.InBothModes(t, func(t *testing.T, mode kgo.Opt) {
		rctest.WithSerialEnv(t, 4, 4, func(t *testing.T, env *rctest.Env) {
			const limit = 4 * rctest.MiB
			v := make([]byte, 7000)
			meter := rctest.StubAll(env, 4, func(int32) (log batchtest.Log) {
				for i := int64(0); i < 4900; i += 7 {
					var rs []batchtest.Record
					for j := range int64(7) {
						r := batchtest.At(i + j)
						r.Value = v
						rs = append(rs, r)
					}
					log = append(log, batchtest.MessageV1(i, i+6).With(rs...).Codec(batchtest.Snappy))
				}
				return log
			})
			c := env.Consumer(meter.Opts(mode, rcconsumer.BufferBytes(limit))...)
			env.Sleep(time.Second)
			new(rctest.OrderCheck).Poll(t, c, 500)
			live := meter.Live()
			require.Less(t, live, int64(limit*12/10+50000))
		})
	})
}

// Each partition's transaction is larger than the buffer. At first, no marker can be read.
func TestHeapBoundWhileBatchesWaitForMarkers(t *testing.T) {
	kafkatest.SkipIfShort(t, "reads large logs, and cannot run in parallel")
	const limit, partitions, batches = 12 * rctest.MiB, 6, 140
	rctest.WithSerialEnv(t, 2, partitions, func(t *testing.T, env *rctest.Env) {
		meter := rctest.StubAll(env, partitions, func(int32) (log batchtest.Log) {
			for offset := range int64(batches) {
				log = append(log, rctest.RecordOf(offset, 7).Size(100_000))
			}
			return append(log, batchtest.Commit(batches, 7))
		})
		failFrom := func(offset int64) {
			env.UpdateOffsets(func() {
				for _, stub := range env.Stubs {
					stub.Handler = func(f rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
						if f.Offset < offset {
							return nil
						}
						return rctest.ErrorPartition(kerr.KafkaStorageError)
					}
				}
			})
		}
		failFrom(batches / 4)
		c := env.Consumer(meter.Opts(rctest.RequireMarkers, rcconsumer.BufferBytes(limit))...)
		waiting := meter.Live()
		require.Greater(t, waiting, int64(batches/4*100_000), "one wait fits the room")
		require.LessOrEqual(t, waiting, int64(limit/2+limit/5), "all waits together do not")

		// Now none fits. Each drops its batches for the next, so the last one may skim with no batches left in memory.
		failFrom(batches - 20)
		require.LessOrEqual(t, meter.Live(), int64(limit/2+limit/5), "skimming")

		failFrom(2 * batches)
		require.Less(t, meter.Live(), int64(limit*12/10), "decided")
		new(rctest.OrderCheck).ReadTo(t, c, partitions*batches)
		require.Less(t, meter.Live(), int64(rctest.MiB), "returned")
	})
}

// The transactions of two producers overlap, so most copies are decided in parts, by different responses.
func TestReuseRecordsReusesTheCopiesOfWaitingBatches(t *testing.T) {
	const batches, size, perTxn = 1200, 10_000, 30
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // a collection empties the free lists
	rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		var log batchtest.Log
		for i := range int64(batches) {
			log = append(log, rctest.RecordOf(int64(len(log)), i%2).Size(size))
			if (i/2+i%2*perTxn/2+1)%perTxn == 0 || i >= batches-2 {
				log = append(log, batchtest.Commit(int64(len(log)), i%2))
			}
		}
		env.Stub(0, log...)
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rcconsumer.ReuseRecords(), kgo.FetchMaxPartitionBytes(100_000), rcconsumer.PrefetchBytes(rctest.MiB))

		addresses := make(map[*byte]bool)
		for read := 0; read < batches; {
			fetches := c.PollRecords(t.Context(), 7)
			require.NoError(t, fetches.Err())
			env.Sleep(time.Millisecond) // the fetcher goes on while the application has the records
			for r := range fetches.RecordsAll() {
				text := append(batchtest.Value(r.Offset), ' ')
				require.True(t, bytes.Equal(bytes.Repeat(text, size)[:size], r.Value), "offset %d", r.Offset)
				addresses[&r.Value[0]] = true
				read++
			}
		}
		require.Less(t, len(addresses), batches/2)
	})
}

type idleAbortedHook struct{}

func (idleAbortedHook) OnAbortedBatch(string, int32, rcconsumer.BatchInfo) {}

// A small response brings each abort marker of partition 0. A record of partition 1 then keeps it buffered.
func TestHeapKeepsNoCopyOfAbortedBatches(t *testing.T) {
	const transactions, batches = 8, 200
	var aborting, plain batchtest.Replica
	var ends []int64
	for range transactions {
		for range batches {
			aborting.Write(1, 1, 10_000)
		}
		aborting.Write(2, 2, 10_000)
		aborting.EndTxn(1, false)
		aborting.EndTxn(2, false)
		ends = append(ends, aborting.End())
		plain.Write(batchtest.NoTxn, 1, 1000)
	}
	aborting.Replicate(func() int { return 0 })
	plain.Replicate(func() int { return 0 })

	for name, hook := range map[string]kgo.Opt{"no hook": kgo.WithHooks(), "hook": rcconsumer.WithHooks(idleAbortedHook{})} {
		t.Run(name, func(t *testing.T) {
			rctest.WithSerialEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				first, second := env.StubReplica(0, &aborting), env.StubReplica(1, &plain)
				show := func(stub *rctest.StubPartition, lso, hw int64) {
					stub.LSO = lso
					stub.HW = hw
				}
				env.Update(func() { show(first, 0, 0); show(second, 0, 0) })
				meter := rctest.StubAll(env, 0, nil)
				c := env.Consumer(meter.Opts(hook, rcconsumer.ReuseRecords())...)
				rctest.Poll(c, time.Second)
				for i, end := range ends {
					env.UpdateOffsets(func() { show(first, end-4, end-1) })
					env.Sleep(30 * time.Millisecond)
					env.UpdateOffsets(func() { show(first, end, end); show(second, int64(i+1), int64(i+1)) })
					env.Sleep(200 * time.Millisecond)
				}
				require.Less(t, meter.Live(), int64(4*rctest.MiB))
				require.Equal(t, aborting.End(), rctest.Position(c).Next)
			})
		})
	}
}
