package fetchtest

import (
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func stubBacklog(env *rctest.Env, partitions int32, records int64) {
	for p := range partitions {
		env.Stub(p, rctest.BatchesOf(records, 1, rctest.BacklogRecordBytes, batchtest.None)...)
	}
}

func newKgoBacklog(env *rctest.Env, shape testnet.Shape, opts ...kgo.Opt) *rctest.Backlog {
	b := &rctest.Backlog{T: env.T, Link: env.NewLink()}
	b.Link.SetShape(shape)
	b.DirectClient = env.KgoClient(append(opts, kgo.ConsumeTopics(rctest.Topic), b.Link.Option())...)
	return b
}

func TestReadAheadCatchesUpFasterThanKgo(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	t.Parallel()
	const records = 1440
	for name, test := range map[string]struct {
		shape      testnet.Shape
		partitions int32
		opts       []kgo.Opt
		speedup    float64
		overhead   float64 // bytes fetched per byte used
	}{
		"one partition":  {rctest.TCP(100 * time.Millisecond), 1, nil, 5, 1.1},
		"12 partitions":  {rctest.TCP(100 * time.Millisecond), 12, nil, 5, 1.01},
		"36 partitions":  {rctest.TCP(20 * time.Millisecond), 36, nil, 2.5, 1.01},
		"a slow broker":  {testnet.Shape{RoundTrip: 100 * time.Millisecond}, 1, []kgo.Opt{rcconsumer.ReuseRecords()}, 5, 1.1},
		"a small buffer": {rctest.TCP(20 * time.Millisecond), 1, []kgo.Opt{rcconsumer.BufferBytes(12 * rctest.MiB)}, 2, 1.2},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, test.partitions, func(t *testing.T, env *rctest.Env) {
				stubBacklog(env, test.partitions, int64(records/test.partitions))
				control := newKgoBacklog(env, test.shape)
				kgoTook, _ := control.ReadTo(records / 12)
				kgoRate := float64(control.Total) / kgoTook.Seconds()
				control.Close()

				b, c := rctest.NewBacklog(env, test.shape, test.opts...)
				b.ReadTo(records / 2) // the connections open
				start := b.Total
				took, _ := b.ReadTo(records)
				if kgotest.IsTested() {
					require.Greater(t, float64(records-start)/took.Seconds()/kgoRate, test.speedup)
				}
				require.Less(t, float64(b.Fetched())/(records*rctest.BacklogRecordBytes), test.overhead)
				require.LessOrEqual(t, b.Link.Traffic().MaxOpen, rctest.OrdinaryConnections+rcconsumer.DefaultReadAheadConnections)
				require.LessOrEqual(t, slices.Max(env.PartitionLimits(0)), int32(5*rctest.MiB/2), "a kept record pins its response")

				rctest.RequireEmptyPoll(t, c, time.Second)
				require.Zero(t, c.BufferedFetchBytes())
				require.True(t, rctest.Position(c).CaughtUp())
				rctest.RequireEmptyPoll(t, c, rctest.AheadIdleTime)
				require.LessOrEqual(t, b.ExtraConnections(), 0, "after the backlog")
			})
		})
	}
}

