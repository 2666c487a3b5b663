package apitest

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// These hooks log their calls. They implement kgo's interfaces, rcconsumer's, or
// both.
type (
	namedHook struct {
		*rctest.EventLog
		name string
	}
	kgoOnlyHook  struct{ namedHook }
	consumerHook struct{ namedHook }
	dualHook     struct{ consumerHook }
)

func (h kgoOnlyHook) OnNewClient(*kgo.Client)              { h.Logf("%s new", h.name) }
func (h kgoOnlyHook) OnClientClosed(*kgo.Client)           { h.Logf("%s closed", h.name) }
func (h consumerHook) OnNewClient(*rcconsumer.Consumer)    { h.Logf("%s new", h.name) }
func (h consumerHook) OnClientClosed(*rcconsumer.Consumer) { h.Logf("%s closed", h.name) }
func (h consumerHook) OnOffsetReset(string, int32, int64, int64) {
	h.Logf("%s reset", h.name)
}
func (h dualHook) OnFetchRecordBuffered(*kgo.Record) { h.Logf("%s buffered", h.name) }

func TestHooksFireOnceInOrder(t *testing.T) {
	for name, toOpts := range map[string]func(...rcconsumer.Hook) []kgo.Opt{
		"one option":   func(hooks ...rcconsumer.Hook) []kgo.Opt { return []kgo.Opt{rcconsumer.WithHooks(hooks...)} },
		"nested lists": func(hooks ...rcconsumer.Hook) []kgo.Opt { return []kgo.Opt{rcconsumer.WithHooks(hooks[0], hooks[1:])} },
		"several options": func(hooks ...rcconsumer.Hook) (opts []kgo.Opt) {
			for _, h := range hooks {
				opts = append(opts, rcconsumer.WithHooks(h))
			}
			return opts
		},
		"mixed with kgo.WithHooks": func(hooks ...rcconsumer.Hook) []kgo.Opt {
			return []kgo.Opt{kgo.WithHooks(hooks[0]), rcconsumer.WithHooks(hooks[1]), kgo.WithHooks(hooks[2], hooks[3]), rcconsumer.WithHooks(hooks[4])}
		},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := rctest.StubDefaultLog(env) // starting below its log start offset causes a reset
				var events rctest.EventLog
				c := env.Consumer(append(toOpts(
					kgoOnlyHook{namedHook{&events, "kgo 1"}}, consumerHook{namedHook{&events, "our 1"}}, dualHook{consumerHook{namedHook{&events, "both"}}},
					kgoOnlyHook{namedHook{&events, "kgo 2"}}, consumerHook{namedHook{&events, "our 2"}},
				), rctest.StartAt(stub.Start-1))...)
				rctest.ReadOffsets(t, c, 30)
				c.Close()
				c.Close()
				lines := slices.DeleteFunc(events.Lines(), func(line string) bool { return line == "both buffered" })
				require.Equal(t, 30, len(events.Lines())-len(lines))
				require.Equal(t, []string{
					"kgo 1 new", "kgo 2 new", // the underlying client is created first
					"our 1 new", "both new", "our 2 new",
					"our 1 reset", "both reset", "our 2 reset",
					"kgo 1 closed", "kgo 2 closed", // the underlying client is closed first
					"our 1 closed", "both closed", "our 2 closed",
				}, lines)
			})
		})
	}
}

func TestWithHooksRejectsNonHook(t *testing.T) {
	type notAHook struct{ OnNewClient func(*rcconsumer.Consumer) }
	for _, hooks := range [][]rcconsumer.Hook{
		{notAHook{}}, {consumerHook{}, notAHook{}}, {kgoOnlyHook{}, notAHook{}}, {[]rcconsumer.Hook{kgoOnlyHook{}, notAHook{}}},
	} {
		_, err := rcconsumer.New(rcconsumer.WithHooks(hooks...))
		require.ErrorContains(t, err, "WithHooks: apitest.notAHook implements no hook")
	}
	_, err := rcconsumer.New(rcconsumer.WithHooks(nil))
	require.ErrorContains(t, err, "<nil> implements no hook")
	_, err = rcconsumer.New(nil)
	require.ErrorContains(t, err, "option 1 of 1 is nil")
}

// hookFuncs adapts functions to OnNewClient and OnClientClosed.
type hookFuncs struct{ created, closed func(*rcconsumer.Consumer) }

