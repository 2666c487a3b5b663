package rcconsumer_test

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

const (
	megabyte = 1_000_000
	// backlogRecordBytes is the size of a record, and of its batch, in a backlog.
	backlogRecordBytes = 100_000
	// ordinaryConnections is what a direct consumer opens to one broker: to the seed, for Fetch,
	// and for other requests.
	ordinaryConnections = 3
)

// tcp is a link with the window of a default broker.
func tcp(roundTrip time.Duration) testnet.Shape {
	return testnet.Shape{RoundTrip: roundTrip, Window: 140_000}
}

// backlog is a client that reads stubbed partitions through its own link.
type backlog struct {
	rctest.DirectClient
	rctest.OrderCheck
	t    *testing.T
	link *testnet.Link
}

func skipLargeBacklog(t *testing.T) {
	t.Helper()
	kafkatest.SkipIfShort(t, "moves hundreds of megabytes")
}

func stubBacklog(env *rctest.Env, partitions int32, records int64) {
	for p := range partitions {
		env.Stub(p, rctest.BatchesOf(records, 1, backlogRecordBytes, batchtest.None)...)
	}
}

func newBacklog(env *rctest.Env, shape testnet.Shape, opts ...kgo.Opt) (*backlog, *rcconsumer.Consumer) {
	b := &backlog{t: env.T, link: env.NewLink()}
	b.link.SetShape(shape)
	c := env.Consumer(append([]kgo.Opt{rctest.SeparateProcess(), kgo.ConsumeTopics(rctest.Topic), b.link.Option()}, opts...)...)
	b.DirectClient = c
	return b, c
}

func newKgoBacklog(env *rctest.Env, shape testnet.Shape, opts ...kgo.Opt) *backlog {
	b := &backlog{t: env.T, link: env.NewLink()}
	b.link.SetShape(shape)
	b.DirectClient = env.KgoClient(append(opts, kgo.ConsumeTopics(rctest.Topic), b.link.Option())...)
	return b
}

// readTo returns how long it took, and the longest wait for a poll.
func (b *backlog) readTo(total int) (took, longest time.Duration) {
	b.t.Helper()
	began := time.Now()
	for b.Total < total {
		polled := time.Now()
		b.Poll(b.t, b.DirectClient, 0)
		longest = max(longest, time.Since(polled))
	}
	return time.Since(began), longest
}

func (b *backlog) extraConnections() int { return b.link.Traffic().Open - ordinaryConnections }

func (b *backlog) fetched() int64 { return b.link.Traffic().ResponseBytes }

// readUntilAhead reads until ranges of full size are in flight.
func (b *backlog) readUntilAhead() {
	b.t.Helper()
	b.readTo(b.Total + 100)
	require.Positive(b.t, b.extraConnections())
}

func TestReadAheadCatchesUpFasterThanKgo(t *testing.T) {
	skipLargeBacklog(t)
	t.Parallel()
	const records = 1440
	for name, test := range map[string]struct {
		shape      testnet.Shape
		partitions int32
		opts       []kgo.Opt
		speedup    float64
		overhead   float64 // bytes fetched per byte used
	}{
		"one partition":  {tcp(100 * time.Millisecond), 1, nil, 5, 1.1},
		"12 partitions":  {tcp(100 * time.Millisecond), 12, nil, 5, 1.01},
		"36 partitions":  {tcp(20 * time.Millisecond), 36, nil, 2.5, 1.01},
		"a slow broker":  {testnet.Shape{RoundTrip: 100 * time.Millisecond}, 1, []kgo.Opt{rcconsumer.ReuseRecords()}, 5, 1.1},
		"a small buffer": {tcp(20 * time.Millisecond), 1, []kgo.Opt{rcconsumer.BufferBytes(12 * rctest.MiB)}, 2, 1.2},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, test.partitions, func(t *testing.T, env *rctest.Env) {
				stubBacklog(env, test.partitions, int64(records/test.partitions))
				control := newKgoBacklog(env, test.shape)
				kgoTook, _ := control.readTo(records / 12)
				kgoRate := float64(control.Total) / kgoTook.Seconds()
				control.Close()

				b, c := newBacklog(env, test.shape, test.opts...)
				b.readTo(records / 2) // the connections open
				start := b.Total
				took, _ := b.readTo(records)
				if kgotest.IsTested() {
					require.Greater(t, float64(records-start)/took.Seconds()/kgoRate, test.speedup)
				}
				require.Less(t, float64(b.fetched())/(records*backlogRecordBytes), test.overhead)
				require.LessOrEqual(t, b.link.Traffic().MaxOpen, ordinaryConnections+rcconsumer.DefaultReadAheadConnections)
				require.LessOrEqual(t, slices.Max(env.PartitionLimits(0)), int32(5*rctest.MiB/2), "a kept record pins its response")

				rctest.RequireEmptyPoll(t, c, time.Second)
				require.Zero(t, c.BufferedFetchBytes())
				require.True(t, rctest.Position(c).CaughtUp())
				rctest.RequireEmptyPoll(t, c, rctest.AheadIdleTime)
				require.LessOrEqual(t, b.extraConnections(), 0, "after the backlog")
			})
		})
	}
}

