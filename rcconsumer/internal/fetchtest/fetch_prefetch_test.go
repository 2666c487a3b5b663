package fetchtest

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
	"example.com/readcommitted/rcconsumer/internal/testhook"
)

var nearby = testnet.Shape{RoundTrip: time.Millisecond}

func TestPrefetchBytesLimitsTheBuffer(t *testing.T) {
	rctest.InBothModes(t, func(t *testing.T, mode kgo.Opt) {
		rctest.WithEnv(t, 1, 3, func(t *testing.T, env *rctest.Env) {
			stubBacklog(env, 3, 70)
			b, c := rctest.NewBacklog(env, nearby, mode, rcconsumer.PrefetchBytes(rctest.MiB), kgo.FetchMaxPartitionBytes(10*rctest.Megabyte))
			for b.Total < 40 {
				env.Sleep(100 * time.Millisecond)
				require.Less(t, c.BufferedFetchBytes(), int64(rctest.MiB*5/4))
				b.Poll(t, c, 1)
			}
		})
	})
}

func TestPrefetchBytesAdmitsALargerBatch(t *testing.T) {
	rctest.InBothModes(t, func(t *testing.T, mode kgo.Opt) {
		rctest.WithEnv(t, 1, 3, func(t *testing.T, env *rctest.Env) {
			env.Stub(0, rctest.BatchesOf(40, 1, 20_000, batchtest.None)...)
			env.Stub(1, rctest.BatchesOf(2, 1, rctest.Megabyte, batchtest.None)...)
			env.Stub(2, rctest.BatchesOf(2, 10, 100_000, batchtest.None)...)
			b, _ := rctest.NewBacklog(env, nearby, mode, rcconsumer.PrefetchBytes(1))
			_, longest := b.ReadTo(40 + 2 + 20)
			require.Less(t, longest, 100*time.Millisecond)
		})
	})
}

func TestPausedRecordsDoNotUseUpPrefetchBytes(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.BatchesOf(2, 10, 100_000, batchtest.None)...)
		other := env.Stub(1)
		b, c := rctest.NewBacklog(env, nearby, rcconsumer.PrefetchBytes(1))
		b.Poll(t, c, 1)
		paused := map[string][]int32{rctest.Topic: {0}}
		c.PauseFetchPartitions(paused)
		env.AppendLog(other, rctest.BatchesOf(20, 1, rctest.BacklogRecordBytes, batchtest.None)...)
		took, _ := b.ReadTo(1 + 20)
		require.Less(t, took, 100*time.Millisecond)
		c.ResumeFetchPartitions(paused)
		b.ReadTo(20 + 20)
	})
}

func TestBacklogsSharePrefetchBytesForASlowHandler(t *testing.T) {
	const partitions, responseRecords = 4, 50
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		for p := range int32(partitions) {
			env.Stub(p, rctest.BatchesOf(200, 1, 10_000, batchtest.None)...)
		}
		b, c := rctest.NewBacklog(env, nearby, rcconsumer.PrefetchBytes(2*responseRecords*10_000), kgo.FetchMinBytes(rctest.Megabyte))
		lastTurn := make([]int, partitions)
		for b.Total < 500 {
			lastTurn[b.Poll(t, c, 1)] = b.Total
			env.Sleep(10 * time.Millisecond)
			if b.Total > 4*responseRecords {
				require.Less(t, b.Total-slices.Min(lastTurn), responseRecords)
			}
		}
		for _, f := range env.FetchesSince(0) {
			require.LessOrEqual(t, f.Req.MinBytes, min(f.Req.MaxBytes, f.Req.Topics[0].Partitions[0].PartitionMaxBytes), "a full response must not wait")
		}
	})
}

func TestPrefetchBytesKeepsReadAhead(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	const records = 600
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stubBacklog(env, 1, records)
		b, c := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond), rcconsumer.PrefetchBytes(rctest.MiB))
		b.ReadUntilAhead()
		env.Sleep(2 * time.Second)
		require.Less(t, c.BufferedFetchBytes(), int64(24*rctest.MiB))
		b.ReadTo(records)
	})
}

func TestPrefetchGrowsOnlyForAFastApplicationNearItsBroker(t *testing.T) {
	kafkatest.Slow(t)
	const least, most, records = 400_000, 1_600_000, 900
	for name, test := range map[string]struct {
		link           testnet.Shape
		handler, flush time.Duration // after each record, and after each 120
		live           int32
		opts           []kgo.Opt
		want           int32
	}{
		"fast":                  {link: nearby, want: most / 2},
		"a slow application":    {link: nearby, handler: time.Millisecond, want: least / 2},
		"fast only in bursts":   {link: nearby, flush: time.Second, want: least / 2},
		"a live partition":      {link: nearby, live: 1, want: least / 2},
		"a slow link":           {link: rctest.TCP(5 * time.Millisecond), opts: []kgo.Opt{rcconsumer.ReadAheadConnections(0)}, want: least / 2},
		"a later PrefetchBytes": {link: nearby, opts: []kgo.Opt{rcconsumer.PrefetchBytes(least)}, want: least / 2},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1+test.live, func(t *testing.T, env *rctest.Env) {
				env.Stub(test.live)
				env.Stub(0, rctest.BatchesOf(records, 1, 10_000, batchtest.None)...)
				opts := append([]kgo.Opt{rcconsumer.GrowingPrefetchBytes(least, most)}, test.opts...)
				b, c := rctest.NewBacklog(env, test.link, append(opts, rctest.SeparateProcess())...)
				for b.Total < records {
					b.Poll(t, c, 1)
					env.Sleep(test.handler)
					if b.Total%120 == 0 {
						env.Sleep(test.flush)
					}
				}
				largest := int32(0)
				for _, f := range env.FetchesSince(0) {
					largest = max(largest, f.Req.MaxBytes)
				}
				require.Equal(t, test.want, largest)
				env.Sleep(time.Second)
				require.False(t, testhook.HoldsRanges(c), "an idle consumer has no extra prefetch")
			})
		})
	}
}

func TestGrownPrefetchEnds(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *rctest.Env, *rcconsumer.Consumer){
		"at Close": func(_ *testing.T, _ *rctest.Env, c *rcconsumer.Consumer) { c.Close() },
		"when the application slows down": func(t *testing.T, env *rctest.Env, c *rcconsumer.Consumer) {
			for range 300 {
				require.Len(t, c.PollRecords(t.Context(), 1).Records(), 1)
				env.Sleep(time.Millisecond)
			}
			require.Less(t, c.BufferedFetchBytes(), int64(500_000))
		},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 3, func(t *testing.T, env *rctest.Env) {
				for p := range int32(3) {
					env.Stub(p, rctest.BatchesOf(500, 1, 10_000, batchtest.None)...)
				}
				b, c := rctest.NewBacklog(env, nearby, rcconsumer.GrowingPrefetchBytes(400_000, 1_600_000), rctest.SeparateProcess())
				b.ReadTo(800)
				env.Sleep(time.Second)
				require.True(t, testhook.HoldsRanges(c))
				latest := &env.FetchesSince(env.FetchCount() - 1)[0].Req
				require.Equal(t, latest.MaxBytes/3, latest.Topics[0].Partitions[0].PartitionMaxBytes, "the backlogs share it")
				end(t, env, c)
				require.False(t, testhook.HoldsRanges(c))
			})
		})
	}
}
