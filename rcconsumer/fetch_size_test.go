package rcconsumer_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestSlowLinkDeliversEveryRecord(t *testing.T) {
	t.Parallel()
	const megabyte = 1_000_000
	for name, test := range map[string]struct {
		partitions int32 // each has one batch of a megabyte
		rate       int
		opts       []kgo.Opt
		within     time.Duration
	}{
		"within kgo's deadline":        {12, megabyte, nil, 13 * time.Second},
		"within a longer FetchMaxWait": {18, megabyte, []kgo.Opt{kgo.FetchMaxWait(30 * time.Second)}, 19 * time.Second},
		"beyond kgo's deadline":        {30, megabyte, nil, 50 * time.Second},
		"one batch beyond it":          {1, megabyte / 20, nil, time.Minute},
		"with ReuseRecords":            {1, megabyte / 20, []kgo.Opt{rcconsumer.ReuseRecords()}, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, test.partitions, func(t *testing.T, env *rctest.Env) {
				for p := range test.partitions {
					env.Stub(p, rctest.BatchesOf(1, 10, megabyte/10, batchtest.None)...)
				}
				link := env.NewLink()
				link.SetShape(rctest.Shape{Bandwidth: test.rate})
				c := env.Consumer(append(test.opts, kgo.ConsumeTopics(rctest.Topic), link.Option())...)
				began := time.Now()
				rctest.Read(t, c, 10*int(test.partitions))
				require.Less(t, time.Since(began), test.within)
			})
		})
	}
}

func TestSilentBrokerDoesNotProlongTheFetchTimeout(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		rctest.StubDefaultLog(env)
		env.Update(func() { env.HangFetch[0] = true })
		env.Consumer(rctest.StartAt(10))
		env.Sleep(5 * time.Minute)
		require.GreaterOrEqual(t, env.FetchesDuring(time.Minute), 3)
	})
}

const (
	backlogBatchBytes = 250_000 // four batches fit the default partition limit
	backlogLatency    = 100 * time.Millisecond
)

// stubBacklog stubs partition 0 with one record per batch, behind a link with backlogLatency.
func stubBacklog(env *rctest.Env, batches int64) {
	env.Update(func() { env.FetchDelay = backlogLatency })
	env.Stub(0, rctest.BatchesOf(batches, 1, backlogBatchBytes, batchtest.None)...)
}

func TestCatchingUpNeedsFewerRoundTripsThanKgo(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		const batches = 160
		stubBacklog(env, batches)
		took := func(c rctest.DirectClient) time.Duration {
			defer c.Close()
			began := time.Now()
			new(rctest.OrderCheck).ReadTo(t, c, batches)
			return time.Since(began)
		}
		require.Less(t, 5*took(env.Consumer(rctest.StartAt(0))), took(env.KgoClient(rctest.StartAt(0))))
		for _, f := range env.FetchesSince(0) {
			require.Less(t, f.Bytes, 16*rctest.MiB)
		}
	})
}

func TestGrowthStaysWithinLimits(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		opts   []kgo.Opt
		handle func(*rctest.Env, *rcconsumer.Consumer) // after each poll
		want   int32
	}{
		"defaults":                      {want: 8 * 4 * backlogBatchBytes},
		"kgo's default, set explicitly": {opts: []kgo.Opt{kgo.FetchMaxPartitionBytes(rctest.MiB)}, want: rctest.MiB},
		"FetchMaxBytes":                 {opts: []kgo.Opt{kgo.FetchMaxBytes(4 * rctest.MiB), kgo.BrokerMaxReadBytes(4 * rctest.MiB), kgo.ProducerBatchMaxBytes(rctest.MiB)}, want: 2 * rctest.MiB},
		"BufferBytes":                   {opts: []kgo.Opt{rcconsumer.BufferBytes(8 * rctest.MiB)}, want: 2 * rctest.MiB},
		"UpdateFetchMaxBytes":           {handle: func(_ *rctest.Env, c *rcconsumer.Consumer) { c.UpdateFetchMaxBytes(50*rctest.MiB, rctest.MiB) }, want: rctest.MiB},
		"slow handler":                  {handle: func(env *rctest.Env, _ *rcconsumer.Consumer) { env.Sleep(2 * backlogLatency) }, want: rctest.MiB},
		"slow worker and a pause": {want: rctest.MiB, handle: func(env *rctest.Env, c *rcconsumer.Consumer) {
			c.PauseFetchTopics(rctest.Topic)
			rctest.RequireEmptyPoll(env.T, c, 2*backlogLatency)
			c.ResumeFetchTopics(rctest.Topic)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				const batches = 20
				stubBacklog(env, batches)
				c := env.Consumer(append(test.opts, rctest.StartAt(0))...)
				for o := new(rctest.OrderCheck); o.Total < batches; {
					o.Poll(t, c, 0)
					if test.handle != nil {
						test.handle(env, c)
					}
				}
				require.InEpsilon(t, test.want, slices.Max(env.PartitionLimits(0)), 0.001)
				require.EqualValues(t, rctest.MiB, c.OptValue(kgo.FetchMaxPartitionBytes))

				rctest.RequireEmptyPoll(t, c, time.Second)
				idle := env.FetchCount()
				rctest.RequireEmptyPoll(t, c, time.Second)
				require.EqualValues(t, rctest.MiB, slices.Max(env.PartitionLimits(idle)), "without a backlog")
			})
		})
	}
}

func TestGrowthDoesNotStarveOtherPartitions(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		stubBacklog(env, 240)
		quiet := env.Stub(1)
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		var o rctest.OrderCheck
		o.ReadTo(t, c, 40)
		env.AppendLog(quiet, rctest.BatchesOf(1, 1, 1_000_000, batchtest.None)...)
		for appended := time.Now(); o.Next[1] == 0; o.Poll(t, c, 0) {
			require.LessOrEqual(t, time.Since(appended), 2*backlogLatency)
		}
		require.Less(t, o.Next[0], int64(240))
	})
}

// Tiered storage returns no records and no error if a read exceeds remote.fetch.max.wait.ms.
func TestGrowthRetreatsFromEmptyResponses(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		const batches = 60
		stubBacklog(env, batches)
		empty := 0
		env.Update(func() {
			env.EditFetch = func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
				if req.Topics[0].Partitions[0].PartitionMaxBytes > 5*rctest.MiB {
					resp.Topics[0].Partitions[0].RecordBatches = nil
					empty++
				}
			}
		})
		c := env.Consumer(rctest.StartAt(0))
		for o := new(rctest.OrderCheck); o.Total < batches; o.Poll(t, c, 0) {
			require.False(t, rctest.Position(c).CaughtUp())
		}
		env.Locked(func() { require.Equal(t, 1, empty) })
	})
}

func TestHandlerThatSlowsDownAfterGrowth(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		const perRecord = time.Second
		stubBacklog(env, 200)
		quiet := env.Stub(1)
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		var o rctest.OrderCheck
		slowPoll := func() {
			before := o.Total
			o.Poll(t, c, 0)
			require.LessOrEqual(t, o.Total-before, 5, "as many records as without growth")
			env.Sleep(time.Duration(o.Total-before) * perRecord)
		}
		o.ReadTo(t, c, 44)
		slowPoll()
		require.Greater(t, c.BufferedFetchBytes(), int64(20*rctest.MiB))
		env.AppendLog(quiet, batchtest.Data(0, 0))
		for appended := time.Now(); o.Next[1] == 0; slowPoll() {
			require.LessOrEqual(t, time.Since(appended), 8*perRecord)
		}
	})
}
