package rcconsumer_test

import (
	"math/rand/v2"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The tests in this file measure the process heap, so they must not run in
// parallel.

// heapMeter measures the live heap that a client adds to a testEnv.
type heapMeter struct {
	env  *testEnv
	link *rctest.Link
	base int64
}

// stubAll stubs each partition with a log, and returns a heapMeter that excludes
// the logs.
func stubAll(env *testEnv, partitions int32, log func(partition int32) batchtest.Log) *heapMeter {
	for p := range partitions {
		env.stub(p, log(p)...)
	}
	env.encodeLogs()
	meter := &heapMeter{env: env, link: env.newLink()}
	meter.base = meter.live()
	return meter
}

func (meter *heapMeter) opts(more ...kgo.Opt) []kgo.Opt {
	return append(more, kgo.ConsumeTopics(topic), meter.link.Option())
}

// live lets the client fill its buffer and returns the live bytes. It
// disconnects while measuring, because kfake keeps a write buffer per connection.
func (meter *heapMeter) live() int64 {
	meter.env.sleep(10 * time.Second)
	meter.link.Disconnect()
	defer meter.link.Restore()
	meter.env.sleep(time.Second)
	runtime.GC()
	runtime.GC() // empties the sync.Pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc) - meter.base
}

func TestReturnedResponsesAreNotRetained(t *testing.T) { inBothModes(t, testResponsesAreNotRetained) }

func testResponsesAreNotRetained(t *testing.T, mode kgo.Opt) {
	withSerialEnv(t, 1, 10, func(t *testing.T, env *testEnv) {
		meter := stubAll(env, 10, func(p int32) batchtest.Log { return batchesOf(int64(p)+1, 6, 100_000, batchtest.None) })
		c := env.consumer(meter.opts(mode)...)
		for o := new(orderCheck); o.total < 55*6; env.sleep(time.Second) {
			o.poll(t, c, 20)
		}
		if c.OptValue(rcconsumer.ReuseRecords) == true {
			requireEmptyPoll(t, c, time.Second)
		}
		require.Less(t, meter.live(), int64(mib))
	})
}

func TestBufferBytesBoundsTheLiveHeap(t *testing.T) {
	kafkatest.LocalTier(t, "reads large logs, and cannot run in parallel")
	inBothModes(t, testLiveHeapBound)
}

func testLiveHeapBound(t *testing.T, mode kgo.Opt) {
	const limit = 4 * mib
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
			withSerialEnv(t, test.brokers, test.partitions, func(t *testing.T, env *testEnv) {
				meter := stubAll(env, test.partitions, func(int32) batchtest.Log { return batchesOf(test.batches, test.records, test.size, test.codec) })
				c := env.consumer(meter.opts(mode, rcconsumer.BufferBytes(limit))...)
				var o orderCheck
				for range 35 {
					if p := o.poll(t, c, 10); test.pause {
						c.PauseFetchPartitions(map[string][]int32{topic: {p}})
					}
				}
				live := meter.live()
				t.Logf("%.1f MiB live", float64(live)/mib)
				require.Less(t, live, limit*12/10+test.records*int64(test.size))
				c.ResumeFetchPartitions(c.PauseFetchPartitions(nil))
				o.readTo(t, c, int(int64(test.partitions)*test.batches*test.records))
				require.Equal(t, test.batches, c.Stats()[topic][0].DeliveredBatches)
				require.Zero(t, c.BufferedFetchBytes())
			})
		})
	}
}

func TestFetchLimitsBoundTheLiveHeapAsInKgo(t *testing.T) {
	for name, concurrent := range map[string]int{"one fetch": 1, "unlimited": -1} {
		t.Run(name, func(t *testing.T) {
			withSerialEnv(t, 1, 10, func(t *testing.T, env *testEnv) {
				meter := stubAll(env, 10, func(int32) batchtest.Log { return batchesOf(20, 10, 10_000, batchtest.None) })
				opts := meter.opts(kgo.FetchMaxBytes(mib), kgo.MaxConcurrentFetches(concurrent))
				measure := func(c directClient) int64 {
					new(orderCheck).poll(t, c, 1)
					live := meter.live()
					c.Close()
					meter.base += meter.live()
					return live
				}
				ref, ours := measure(env.kgoClient(opts...)), measure(env.consumer(opts...))
				t.Logf("kgo %.1f MiB, ours %.1f MiB", float64(ref)/mib, float64(ours)/mib)
				if concurrent < 0 {
					ref += mib // the Consumer prefetches one more response
				}
				require.Less(t, ours, ref+mib/2)
			})
		})
	}
}

