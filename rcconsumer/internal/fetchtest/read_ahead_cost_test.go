package fetchtest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestReadAheadOnAFullLink(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	t.Parallel()
	for name, shape := range map[string]testnet.Shape{
		"10 MB/s":  {RoundTrip: 2 * time.Millisecond, Window: 140_000, Bandwidth: 10 * rctest.Megabyte},
		"1 MB/s":   {RoundTrip: 20 * time.Millisecond, Window: 140_000, Bandwidth: rctest.Megabyte},
		"250 kB/s": {RoundTrip: 20 * time.Millisecond, Window: 140_000, Bandwidth: rctest.Megabyte / 4},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				const records = 200
				stubBacklog(env, 1, 2*records)
				kgoTook, kgoLongest := newKgoBacklog(env, shape).ReadTo(records / 10)
				b, _ := rctest.NewBacklog(env, shape)
				took, longest := b.ReadTo(records)
				if kgotest.IsTested() {
					require.Less(t, took.Seconds(), 1.1*10*kgoTook.Seconds())
					require.Less(t, longest, kgoLongest+3*time.Second)
				}
				require.LessOrEqual(t, b.Link.Traffic().Connections, rctest.OrdinaryConnections+2*rcconsumer.DefaultReadAheadConnections)
				for b.ExtraConnections() > 0 { // they gain nothing
					require.Less(t, b.Total, records+100)
					b.ReadTo(b.Total + 1)
				}
			})
		})
	}
}

func TestRetriesDoNotDownloadTheReadAheadAgain(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	t.Parallel()
	seek := func(c *rcconsumer.Consumer, _ *rctest.Env, offset int64) { rctest.Seek(c, offset) }
	for name, test := range map[string]struct {
		retry   func(*rcconsumer.Consumer, *rctest.Env, int64)
		between int // new records between two retries
	}{
		"the same record":     {seek, 0},
		"a record every 3 MB": {seek, 30},
		"after a pause": {retry: func(c *rcconsumer.Consumer, env *rctest.Env, offset int64) {
			c.PauseFetchTopics(rctest.Topic)
			rctest.Seek(c, offset)
			rctest.RequireEmptyPoll(env.T, c, time.Second)
			c.ResumeFetchTopics(rctest.Topic)
		}},
		"in a new assignment": {retry: func(c *rcconsumer.Consumer, _ *rctest.Env, offset int64) {
			rctest.Remove(c)
			c.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(offset)))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				const retries = 20
				stubBacklog(env, 1, int64(400+retries*test.between))
				b, c := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond), kgo.ConsumeTopics(), rctest.StartAt(0))
				b.ReadUntilAhead()
				before := b.Fetched()
				failed := b.Total - 1
				for range retries {
					test.retry(c, env, int64(failed))
					b.Total = failed
					b.Next[0] = int64(failed)
					failed += test.between
					b.ReadTo(failed + 1)
				}
				require.Less(t, b.Fetched()-before-int64(retries*test.between*rctest.BacklogRecordBytes), int64(retries*3*rctest.MiB))
			})
		})
	}
}

func TestReadAheadStartsOverAfterASeek(t *testing.T) {
	kafkatest.Slow(t)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stubBacklog(env, 1, 400)
		b, c := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond))
		b.ReadUntilAhead()
		rctest.Seek(c, 0)
		b.OrderCheck = rctest.OrderCheck{}
		took, _ := b.ReadTo(400)
		require.Greater(t, 40/took.Seconds(), 3*7.0, "MB/s; one connection carries 7")
	})
}

func TestConsumersShareTheReadAheadOfTheProcess(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		const count, queued = 8, 5 * rctest.MiB // two ranges wait for polls
		stubBacklog(env, 1, 600)
		process := rctest.SeparateProcessWithFastLogins()
		var consumers []*rcconsumer.Consumer
		for range count {
			_, c := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond), process)
			consumers = append(consumers, c)
		}
		var peak int64
		for range 40 {
			for _, c := range consumers {
				c.PollFetches(nil) //nolint:staticcheck // a nil context does not wait
			}
			env.Sleep(50 * time.Millisecond)
			peak = max(peak, bufferedBytes(consumers))
		}
		env.Sleep(time.Second) // the windows fill
		peak = max(peak, bufferedBytes(consumers))
		require.Greater(t, peak, int64(40*rctest.MiB))
		require.Less(t, peak, int64(64*rctest.MiB+count*queued))
	})
}

func bufferedBytes(consumers []*rcconsumer.Consumer) (n int64) {
	for _, c := range consumers {
		n += c.BufferedFetchBytes()
	}
	return n
}

func TestConsumerThatStopsPollingGivesItsShareBack(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		const count, ordinary = 5, 2 * rctest.MiB
		stubBacklog(env, 1, 600)
		process := rctest.SeparateProcess()
		var all []*rctest.Backlog
		var consumers []*rcconsumer.Consumer
		for i := range count {
			b, c := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond), process)
			b.ReadUntilAhead()
			require.Less(t, bufferedBytes(consumers), int64(i*ordinary+1), "at once, if another needs it")
			all = append(all, b)
			consumers = append(consumers, c)
		}
		env.Sleep(4 * time.Second)
		require.Greater(t, bufferedBytes(consumers), int64(count*ordinary+8*rctest.MiB))
		env.Sleep(2 * time.Second)
		require.Less(t, bufferedBytes(consumers), int64(count*ordinary))
		env.Sleep(rctest.AheadIdleTime)
		for _, b := range all {
			require.LessOrEqual(t, b.ExtraConnections(), 0)
		}
		all[0].ReadTo(200)
	})
}

func TestConsumerThatStopsPollingHasDownloadedOneRound(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	t.Parallel()
	for name, shape := range map[string]testnet.Shape{
		"a delay per request": {RoundTrip: 20 * time.Millisecond},
		"a longer one":        {RoundTrip: 100 * time.Millisecond},
		"a TCP window":        rctest.TCP(20 * time.Millisecond),
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				broker := rctest.NewBulkBroker(env, 10_000)
				process := rctest.SeparateProcess()
				for _, records := range []int{2900, 2900, 15_000} {
					b, _ := rctest.NewBacklog(env, shape, process)
					b.ReadTo(records)
					env.Sleep(10 * time.Second)
					require.LessOrEqual(t, b.Fetched()-int64(b.Total*len(broker.Batch)/rctest.BulkBatchRecords), int64(18*rctest.MiB))
				}
			})
		})
	}
}