func TestManyPartitionsAreNoSlowerThanWithKgo(t *testing.T) {
	kgotest.SkipUnlessTested(t)
	rctest.SkipLargeBacklog(t)
	t.Parallel()
	for name, test := range map[string]struct {
		partitions, records     int // records of each
		roundTrip, fetchLatency time.Duration
	}{
		"small backlogs":                {100, 2, 20 * time.Millisecond, 0},
		"small backlogs, a slow broker": {100, 2, 0, 500 * time.Millisecond},
		"large backlogs, a slow broker": {12, 50, 0, time.Second},
		"more than can be read ahead":   {30, 30, 0, time.Second},
		"slow and distant":              {12, 50, 20 * time.Millisecond, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, int32(test.partitions), func(t *testing.T, env *rctest.Env) {
				stubBacklog(env, int32(test.partitions), int64(test.records))
				env.UpdateOffsets(func() { env.FetchDelay = test.fetchLatency })
				shape := testnet.Shape{RoundTrip: test.roundTrip}
				kgoTook, _ := newKgoBacklog(env, shape).ReadTo(test.partitions * test.records)
				b, _ := rctest.NewBacklog(env, shape)
				took, _ := b.ReadTo(test.partitions * test.records)
				// A distant broker's first response is small, and a run's last round may not be full
				// or start with those of the ordinary connection.
				var measuring time.Duration
				if test.roundTrip > 0 {
					measuring = 9 * (test.roundTrip + test.fetchLatency) / 4
				}
				require.LessOrEqual(t, took, kgoTook+measuring+50*time.Millisecond)
			})
		})
	}
}

func TestReadAheadWithLargeBatches(t *testing.T) {
	kafkatest.SkipIfShort(t, "reads batches of megabytes")
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		const batches, records = 120, 10
		env.Stub(0, rctest.BatchesOf(batches, records, rctest.BacklogRecordBytes, batchtest.None)...)
		b, _ := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond))
		b.ReadTo(batches / 2 * records) // the connections open
		took, _ := b.ReadTo(batches * records)
		require.Greater(t, batches/2/took.Seconds(), 5*7.0, "MB/s; one connection carries 7")
		require.Less(t, b.Fetched(), int64(1.05*batches*rctest.Megabyte))
	})
}

func TestReadAheadWithRecordSizesThatChange(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	t.Parallel()
	// Batches keep their size, but span 1 or 100 offsets as if compacted.
	const runs, batches = 12, 60
	var log batchtest.Log
	value := func(r batchtest.Record) batchtest.Record {
		r.Value = make([]byte, rctest.BacklogRecordBytes)
		return r
	}
	for i := range runs * batches {
		first, span := log.End(), int64(1+i/batches%2*99)
		log = append(log, batchtest.Data(first, first+span-1).Keep(first).Each(value))
	}

	// On this log, read-ahead occasionally finds no gain and stops, which costs only time.
	var times [3]time.Duration
	for i := range times {
		rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			env.Stub(0, log...)
			b, c := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond))
			began := time.Now()
			require.True(t, slices.IsSorted(rctest.ReadOffsets(t, c, len(log))))
			times[i] = time.Since(began)
			require.Less(t, b.Fetched(), int64(1.5*runs*batches*rctest.BacklogRecordBytes))
		})
	}
	slices.Sort(times[:])
	require.Less(t, times[1], 6*time.Second, "the median of %v; one connection needs 10 s", times)
}

func TestReadAheadFromASlowBrokerWithIrregularBatches(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		const batches, meanBytes = 1000, 100_000
		rng := rand.New(rand.NewPCG(1, 2))
		value := make([]byte, 2*meanBytes)
		var log batchtest.Log
		for range batches {
			first, size := log.End(), rng.IntN(len(value))
			log = append(log, batchtest.Data(first, first+5+rng.Int64N(20)).Keep(first).Each(func(r batchtest.Record) batchtest.Record {
				r.Value = value[:size]
				return r
			}))
		}
		env.Stub(0, log...)
		_, c := rctest.NewBacklog(env, testnet.Shape{RoundTrip: 100 * time.Millisecond})
		began := time.Now()
		require.True(t, slices.IsSorted(rctest.ReadOffsets(t, c, batches)))
		require.Less(t, time.Since(began), 5*time.Second, "one connection needs 10 s")
	})
}