func (h hookFuncs) OnNewClient(c *rcconsumer.Consumer)    { h.created(c) }
func (h hookFuncs) OnClientClosed(c *rcconsumer.Consumer) { h.closed(c) }

func noHook(*rcconsumer.Consumer) {}

func TestNewClientHookRunsBeforeFirstFetch(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		var given *rcconsumer.Consumer
		c := env.Consumer(rcconsumer.WithHooks(hookFuncs{func(c *rcconsumer.Consumer) {
			given = c
			c.AddConsumeTopics(rctest.Topic)
			require.NoError(t, c.Ping(t.Context()))
			require.Empty(t, c.PollFetches(rctest.NoWait))
			time.Sleep(10 * time.Second)
			require.Zero(t, env.FetchCount())
			require.Zero(t, env.MetadataRequests-1, "only Ping may send a Metadata request")
		}, noHook}))
		require.Same(t, c, given)
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
	})
}

func TestGroupCallbacksWaitForTheNewClientHook(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		env.Stub(0, batchtest.Data(0, 4))
		var events rctest.EventLog
		c := env.Consumer(rctest.InGroup(append(opts, logFirstAssignment(&events), rcconsumer.WithHooks(hookFuncs{func(*rcconsumer.Consumer) {
			time.Sleep(30 * time.Second)
			events.Logf("created")
		}, func(c *rcconsumer.Consumer) {
			events.Logf("closed: %v", c.PollFetches(rctest.NoWait).IsClientClosed())
		}}))...)...)
		rctest.ReadOffsets(t, c, 5)
		c.Close()
		require.Equal(t, []string{"created", "assigned", "closed: true"}, events.Lines())
	}, "range", "KIP-848")
}

// Callbacks wait for the hook, and with kgo.BlockRebalanceOnPoll polls wait for
// callbacks. A poll inside the hook could therefore deadlock.
func TestPollInNewClientHookDoesNotDeadlock(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		env.Stub(0, batchtest.Data(0, 4))
		polled := make(chan struct{})
		created := make(chan *rcconsumer.Consumer, 1)
		go func() {
			created <- env.Consumer(rctest.InGroup(append(opts, kgo.BlockRebalanceOnPoll(), rcconsumer.WithHooks(hookFuncs{func(c *rcconsumer.Consumer) {
				time.Sleep(20 * time.Second) // wait for the assignment
				c.PollFetches(rctest.NoWait)
				rctest.Poll(c, 5*time.Second)
				for _, err := range c.Records(rctest.NoWait) {
					_ = err // only termination matters
				}
				close(polled)
			}, noHook}))...)...)
		}()
		select {
		case <-polled:
		case <-time.After(time.Hour):
			require.FailNow(t, "a poll in the hook blocked New")
		}
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, <-created, 5))
	}, "range", "KIP-848")
}

func logFirstAssignment(events *rctest.EventLog) kgo.Opt {
	var once sync.Once
	return rcconsumer.OnPartitionsAssigned(func(context.Context, *rcconsumer.Consumer, map[string][]int32) {
		once.Do(func() { events.Logf("assigned") })
	})
}

func TestClosedHookFiresOnceForConcurrentClose(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		var events rctest.EventLog
		c := env.Consumer(rctest.StartAt(0), rcconsumer.WithHooks(hookFuncs{noHook, func(*rcconsumer.Consumer) {
			time.Sleep(time.Second)
			events.Logf("closed")
		}}))
		var wg sync.WaitGroup
		for range 3 {
			wg.Go(func() {
				c.Close()
				require.Equal(t, []string{"closed"}, events.Lines(), "Close must wait for the hook")
			})
		}
		wg.Wait()
	})
}

// pollHook is a CountingHook that also records the context of each poll.
type pollHook struct {
	rctest.CountingHook
	mu    sync.Mutex
	polls []context.Context
}

func (h *pollHook) OnPollStart(ctx context.Context) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.polls = append(h.polls, ctx)
}

func (h *pollHook) seen() []context.Context {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.polls
}

