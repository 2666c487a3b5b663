package rcconsumer_test

import (
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/internal/kafkatest"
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
func tcp(roundTrip time.Duration) rctest.Shape {
	return rctest.Shape{RoundTrip: roundTrip, Window: 140_000}
}

// backlog is a client that reads stubbed partitions through its own link.
type backlog struct {
	rctest.DirectClient
	rctest.OrderCheck
	t    *testing.T
	link *rctest.Link
}

func skipLargeBacklog(t *testing.T) {
	t.Helper()
	kafkatest.LocalTier(t, "moves hundreds of megabytes")
}

func stubBacklog(env *rctest.Env, partitions int32, records int64) {
	for p := range partitions {
		env.Stub(p, rctest.BatchesOf(records, 1, backlogRecordBytes, batchtest.None)...)
	}
}

func newBacklog(env *rctest.Env, shape rctest.Shape, opts ...kgo.Opt) (*backlog, *rcconsumer.Consumer) {
	b := &backlog{t: env.T, link: env.NewLink()}
	b.link.SetShape(shape)
	c := env.Consumer(append([]kgo.Opt{rcconsumer.SeparateProcess(), kgo.ConsumeTopics(rctest.Topic), b.link.Option()}, opts...)...)
	b.DirectClient = c
	return b, c
}

func newKgoBacklog(env *rctest.Env, shape rctest.Shape, opts ...kgo.Opt) *backlog {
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
	const records = 720
	for name, test := range map[string]struct {
		shape      rctest.Shape
		partitions int32
		opts       []kgo.Opt
		speedup    float64
		overhead   float64 // bytes fetched per byte used
	}{
		"one partition":  {tcp(100 * time.Millisecond), 1, nil, 5, 1.1},
		"12 partitions":  {tcp(100 * time.Millisecond), 12, nil, 5, 1.01},
		"a slow broker":  {rctest.Shape{RoundTrip: 100 * time.Millisecond}, 1, []kgo.Opt{rcconsumer.ReuseRecords()}, 5, 1.1},
		"a small buffer": {tcp(20 * time.Millisecond), 1, []kgo.Opt{rcconsumer.BufferBytes(12 * rctest.MiB)}, 2, 1.2},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, test.partitions, func(t *testing.T, env *rctest.Env) {
				stubBacklog(env, test.partitions, int64(records/test.partitions))
				control := newKgoBacklog(env, test.shape)
				kgoTook, _ := control.readTo(records / 6)
				kgoRate := float64(control.Total) / kgoTook.Seconds()
				control.Close()

				b, c := newBacklog(env, test.shape, test.opts...)
				took, _ := b.readTo(records)
				require.Greater(t, records/took.Seconds()/kgoRate, test.speedup)
				require.Less(t, float64(b.fetched())/(records*backlogRecordBytes), test.overhead)
				require.LessOrEqual(t, b.link.Traffic().MaxOpen, ordinaryConnections+rcconsumer.DefaultReadAheadConnections)
				require.LessOrEqual(t, slices.Max(env.PartitionLimits(0)), int32(5*rctest.MiB/2), "a kept record pins its response")

				rctest.RequireEmptyPoll(t, c, time.Second)
				require.LessOrEqual(t, b.extraConnections(), 0, "after the backlog")
				require.Zero(t, c.BufferedFetchBytes())
				require.True(t, rctest.Position(c).CaughtUp())
			})
		})
	}
}

func TestReadAheadWithLargeBatches(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		const batches, records = 60, 10
		env.Stub(0, rctest.BatchesOf(batches, records, backlogRecordBytes, batchtest.None)...)
		b, _ := newBacklog(env, tcp(20*time.Millisecond))
		took, _ := b.readTo(batches * records)
		require.Greater(t, batches/took.Seconds(), 5*7.0, "MB/s; one connection carries 7")
		require.Less(t, b.fetched(), int64(1.05*batches*megabyte))
	})
}