func TestReadAheadStaysOff(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	slowly := func(env *rctest.Env, _ *rcconsumer.Consumer) { env.Sleep(time.Second) }
	for name, test := range map[string]struct {
		opts    []kgo.Opt
		handle  func(*rctest.Env, *rcconsumer.Consumer) // after each poll
		records int
		option  int
	}{
		"by option":                     {opts: []kgo.Opt{rcconsumer.ReadAheadConnections(0)}},
		"kgo's default, set explicitly": {opts: []kgo.Opt{kgo.FetchMaxPartitionBytes(rctest.MiB)}},
		"MaxConcurrentFetches":          {opts: []kgo.Opt{kgo.MaxConcurrentFetches(2)}},
		"UpdateFetchMaxBytes":           {handle: func(_ *rctest.Env, c *rcconsumer.Consumer) { c.UpdateFetchMaxBytes(50*rctest.MiB, rctest.MiB) }},
		"a short backlog":               {records: 60, option: 8},
		"a slow handler":                {handle: slowly, option: 8},
		"a slow worker and a pause": {option: 8, handle: func(env *rctest.Env, c *rcconsumer.Consumer) {
			c.PauseFetchTopics(rctest.Topic)
			rctest.RequireEmptyPoll(env.T, c, time.Second)
			c.ResumeFetchTopics(rctest.Topic)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				if test.records == 0 {
					test.records = 140
				}
				stubBacklog(env, 1, int64(test.records))
				b, c := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond), test.opts...)
				for b.Total < 50 {
					b.Poll(t, c, 0)
					if test.handle != nil {
						test.handle(env, c)
					}
				}
				require.LessOrEqual(t, b.Link.Traffic().MaxOpen, rctest.OrdinaryConnections)
				require.Equal(t, test.option, c.OptValue(rcconsumer.ReadAheadConnections))
			})
		})
	}
}

func TestFastNearbyBrokerGetsNoExtraConnections(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		rctest.NewBulkBroker(env, 1024)
		b, c := rctest.NewBacklog(env, nearby)
		new(drain).start(t, c)
		env.Sleep(150 * time.Millisecond)
		require.Zero(t, b.ExtraConnections())
		b.Link.SetShape(rctest.TCP(nearby.RoundTrip))
		env.Sleep(200 * time.Millisecond)
		require.Positive(t, b.ExtraConnections(), "under a TCP window")
	})
}

func TestReadAheadOptionOverridesLimits(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		const limit = 5 * rctest.BacklogRecordBytes
		stubBacklog(env, 1, 200)
		b, _ := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond),
			rcconsumer.ReadAheadConnections(3), kgo.FetchMaxPartitionBytes(limit), kgo.MaxConcurrentFetches(1))
		b.ReadTo(200)
		require.Equal(t, rctest.OrdinaryConnections+3, b.Link.Traffic().MaxOpen)
		require.EqualValues(t, limit, slices.Max(env.PartitionLimits(0)))

		for _, n := range []int{-1, 33} {
			_, err := rcconsumer.New(rcconsumer.ReadAheadConnections(n))
			require.ErrorContains(t, err, "must be between 0 and 32")
		}
	})
}

// connectHook records the broker IDs of connections, and the calls of OnNewClient.
type connectHook struct {
	mu         sync.Mutex
	brokers    []int32
	newClients int
}

func (h *connectHook) OnNewClient(*kgo.Client) { h.newClients++ }

func (h *connectHook) OnBrokerConnect(broker kgo.BrokerMetadata, _ time.Duration, _ net.Conn, _ error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.brokers = append(h.brokers, broker.NodeID)
}

func TestHooksSeeExtraConnectionsAsTheBroker(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stubBacklog(env, 1, 200)
		var hook connectHook
		b, c := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond), kgo.WithHooks(&hook))
		b.ReadUntilAhead()
		c.Close()
		require.Zero(t, b.Link.Traffic().Open)
		require.Equal(t, 1, hook.newClients)
		require.Len(t, hook.brokers, b.Link.Traffic().Connections)
		require.Equal(t, make([]int32, len(hook.brokers)-1), hook.brokers[1:], "all but the seed")
	})
}