func TestGroupPollStartHookFiresOncePerPoll(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{"default": nil, "BlockRebalanceOnPoll": {kgo.BlockRebalanceOnPoll()}} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				first, second := &pollHook{}, &pollHook{}
				plain := &rctest.CountingHook{}
				c := env.Consumer(rctest.InGroup(append(opts, kgo.WithHooks(first, plain), kgo.ClientID("x"), kgo.WithHooks(second))...)...)
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second) // spans many internal polls of kgo for group errors
				defer cancel()
				c.PollFetches(ctx)
				env.Produce(rctest.Topic, 0, "a")
				c.PollFetches(t.Context())
				c.PollFetches(rctest.NoWait)
				c.AllowRebalance()
				want := []context.Context{ctx, t.Context(), rctest.NoWait}
				require.Equal(t, want, first.seen())
				require.Equal(t, want, second.seen())
				plain.Locked(func() { require.Equal(t, len(want), plain.Started) })
				c.Close()
				inner := c.Kgo()
				for _, h := range []*rctest.CountingHook{&first.CountingHook, plain, &second.CountingHook} {
					h.Locked(func() {
						require.Equal(t, []*kgo.Client{inner}, h.Created, "other hooks must still fire once")
						require.Equal(t, []*kgo.Client{inner}, h.Closed)
						require.Equal(t, 1, h.Buffered)
						require.NotZero(t, h.Written[int16(kmsg.Fetch)])
						require.NotZero(t, h.Written[int16(kmsg.OffsetCommit)])
						require.Equal(t, plain.Written[int16(kmsg.Fetch)], h.Written[int16(kmsg.Fetch)])
					})
				}
			})
		})
	}
}

func TestBufferedAndUnbufferedHooksBalance(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 9), batchtest.Data(10, 19).Txn(1), batchtest.Abort(20, 1), batchtest.Data(21, 29)).Aborted = batchtest.Aborted(1, 10)
		hook := rctest.CountingHook{}
		c := env.Consumer(rctest.StartAt(0), kgo.WithHooks(&hook))
		require.Len(t, rctest.Offsets(c.PollRecords(t.Context(), 3)), 3)
		rctest.Seek(c, 0) // discards seven decoded records
		require.Len(t, rctest.Read(t, c, 19), 19)
		require.Len(t, rctest.Offsets(rctest.Poll(c, time.Second)), 0)
		rctest.Seek(c, 0)
		require.Len(t, rctest.Offsets(c.PollRecords(t.Context(), 4)), 4)
		c.PauseFetchTopics(rctest.Topic) // keeps the decoded records
		c.ResumeFetchTopics(rctest.Topic)
		require.Len(t, rctest.Offsets(c.PollRecords(t.Context(), 1)), 1)
		c.Close()
		hook.Lock()
		defer hook.Unlock()
		require.Equal(t, 3+19+4+1, hook.Polled)
		require.Equal(t, hook.Polled, hook.Buffered)
		require.Equal(t, hook.Polled, hook.Unbuffered)
	})
}

// decrypter is a hook for each record.
type decrypter func(*kgo.Record)

func (h decrypter) OnFetchRecordBuffered(r *kgo.Record) { h(r) }

// The decoded records of all paused partitions exceed the buffer, so their batches are decoded several times.
// Uncompressed records share their bytes with those batches.
func TestHookChangesEachRecordOnceBesidePauses(t *testing.T) {
	const partitions, records = 16, 2000
	inPlace := decrypter(func(r *kgo.Record) { r.Value[0]++ }) // the byte counts the calls for its record
	for _, codec := range []batchtest.Codec{batchtest.None, batchtest.Snappy} {
		t.Run(codec.String(), func(t *testing.T) {
			rctest.InBothModes(t, func(t *testing.T, mode kgo.Opt) {
				rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
					for p := range int32(partitions) {
						env.Stub(p, rctest.BatchesOf(1, records, 1, codec)...)
					}
					var reads batchReads
					c := env.Consumer(mode, rctest.FirstPartitions(partitions), rcconsumer.BufferBytes(2*rctest.MiB), kgo.WithHooks(inPlace, &reads))
					timesDecrypted := map[byte]int{}
					for left := partitions * records; left > 0; {
						if paused := c.PauseFetchPartitions(nil); len(paused[rctest.Topic]) == partitions {
							c.ResumeFetchPartitions(paused)
						}
						polled := c.PollRecords(t.Context(), records/4).Records()
						for _, r := range polled {
							timesDecrypted[r.Value[0]]++
						}
						c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {polled[0].Partition}})
						left -= len(polled)
					}
					require.Equal(t, map[byte]int{1: partitions * records}, timesDecrypted)
					require.Greater(t, len(reads.all), partitions, "some batch must be decoded again")
				})
			})
		})
	}
}