func TestReadAheadWithRecordSizesThatChange(t *testing.T) {
	skipLargeBacklog(t)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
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
		env.Stub(0, log...)
		b, c := newBacklog(env, tcp(20*time.Millisecond))
		began := time.Now()
		require.True(t, slices.IsSorted(rctest.ReadOffsets(t, c, len(log))))
		require.Less(t, time.Since(began), 10*time.Second/2, "one connection needs 10 s")
		require.Less(t, b.fetched(), int64(1.5*runs*batches*backlogRecordBytes))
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

func TestReadAheadOnAFullLink(t *testing.T) {
	skipLargeBacklog(t)
	t.Parallel()
	for name, shape := range map[string]rctest.Shape{
		"10 MB/s":  {RoundTrip: 2 * time.Millisecond, Window: 140_000, Bandwidth: 10 * megabyte},
		"1 MB/s":   {RoundTrip: 20 * time.Millisecond, Window: 140_000, Bandwidth: megabyte},
		"250 kB/s": {RoundTrip: 20 * time.Millisecond, Window: 140_000, Bandwidth: megabyte / 4},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				const records = 200
				stubBacklog(env, 1, 2*records)
				kgoTook, kgoLongest := newKgoBacklog(env, shape).readTo(records / 10)
				b, _ := newBacklog(env, shape)
				took, longest := b.readTo(records)
				require.Less(t, took.Seconds(), 1.1*10*kgoTook.Seconds())
				require.Less(t, longest, kgoLongest+3*time.Second)
				require.LessOrEqual(t, b.link.Traffic().Connections, ordinaryConnections+2*rcconsumer.DefaultReadAheadConnections)
				for b.extraConnections() > 0 { // they gain nothing
					require.Less(t, b.Total, records+100)
					b.readTo(b.Total + 1)
				}
			})
		})
	}
}

func TestLinkSlowsDownDuringReadAhead(t *testing.T) {
	skipLargeBacklog(t)
	t.Parallel()
	for name, test := range map[string]struct {
		roundTrip  time.Duration
		partitions int32
		bandwidth  int
	}{
		"to 1 MB/s":             {20 * time.Millisecond, 1, megabyte},
		"to 250 kB/s":           {20 * time.Millisecond, 1, megabyte / 4},
		"far away":              {100 * time.Millisecond, 1, megabyte},
		"with several backlogs": {20 * time.Millisecond, 4, megabyte / 4},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, test.partitions, func(t *testing.T, env *rctest.Env) {
				stubBacklog(env, test.partitions, int64(600/test.partitions))
				shape := tcp(test.roundTrip)
				b, c := newBacklog(env, shape, kgo.RequestTimeoutOverhead(time.Minute))
				b.readUntilAhead()
				shape.Bandwidth = test.bandwidth
				b.link.SetShape(shape)
				stop := watchHealth(c)
				_, longest := b.readTo(b.Total + 200)
				kgoLongest := time.Duration(test.partitions) * rctest.MiB * time.Second / time.Duration(test.bandwidth)
				require.Less(t, longest, kgoLongest+3*time.Second)
				require.Subset(t, []rcconsumer.Cause{rcconsumer.CauseLate}, stop())
			})
		})
	}
}

// watchHealth collects the causes that Health reports until stop is called.
func watchHealth(c *rcconsumer.Consumer) (stop func() []rcconsumer.Cause) {
	stopped, causes := make(chan struct{}), make(chan []rcconsumer.Cause, 1)
	go func() {
		var all []rcconsumer.Cause
		for {
			select {
			case <-time.After(250 * time.Millisecond):
				all = append(all, rctest.Causes(c.Health())...)
			case <-c.Context().Done():
				return
			case <-stopped:
				slices.Sort(all)
				causes <- slices.Compact(all)
				return
			}
		}
	}()
	return func() []rcconsumer.Cause {
		close(stopped)
		return <-causes
	}
}

func TestSlowResponseIsNotAnUnreachableBroker(t *testing.T) {
	rctest.WithEnv(t, 1, 8, func(t *testing.T, env *rctest.Env) {
		stubBacklog(env, 8, 10)
		b, c := newBacklog(env, rctest.Shape{Bandwidth: megabyte / 4}, rcconsumer.ReadAheadConnections(0))
		rctest.Eventually(t, "the start", func() bool { return env.FetchCount() > 0 })
		stop := watchHealth(c)
		b.readTo(20)
		require.Equal(t, []rcconsumer.Cause{rcconsumer.CauseLate}, stop())
	})
}

