package fetchtest

import (
	"bytes"
	"context"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/recycle"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
	"example.com/readcommitted/rcconsumer/internal/testhook"
)

// noise is incompressible data.
var noise = func() []byte {
	b := make([]byte, 64<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b)
	return b
}()

func noiseValue(offset int64) []byte { return noise[offset*401%60_000:][:400] }

// noiseBatch returns records with a noiseValue and a header.
func noiseBatch(first, last int64, codec batchtest.Codec) batchtest.Batch {
	return batchtest.Data(first, last).Codec(codec).Each(func(r batchtest.Record) batchtest.Record {
		r.Value = noiseValue(r.Offset)
		r.Headers = []kmsg.Header{{Key: "trace", Value: r.Key}}
		return r
	})
}

// noiseLog returns batches of ten records.
func noiseLog(records int64, codec batchtest.Codec) (log batchtest.Log) {
	for first := int64(0); first < records; first += 10 {
		log = append(log, noiseBatch(first, first+9, codec))
	}
	return log
}

func isNoiseRecord(r *kgo.Record, offset int64) bool {
	return r.Offset == offset && bytes.Equal(r.Value, noiseValue(offset)) && r.Context == nil &&
		len(r.Headers) == 1 && r.Headers[0].Key == "trace" && bytes.Equal(r.Headers[0].Value, batchtest.Key(offset))
}

func TestCompressedBatchesAreDecodedAheadWithinBudget(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		const limit = 8 * rctest.MiB
		env.Stub(0, rctest.BatchesOf(400, 10, 1000, batchtest.Snappy)...)
		hook := rctest.CountingHook{}
		c := env.Consumer(rctest.StartAt(0), rcconsumer.BufferBytes(limit), kgo.WithHooks(&hook))
		env.Sleep(time.Second)
		decoded := c.BufferedFetchBytes() - c.Stats()[rctest.Topic][0].FetchedBytes
		require.Greater(t, decoded, int64(limit/20))
		require.Less(t, decoded, int64(limit/10))
		require.EqualValues(t, 4000, c.BufferedFetchRecords())
		require.Zero(t, rctest.Position(c).Next)
		hook.Locked(func() { require.Zero(t, hook.Buffered, "hooks run in polls") })
		require.Equal(t, rctest.OffsetRange(0, 3999), rctest.ReadOffsets(t, c, 4000))
	})
}

func TestDecodingAheadStopsAtCorruptBatch(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, append(noiseLog(1000, batchtest.Snappy), noiseBatch(1000, 1009, batchtest.Snappy).Trailing(1), batchtest.Data(1010, 1019))...)
		c := env.Consumer(rctest.StartAt(0))
		env.Sleep(time.Second)
		require.Equal(t, rctest.OffsetRange(0, 999), rctest.ReadOffsets(t, c, 1000))
		var corrupt *rcconsumer.BatchError
		require.ErrorAs(t, rctest.Poll(c, rctest.Timeout).Err(), &corrupt)
		require.EqualValues(t, 1000, corrupt.BaseOffset)
		require.EqualValues(t, 1000, rctest.Position(c).Next)
	})
}

func TestRecordsDecodedAheadOfTruncationErrorCanBeCommitted(t *testing.T) {
	rctest.WithAcks(t, func(t *testing.T, env *rctest.Env, opts []kgo.Opt, ack rctest.AckFunc) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 0, rctest.EpochLog(4, 0, 99))
		setLeaders := env.StubLeaders([2]int32{0, 4})
		env.StubEpochEnds(rctest.EpochEnds{4: rctest.EpochEnd(4, 60)})
		c := env.Consumer(append(opts, rctest.FastMetadata...)...)
		rctest.Read(t, c, 100)
		env.ReplaceLog(stub, 5, rctest.EpochLog(4, 0, 59), batchtest.Log{noiseBatch(60, 119, batchtest.Snappy).LeaderEpoch(5)})
		setLeaders([2]int32{0, 5})
		rctest.Eventually(t, "the replacement records", func() bool { return c.BufferedFetchRecords() == 60 })
		synctest.Wait()
		require.NoError(t, ack(c, rctest.CollectRecords(t, c, 60)[39]))
		require.EqualValues(t, 100, env.Committed(0))
	})
}

