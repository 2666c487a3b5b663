package markertest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The tests of this file cover batches that wait for a marker inside their response. Most measure the process heap, so
// they must not run in parallel.

// Nearly all batches wait. A copy of each would allocate the log once more than a consumer without the wait does.
func TestLargeTransactionsAreNotCopiedOnTheHeap(t *testing.T) {
	const partitions = 4
	log := staggered(1, 100_000, 30, 60)
	allocations := func(opts ...kgo.Opt) (perByte float64) {
		rctest.WithSerialEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
			r := newReplicaRead(t, env, testnet.Shape{})
			r.add(partitions, log, 0)
			_, before := rctest.HeapNow()
			r.finish(r.consumer(opts...))
			_, after := rctest.HeapNow()
			perByte = float64(after-before) / float64(r.logBytes)
		})
		return perByte
	}
	require.Less(t, allocations(), allocations(rcconsumer.TrustAbortedList())+0.4)
}

// Partition 0 has transactions of 6 MB, and a 32nd of each response. If all its waiting batches kept their responses,
// those would take 200 MB.
func TestHeapBoundBesideADistantMarker(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves a lot of data")
	const limit, busy, responseBytes = 16 * rctest.MiB, 31, 32 * 100_000
	waiting, plain := staggered(1, 33_000, 180, 180), new(batchtest.Replica)
	for range 200 {
		plain.Write(batchtest.NoTxn, 1, 33_000)
	}
	plain.Replicate(func() int { return 0 })

	programs := map[string]func(env *rctest.Env, c *rcconsumer.Consumer, polls int32){
		"a fast handler": func(*rctest.Env, *rcconsumer.Consumer, int32) {},
		"a slow handler": func(env *rctest.Env, _ *rcconsumer.Consumer, _ int32) { env.Sleep(8 * time.Millisecond) },
		"pauses in turn": func(env *rctest.Env, c *rcconsumer.Consumer, polls int32) {
			c.ResumeFetchPartitions(c.PauseFetchPartitions(nil))
			c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {polls % (busy + 1)}})
			env.Sleep(5 * time.Millisecond)
		},
	}
	for name, afterPoll := range programs {
		t.Run(name, func(t *testing.T) {
			rctest.WithSerialEnv(t, 1, busy+1, func(t *testing.T, env *rctest.Env) {
				r := newReplicaRead(t, env, testnet.Shape{})
				r.add(1, waiting, 0)
				r.add(busy, plain, 0)
				base, _ := rctest.HeapNow()
				c := r.consumer(rcconsumer.BufferBytes(limit), kgo.FetchMaxPartitionBytes(100_000), kgo.FetchMaxBytes(responseBytes))
				var worst int64
				for polls := int32(0); !r.done(); polls++ {
					require.Less(t, env.Elapsed(), time.Minute)
					r.poll(c, 100*time.Millisecond, 50)
					afterPoll(env, c, polls)
					if polls%4 == 0 {
						env.Sleep(time.Microsecond) // the fetcher finishes its response
						live, _ := rctest.HeapNow()
						worst = max(worst, live-base)
					}
				}
				t.Logf("at most %.1f MiB live", float64(worst)/rctest.MiB)
				require.Less(t, worst, int64(limit*12/10+responseBytes), "kfake keeps a write buffer")
			})
		})
	}
}

// The marker cannot be read. The waiting batch is a 16th of its response, whose other records have been returned.
func TestLastingWaitLeavesNoResponseOnTheHeap(t *testing.T) {
	const partitions, size = 16, 500_000
	for name, mode := range map[string]kgo.Opt{"limited": kgo.WithHooks(), "required": rctest.RequireMarkers} {
		t.Run(name, func(t *testing.T) {
			rctest.WithSerialEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
				meter := rctest.StubAll(env, partitions, func(p int32) batchtest.Log {
					if p == 0 {
						return batchtest.Log{rctest.RecordOf(0, 7).Size(size), rctest.RecordOf(1, 7).Size(2 * size), batchtest.Commit(2, 7)}
					}
					return rctest.BatchesOf(1, 1, size, batchtest.None)
				})
				env.Update(func() { env.FetchDelay = 50 * time.Millisecond })
				c := env.Consumer(meter.Opts(mode)...)
				new(rctest.OrderCheck).ReadTo(t, c, partitions-1)
				meter.Link.Disconnect()
				require.Less(t, meter.Live(), int64(4*size))
			})
		})
	}
}

// The paused partitions' records have waited in responses that they share with the others. No poll frees those, so a turn
// must not wait for that memory.
func TestPausedRecordsThatHaveWaitedHoldUpNoTurn(t *testing.T) {
	kafkatest.Slow(t)
	const partitions, paused = 12, 6
	log := staggered(1, 10_000, 60, 240)
	for range 12 { // the order in a request is random
		rctest.WithSerialEnv(t, 3, partitions, func(t *testing.T, env *rctest.Env) {
			r := newReplicaRead(t, env, testnet.Shape{RoundTrip: 2 * time.Millisecond, Bandwidth: 100_000_000})
			r.add(partitions, log, 0)
			c := r.consumer(rcconsumer.BufferBytes(6<<20), kgo.FetchMaxPartitionBytes(100_000))
			r.poll(c, time.Minute, 1)
			env.Sleep(200 * time.Millisecond)
			for p := range int32(paused) {
				c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {p}})
				delete(r.logs, p)
			}
			r.finish(c)
		})
	}
}