func TestRetriesDoNotDownloadTheReadAheadAgain(t *testing.T) {
	skipLargeBacklog(t)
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
				b, c := newBacklog(env, tcp(20*time.Millisecond), kgo.ConsumeTopics(), rctest.StartAt(0))
				b.readUntilAhead()
				before := b.fetched()
				failed := b.Total - 1
				for range retries {
					test.retry(c, env, int64(failed))
					b.Total = failed
					b.Next[0] = int64(failed)
					failed += test.between
					b.readTo(failed + 1)
				}
				require.Less(t, b.fetched()-before-int64(retries*test.between*backlogRecordBytes), int64(retries*3*rctest.MiB))
			})
		})
	}
}

func TestReadAheadStartsOverAfterASeek(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stubBacklog(env, 1, 400)
		b, c := newBacklog(env, tcp(20*time.Millisecond))
		b.readUntilAhead()
		rctest.Seek(c, 0)
		b.OrderCheck = rctest.OrderCheck{}
		took, _ := b.readTo(400)
		require.Greater(t, 40/took.Seconds(), 3*7.0, "MB/s; one connection carries 7")
	})
}

func TestConsumersShareTheReadAheadOfTheProcess(t *testing.T) {
	skipLargeBacklog(t)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		const count, queued = 6, 5 * rctest.MiB // two ranges wait for polls
		stubBacklog(env, 1, 600)
		process := rcconsumer.SeparateProcess()
		var consumers []*rcconsumer.Consumer
		for range count {
			_, c := newBacklog(env, tcp(20*time.Millisecond), process)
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
	skipLargeBacklog(t)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		const count, ordinary = 5, 2 * rctest.MiB
		stubBacklog(env, 1, 600)
		process := rcconsumer.SeparateProcess()
		var all []*backlog
		var consumers []*rcconsumer.Consumer
		for i := range count {
			b, c := newBacklog(env, tcp(20*time.Millisecond), process)
			b.readUntilAhead()
			require.Less(t, bufferedBytes(consumers), int64(i*ordinary+1), "at once, if another needs it")
			all = append(all, b)
			consumers = append(consumers, c)
		}
		env.Sleep(4 * time.Second)
		require.Greater(t, bufferedBytes(consumers), int64(24*rctest.MiB))
		env.Sleep(2 * time.Second)
		require.Less(t, bufferedBytes(consumers), int64(count*ordinary))
		for _, b := range all {
			require.LessOrEqual(t, b.extraConnections(), 0)
		}
		all[0].readTo(200)
	})
}

func TestRefusedConnectionsCostOnlySpeed(t *testing.T) {
	skipLargeBacklog(t)
	t.Parallel()
	for name, refuse := range map[string]func(context.Context) error{
		"refused": func(context.Context) error { return net.ErrClosed },
		"ignored": func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				const records, allowed = 300, ordinaryConnections + 1
				stubBacklog(env, 1, records)
				var (
					dials atomic.Int32
					log   rctest.WarningLog
					errs  rctest.ErrorHook
				)
				link := env.NewLink()
				link.SetShape(tcp(100 * time.Millisecond))
				dial := func(ctx context.Context, network, address string) (net.Conn, error) {
					if dials.Add(1) > allowed {
						return nil, refuse(ctx)
					}
					return link.Dial(ctx, network, address)
				}
				c := env.Consumer(rcconsumer.SeparateProcess(), rctest.StartAt(0), kgo.Dialer(dial), kgo.WithLogger(&log), rcconsumer.WithHooks(&errs))
				b := &backlog{DirectClient: c, t: t}
				b.readTo(1)
				stop := watchHealth(c)
				_, longest := b.readTo(records)
				require.Less(t, longest, time.Second, "an ordinary response takes 0.8 s")
				require.Empty(t, stop())
				require.Empty(t, log.Lines())
				require.Zero(t, errs.Count())
				require.Greater(t, dials.Load(), int32(allowed))
				require.LessOrEqual(t, dials.Load(), int32(ordinaryConnections+8+4), "a second attempt has half the connections")
			})
		})
	}
}