func TestManyPartitionsAreNoSlowerThanWithKgo(t *testing.T) {
	kgotest.SkipUnlessTested(t)
	skipLargeBacklog(t)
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
				kgoTook, _ := newKgoBacklog(env, shape).readTo(test.partitions * test.records)
				b, _ := newBacklog(env, shape)
				took, _ := b.readTo(test.partitions * test.records)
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
		env.Stub(0, rctest.BatchesOf(batches, records, backlogRecordBytes, batchtest.None)...)
		b, _ := newBacklog(env, tcp(20*time.Millisecond))
		b.readTo(batches / 2 * records) // the connections open
		took, _ := b.readTo(batches * records)
		require.Greater(t, batches/2/took.Seconds(), 5*7.0, "MB/s; one connection carries 7")
		require.Less(t, b.fetched(), int64(1.05*batches*megabyte))
	})
}

func TestReadAheadWithRecordSizesThatChange(t *testing.T) {
	skipLargeBacklog(t)
	t.Parallel()
	// Batches keep their size, but span 1 or 100 offsets as if compacted.
	const runs, batches = 12, 60
	var log batchtest.Log
	value := func(r batchtest.Record) batchtest.Record {
		r.Value = make([]byte, backlogRecordBytes)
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
			b, c := newBacklog(env, tcp(20*time.Millisecond))
			began := time.Now()
			require.True(t, slices.IsSorted(rctest.ReadOffsets(t, c, len(log))))
			times[i] = time.Since(began)
			require.Less(t, b.fetched(), int64(1.5*runs*batches*backlogRecordBytes))
		})
	}
	slices.Sort(times[:])
	require.Less(t, times[1], 6*time.Second, "the median of %v; one connection needs 10 s", times)
}

func TestReadAheadFromASlowBrokerWithIrregularBatches(t *testing.T) {
	skipLargeBacklog(t)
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
		_, c := newBacklog(env, testnet.Shape{RoundTrip: 100 * time.Millisecond})
		began := time.Now()
		require.True(t, slices.IsSorted(rctest.ReadOffsets(t, c, batches)))
		require.Less(t, time.Since(began), 5*time.Second, "one connection needs 10 s")
	})
}

func TestReadAheadStaysOff(t *testing.T) {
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
				b, c := newBacklog(env, tcp(20*time.Millisecond), test.opts...)
				for b.Total < 50 {
					b.Poll(t, c, 0)
					if test.handle != nil {
						test.handle(env, c)
					}
				}
				require.LessOrEqual(t, b.link.Traffic().MaxOpen, ordinaryConnections)
				require.Equal(t, test.option, c.OptValue(rcconsumer.ReadAheadConnections))
			})
		})
	}
}

func TestFastNearbyBrokerGetsNoExtraConnections(t *testing.T) {
	skipLargeBacklog(t)
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		rctest.NewBulkBroker(env, 1024)
		b, c := newBacklog(env, nearby)
		new(drain).start(t, c)
		env.Sleep(150 * time.Millisecond)
		require.Zero(t, b.extraConnections())
		b.link.SetShape(tcp(nearby.RoundTrip))
		env.Sleep(200 * time.Millisecond)
		require.Positive(t, b.extraConnections(), "under a TCP window")
	})
}

func TestReadAheadOptionOverridesLimits(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		const limit = 5 * backlogRecordBytes
		stubBacklog(env, 1, 200)
		b, _ := newBacklog(env, tcp(20*time.Millisecond),
			rcconsumer.ReadAheadConnections(3), kgo.FetchMaxPartitionBytes(limit), kgo.MaxConcurrentFetches(1))
		b.readTo(200)
		require.Equal(t, ordinaryConnections+3, b.link.Traffic().MaxOpen)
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
		b, c := newBacklog(env, tcp(20*time.Millisecond), kgo.WithHooks(&hook))
		b.readUntilAhead()
		c.Close()
		require.Zero(t, b.link.Traffic().Open)
		require.Equal(t, 1, hook.newClients)
		require.Len(t, hook.brokers, b.link.Traffic().Connections)
		require.Equal(t, make([]int32, len(hook.brokers)-1), hook.brokers[1:], "all but the seed")
	})
}