func batchWithValue(first, n int64, v []byte, c batchtest.Codec) batchtest.Batch {
	return batchtest.Data(first, first+n-1).Codec(c).Each(func(r batchtest.Record) batchtest.Record { r.Value = v; return r })
}

func TestHeapBoundWithUnevenBatchSizes(t *testing.T) {
	kafkatest.LocalTier(t, "moves a lot of data")
	inBothModes(t, func(t *testing.T, mode kgo.Opt) {
		withSerialEnv(t, 4, 4, func(t *testing.T, env *testEnv) {
			const limit = 4 * mib
			meter := stubAll(env, 4, func(int32) batchtest.Log {
				log := batchesOf(14000, 1, 0, batchtest.None)
				log[0] = batchWithValue(0, 1, noise[:10000], batchtest.None)
				return log
			})
			env.locked(func() { env.fetchDelay = 50 * time.Millisecond })
			env.consumer(meter.opts(mode, rcconsumer.BufferBytes(limit))...)
			live := meter.live()
			require.Less(t, live, int64(limit*12/10+10000))
		})
	})
}

func TestHeapBoundWhileResponsesAreReplaced(t *testing.T) {
	kafkatest.LocalTier(t, "moves a lot of data")
	inBothModes(t, func(t *testing.T, mode kgo.Opt) {
		withSerialEnv(t, 3, 3, func(t *testing.T, env *testEnv) {
			const limit = 16 * mib
			meter := stubAll(env, 3, func(int32) (log batchtest.Log) {
				for i := range int64(400) {
					log = append(log, batchWithValue(i, 1, noise[:40000], batchtest.Snappy))
				}
				return log
			})
			c := env.consumer(meter.opts(mode, rcconsumer.BufferBytes(limit), kgo.FetchMaxPartitionBytes(4*mib))...)
			var o orderCheck
			var worst int64
			for o.total < 700 {
				o.poll(t, c, 25)
				worst = max(worst, meter.live())
			}
			require.Less(t, worst, int64(limit*12/10+40000))
		})
	})
}

// Each round, every partition gets one small record, and about two get 200 kB instead.
func TestHeapBoundWithOccasionalLargeBatches(t *testing.T) {
	kafkatest.LocalTier(t, "moves a lot of data")
	inBothModes(t, func(t *testing.T, mode kgo.Opt) {
		const limit, parts, rounds = 4 * mib, 200, 100
		withSerialEnv(t, 1, parts, func(t *testing.T, env *testEnv) {
			rnd, big := rand.New(rand.NewPCG(1, 1)), make([]byte, 200_000)
			meter := stubAll(env, parts, func(int32) (log batchtest.Log) {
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
				env.forgetFetches()
				env.updateOffsets(func() {
					for _, s := range env.stubs {
						s.lso, s.hw = n, n
					}
				})
			}
			show(0)
			c := env.consumer(meter.opts(mode, rcconsumer.BufferBytes(limit))...)
			var o orderCheck
			for i := 1; i <= rounds; i++ {
				show(int64(i))
				env.sleep(time.Second)
				o.readTo(t, c, i*parts)
				require.Equal(t, i*parts, o.total)
			}
			live := meter.live()
			require.Less(t, live, int64(limit*12/10+200_000))
		})
	})
}

func TestHeapBoundWithLegacyMessageSets(t *testing.T) {
	kafkatest.LocalTier(t, "moves a lot of data")
	inBothModes(t, func(t *testing.T, mode kgo.Opt) {
		withSerialEnv(t, 4, 4, func(t *testing.T, env *testEnv) {
			const limit = 4 * mib
			v := make([]byte, 7000)
			meter := stubAll(env, 4, func(int32) (log batchtest.Log) {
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
			c := env.consumer(meter.opts(mode, rcconsumer.BufferBytes(limit))...)
			env.sleep(time.Second)
			new(orderCheck).poll(t, c, 500)
			live := meter.live()
			require.Less(t, live, int64(limit*12/10+50000))
		})
	})
}