// Seeks, evictions and further fetches race with decoding, and must not affect
// the records of the last poll.
func TestRecordsStayIntactUntilNextPoll(t *testing.T) {
	const end = 3000
	seed := testseed.Add(t, 1)
	codecs := []batchtest.Codec{batchtest.None, batchtest.Snappy, batchtest.Zstd}
	rctest.InBothModes(t, func(t *testing.T, mode kgo.Opt) {
		rctest.WithEnv(t, 2, 3, func(t *testing.T, env *rctest.Env) {
			for p, codec := range codecs {
				env.Stub(int32(p), noiseLog(end, codec)...)
			}
			hook := rctest.CountingHook{}
			c := env.Consumer(mode, kgo.ConsumeTopics(rctest.Topic), kgo.FetchMaxPartitionBytes(100_000), rcconsumer.BufferBytes(2*rctest.MiB), kgo.WithHooks(&hook))
			env.Sleep(time.Second)
			random := rand.New(rand.NewPCG(seed, 2))
			var next [3]int64
			for range 400 {
				ctx, cancel := context.WithTimeout(t.Context(), rctest.Timeout)
				fetches := c.PollRecords(ctx, []int{0, 1, 7, 95}[random.IntN(4)])
				cancel()
				require.NoError(t, fetches.Err())
				p, to := random.Int32N(3), random.Int64N(end/2)
				action := random.IntN(4)
				if next[p] > end*2/3 {
					action = 0
				}
				switch action {
				case 0:
					c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {p: {Epoch: -1, Offset: to}}})
				case 1:
					testhook.Evict(c, rctest.Topic, p)
				}
				if random.IntN(2) == 0 {
					env.Sleep(50 * time.Millisecond)
				}
				for r := range fetches.RecordsAll() {
					require.True(t, isNoiseRecord(r, next[r.Partition]), "partition %d, offset %d", r.Partition, next[r.Partition])
					r.Context = t.Context()
					next[r.Partition]++
				}
				if action == 0 {
					next[p] = to
				}
			}
			c.Close()
			require.Equal(t, hook.Buffered, hook.Unbuffered)
			require.Zero(t, c.BufferedFetchBytes())
		})
	})
}

func TestNextPollReleasesReusedRecords(t *testing.T) {
	for _, codec := range []batchtest.Codec{batchtest.None, batchtest.Snappy} {
		t.Run(codec.String(), func(t *testing.T) {
			defer debug.SetGCPercent(debug.SetGCPercent(-1)) // a collection empties the free lists
			rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, noiseBatch(0, 99, codec))
				c := env.Consumer(rctest.StartAt(0), rcconsumer.ReuseRecords())
				rctest.Read(t, c, 100) // sizes the arena
				rctest.RequireEmptyPoll(t, c, time.Second)
				env.AppendLog(stub, noiseBatch(100, 199, codec))
				r := rctest.Read(t, c, 100)[0]
				value := r.Value
				require.True(t, isNoiseRecord(r, 100))
				rctest.RequireEmptyPoll(t, c, time.Second)
				require.Zero(t, *r)
				require.Equal(t, recycle.Poisoning, bytes.Count(value, []byte{recycle.PoisonByte}) == len(value))
			})
		})
	}
}

// The count includes the allocations of kfake and of the requests.
func TestAllocationsPerBatch(t *testing.T) {
	kafkatest.Slow(t)
	if bubble.RaceDetector {
		t.Skip("the race detector empties pools at random")
	}
	const records, batches = 20_000, 2_000
	for _, codec := range []batchtest.Codec{batchtest.None, batchtest.Snappy} {
		log := noiseLog(records, codec)
		rctest.InBothModes(t, func(t *testing.T, mode kgo.Opt) {
			defer debug.SetGCPercent(debug.SetGCPercent(-1)) // kfake's garbage would empty the free lists
			rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, log...)
				c := env.Consumer(mode, rctest.StartAt(0), kgo.FetchMaxPartitionBytes(8*rctest.MiB), rcconsumer.BufferBytes(32*rctest.MiB))
				var before, after runtime.MemStats
				for range 3 {
					rctest.Seek(c, 0)
					env.Sleep(time.Second)
					runtime.ReadMemStats(&before)
					for n := 0; n < records; {
						n += c.PollFetches(t.Context()).NumRecords()
					}
					runtime.ReadMemStats(&after)
				}
				want := 3.0 // records, headers and decompressed bytes
				if c.OptValue(rcconsumer.ReuseRecords) == true {
					want = 0
				}
				got := float64(after.Mallocs-before.Mallocs) / batches
				t.Logf("%s: %.2f allocations per batch", codec, got)
				require.Less(t, got, want+0.5)
			})
		})
	}
}

// Compaction left only records below the fetch offset in the first batch, and
// decoding it exceeds the byte limit of a chunk.
func TestLargeBatchWithNothingToReturnIsPassed(t *testing.T) {
	rctest.InBothModes(t, func(t *testing.T, mode kgo.Opt) {
		rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			env.Stub(0, batchtest.Data(0, 9).With(batchtest.Record{Value: make([]byte, 2*rctest.MiB)}).Codec(batchtest.Zstd), batchtest.Data(10, 10))
			opts := []kgo.Opt{mode, rctest.StartAt(5), rcconsumer.BufferBytes(rctest.MiB)}
			require.Equal(t, []int64{10}, rctest.ReadOffsets(t, env.Consumer(opts...), 1))
			for r, err := range env.Consumer(opts...).Records(t.Context()) {
				require.NoError(t, err)
				require.EqualValues(t, 10, r.Offset)
				break
			}
		})
	})
}