func TestUnusableRangeIsFetchedAgainInTheOrdinaryWay(t *testing.T) {
	t.Parallel()
	type partition = kmsg.FetchResponseTopicPartition
	for name, edit := range map[string]func(*kmsg.FetchResponse, *partition){
		"a partition error": func(_ *kmsg.FetchResponse, p *partition) { *p = *rctest.ErrorPartition(kerr.OffsetOutOfRange) },
		"a request error":   func(r *kmsg.FetchResponse, _ *partition) { r.ErrorCode = kerr.UnknownServerError.Code },
		"no records":        func(_ *kmsg.FetchResponse, p *partition) { p.RecordBatches = nil }, // as from slow tiered storage
		"no partition":      func(r *kmsg.FetchResponse, _ *partition) { r.Topics = nil },
		"a throttle":        func(r *kmsg.FetchResponse, _ *partition) { r.ThrottleMillis = 100 },
		"a redirect":        func(_ *kmsg.FetchResponse, p *partition) { p.PreferredReadReplica = 7 },
		"a corrupt batch":   func(_ *kmsg.FetchResponse, p *partition) { p.RecordBatches[len(p.RecordBatches)/2]++ },
		"a cut batch":       func(_ *kmsg.FetchResponse, p *partition) { p.RecordBatches = p.RecordBatches[:100] },
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				const records = 160
				stubBacklog(env, 1, records)
				ranges := 0
				env.Update(func() {
					env.EditFetch = func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
						if len(req.Topics) == 0 || req.Topics[0].Partitions[0].PartitionMaxBytes == rctest.MiB {
							return
						}
						ranges++
						if ranges == 3 {
							edit(resp, &resp.Topics[0].Partitions[0])
						}
					}
				})
				var errs rctest.ErrorHook
				b, c := newBacklog(env, tcp(20*time.Millisecond), rcconsumer.WithHooks(&errs))
				_, longest := b.readTo(records)
				require.Less(t, longest, time.Second)
				require.Zero(t, errs.Count())
				require.Empty(t, c.Health().Reasons)
				env.Locked(func() { require.InDelta(t, 8, ranges, 8, "it does not try again at once") })
			})
		})
	}
}

func TestLiveRecordBesideABacklog(t *testing.T) {
	skipLargeBacklog(t)
	t.Parallel()
	for name, test := range map[string]struct {
		shape     rctest.Shape
		perRecord time.Duration // of the handler, once read-ahead could be active
		opts      []kgo.Opt
		within    time.Duration
	}{
		"a distant broker":     {shape: tcp(20 * time.Millisecond), within: 320 * time.Millisecond},
		"a full link":          {shape: rctest.Shape{RoundTrip: 2 * time.Millisecond, Bandwidth: 10 * megabyte}, within: 220 * time.Millisecond},
		"a handler that slows": {shape: tcp(20 * time.Millisecond), perRecord: 50 * time.Millisecond, within: 150 * time.Millisecond},
		"without read-ahead":   {rctest.Shape{RoundTrip: time.Millisecond}, 50 * time.Millisecond, []kgo.Opt{rcconsumer.ReadAheadConnections(0)}, 150 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 4, func(t *testing.T, env *rctest.Env) {
				stubBacklog(env, 1, 700)
				live := env.Stub(3)
				b, c := newBacklog(env, test.shape, append(test.opts, kgo.ConsumeTopics(), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
					rctest.Topic: {0: rctest.Exactly(0), 3: rctest.Exactly(0)},
				}))...)
				poll := func() {
					b.Poll(t, c, 1)
					env.Sleep(test.perRecord)
				}
				b.readTo(20)
				for offset := range int64(5) {
					for range 7 {
						poll()
					}
					env.AppendLog(live, batchtest.Data(offset, offset))
					for appended := time.Now(); b.Next[3] <= offset; poll() {
						require.LessOrEqual(t, time.Since(appended), test.within, "record %d", offset)
					}
				}
				require.Less(t, b.Next[0], int64(700), "the backlog has lasted")
			})
		})
	}
}

func TestLiveRecordsDoNotStarveABacklog(t *testing.T) {
	rctest.WithEnv(t, 1, 4, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.BatchesOf(30, 1, backlogRecordBytes, batchtest.None)...)
		live := []*rctest.StubPartition{env.Stub(1), env.Stub(2), env.Stub(3)}
		b, c := newBacklog(env, rctest.Shape{RoundTrip: time.Millisecond})
		for offset := int64(0); b.Next[0] < 30; offset++ {
			require.Less(t, b.Total, 5*30, "the backlog has every fourth turn")
			for _, stub := range live {
				env.AppendLog(stub, batchtest.Data(offset, offset))
			}
			env.Sleep(100 * time.Millisecond)
			b.Poll(t, c, 1)
		}
	})
}