// batchReads records the metrics passed to OnFetchBatchRead.
type batchReads struct {
	mu  sync.Mutex
	all []kgo.FetchBatchMetrics
}

func (h *batchReads) OnFetchBatchRead(_ kgo.BrokerMetadata, _ string, _ int32, m kgo.FetchBatchMetrics) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.all = append(h.all, m)
}

func TestBatchReadHookMatchesKgo(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9).Txn(1), batchtest.Abort(10, 1), batchtest.Data(11, 19).Codec(batchtest.Gzip))
		stub.Aborted = batchtest.Aborted(1, 5)
		var hook batchReads
		c := env.Consumer(rctest.StartAt(0), kgo.WithHooks(&hook))
		require.Len(t, rctest.Read(t, c, 14), 14)
		if kgotest.IsTested() {
			var ref []kgo.FetchBatchMetrics
			part := batchtest.Log{batchtest.Data(0, 4), batchtest.Data(11, 19).Codec(batchtest.Gzip)}.Partition(nil)
			kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Topic: rctest.Topic}, part, kgo.DefaultDecompressor(),
				func(m kgo.FetchBatchMetrics) { ref = append(ref, m) })
			require.Equal(t, ref, hook.all)
		}
	})
}

type batchSource struct{ port atomic.Int32 }

func (h *batchSource) OnFetchBatchRead(meta kgo.BrokerMetadata, _ string, _ int32, _ kgo.FetchBatchMetrics) {
	h.port.Store(meta.Port)
}

func TestBatchReadHookGetsTheBrokerAddress(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, _ *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		var hook batchSource
		rctest.Drain(start(rctest.StartAt(0), kgo.WithHooks(&hook)))
		require.EqualValues(t, 9092, hook.port.Load())
	})
}

func TestKgoHooksFireOnceForUnderlyingClient(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		hook := rctest.CountingHook{}
		c := env.Consumer(rctest.StartAt(0), kgo.WithHooks(&hook))
		rctest.ReadOffsets(t, c, 5)
		inner := c.Kgo()
		hook.Locked(func() { require.Equal(t, 1, hook.Started) }) // kgo's Close polls once more
		c.Close()
		c.Close()
		hook.Lock()
		defer hook.Unlock()
		require.Equal(t, []*kgo.Client{inner}, hook.Created)
		require.Equal(t, []*kgo.Client{inner}, hook.Closed)
		require.Equal(t, 5, hook.Buffered)
		written := hook.Written[int16(kmsg.Fetch)]
		require.Contains(t, []int{env.FetchCount(), env.FetchCount() + 1}, written, "Close may cancel one Fetch before the broker receives it")
	})
}

// bothHooks implements hooks of both kgo and rcconsumer.
type bothHooks struct {
	rctest.CountingHook
	rctest.ResetHook
}

func TestKgoWithHooksRegistersConsumerHooks(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubDefaultLog(env)
		hook := bothHooks{}
		c := env.Consumer(rctest.StartAt(5), kgo.WithHooks(&hook))
		rctest.ReadOffsets(t, c, 30)
		require.Equal(t, [][2]int64{{5, stub.Start}}, hook.All())
		require.Len(t, hook.Created, 1)
	})
}

// commitTagger tags the commits of partition 0, and withholds the others.
type commitTagger struct{}

func (commitTagger) OnCommitRequest(req *kmsg.OffsetCommitRequest) {
	t := &req.Topics[0]
	t.Partitions = slices.DeleteFunc(t.Partitions, func(p kmsg.OffsetCommitRequestTopicPartition) bool { return p.Partition != 0 })
	for i := range t.Partitions {
		t.Partitions[i].Metadata = new("tagged")
	}
}

func TestHookEditsAutomaticAndOwnCommits(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		c := env.JoinedConsumer(rctest.StartAtEnd, kgo.AutoCommitMarks(), rcconsumer.WithHooks(commitTagger{}))
		require.Equal(t, "tagged", env.GroupInfo("g").Commits[rctest.Topic][0].Metadata, "the start")
		env.Produce(rctest.Topic, 1, "a")
		require.NoError(t, c.CommitRecords(t.Context(), rctest.Read(t, c, 1)...))
		require.EqualValues(t, -1, env.Committed(1))
		require.Empty(t, c.Health().Details)
	})
}
