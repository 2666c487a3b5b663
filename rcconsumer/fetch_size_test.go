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
			withEnv(t, 1, test.partitions, func(t *testing.T, env *testEnv) {
				for p := range test.partitions {
					env.stub(p, batchesOf(1, 10, megabyte/10, batchtest.None)...)
				}
				link := env.newLink()
				link.SetShape(rctest.Shape{Bandwidth: test.rate})
				c := env.consumer(append(test.opts, kgo.ConsumeTopics(topic), link.Option())...)
				began := time.Now()
				read(t, c, 10*int(test.partitions))
				require.Less(t, time.Since(began), test.within)
			})
		})
	}
}

func TestSilentBrokerDoesNotProlongTheFetchTimeout(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stubDefaultLog(env)
		env.update(func() { env.hangFetch[0] = true })
		env.consumer(startAt(10))
		env.sleep(5 * time.Minute)
		require.GreaterOrEqual(t, env.fetchesDuring(time.Minute), 3)
	})
}

const (
	backlogBatchBytes = 250_000 // four batches fit the default partition limit
	backlogLatency    = 100 * time.Millisecond
)

// stubBacklog stubs partition 0 with one record per batch, behind a link with backlogLatency.
func stubBacklog(env *testEnv, batches int64) {
	env.update(func() { env.fetchDelay = backlogLatency })
	env.stub(0, batchesOf(batches, 1, backlogBatchBytes, batchtest.None)...)
}

func TestCatchingUpNeedsFewerRoundTripsThanKgo(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		const batches = 160
		stubBacklog(env, batches)
		took := func(c directClient) time.Duration {
			defer c.Close()
			began := time.Now()
			new(orderCheck).readTo(t, c, batches)
			return time.Since(began)
		}
		require.Less(t, 5*took(env.consumer(startAt(0))), took(env.kgoClient(startAt(0))))
		for _, f := range env.fetchesSince(0) {
			require.Less(t, f.bytes, 16*mib)
		}
	})
}

func TestGrowthStaysWithinLimits(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		opts   []kgo.Opt
		handle func(*testEnv, *rcconsumer.Consumer) // after each poll
		want   int32
	}{
		"defaults":                      {want: 8 * 4 * backlogBatchBytes},
		"kgo's default, set explicitly": {opts: []kgo.Opt{kgo.FetchMaxPartitionBytes(mib)}, want: mib},
		"FetchMaxBytes":                 {opts: []kgo.Opt{kgo.FetchMaxBytes(4 * mib), kgo.BrokerMaxReadBytes(4 * mib), kgo.ProducerBatchMaxBytes(mib)}, want: 2 * mib},
		"BufferBytes":                   {opts: []kgo.Opt{rcconsumer.BufferBytes(8 * mib)}, want: 2 * mib},
		"UpdateFetchMaxBytes":           {handle: func(_ *testEnv, c *rcconsumer.Consumer) { c.UpdateFetchMaxBytes(50*mib, mib) }, want: mib},
		"slow handler":                  {handle: func(env *testEnv, _ *rcconsumer.Consumer) { env.sleep(2 * backlogLatency) }, want: mib},
		"slow worker and a pause": {want: mib, handle: func(env *testEnv, c *rcconsumer.Consumer) {
			c.PauseFetchTopics(topic)
			requireEmptyPoll(env.t, c, 2*backlogLatency)
			c.ResumeFetchTopics(topic)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				const batches = 20
				stubBacklog(env, batches)
				c := env.consumer(append(test.opts, startAt(0))...)
				for o := new(orderCheck); o.total < batches; {
					if o.poll(t, c, 0); test.handle != nil {
						test.handle(env, c)
					}
				}
				require.InEpsilon(t, test.want, slices.Max(env.partitionLimits(0)), 0.001)
				require.EqualValues(t, mib, c.OptValue(kgo.FetchMaxPartitionBytes))

				requireEmptyPoll(t, c, time.Second)
				idle := env.fetchCount()
				requireEmptyPoll(t, c, time.Second)
				require.EqualValues(t, mib, slices.Max(env.partitionLimits(idle)), "without a backlog")
			})
		})
	}
}

func TestGrowthDoesNotStarveOtherPartitions(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		stubBacklog(env, 240)
		quiet := env.stub(1)
		c := env.consumer(kgo.ConsumeTopics(topic))
		var o orderCheck
		o.readTo(t, c, 40)
		env.appendLog(quiet, batchesOf(1, 1, 1_000_000, batchtest.None)...)
		for appended := time.Now(); o.next[1] == 0; o.poll(t, c, 0) {
			require.LessOrEqual(t, time.Since(appended), 2*backlogLatency)
		}
		require.Less(t, o.next[0], int64(240))
	})
}

// Tiered storage returns no records and no error if a read exceeds remote.fetch.max.wait.ms.
func TestGrowthRetreatsFromEmptyResponses(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		const batches = 60
		stubBacklog(env, batches)
		empty := 0
		env.update(func() {
			env.editFetch = func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
				if req.Topics[0].Partitions[0].PartitionMaxBytes > 5*mib {
					resp.Topics[0].Partitions[0].RecordBatches = nil
					empty++
				}
			}
		})
		c := env.consumer(startAt(0))
		for o := new(orderCheck); o.total < batches; o.poll(t, c, 0) {
			require.False(t, position(c).CaughtUp())
		}
		env.locked(func() { require.Equal(t, 1, empty) })
	})
}

func TestHandlerThatSlowsDownAfterGrowth(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		const perRecord = time.Second
		stubBacklog(env, 200)
		quiet := env.stub(1)
		c := env.consumer(kgo.ConsumeTopics(topic))
		var o orderCheck
		slowPoll := func() {
			before := o.total
			o.poll(t, c, 0)
			require.LessOrEqual(t, o.total-before, 5, "as many records as without growth")
			env.sleep(time.Duration(o.total-before) * perRecord)
		}
		o.readTo(t, c, 44)
		slowPoll()
		require.Greater(t, c.BufferedFetchBytes(), int64(20*mib))
		env.appendLog(quiet, batchtest.Data(0, 0))
		for appended := time.Now(); o.next[1] == 0; slowPoll() {
			require.LessOrEqual(t, time.Since(appended), 8*perRecord)
		}
	})
}
