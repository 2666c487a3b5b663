package rcconsumer_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// eventLog records events in order.
type eventLog struct {
	mu    sync.Mutex
	lines []string
}

func (events *eventLog) logf(format string, args ...any) {
	events.mu.Lock()
	defer events.mu.Unlock()
	events.lines = append(events.lines, fmt.Sprintf(format, args...))
}

func (events *eventLog) read() []string {
	events.mu.Lock()
	defer events.mu.Unlock()
	return slices.Clone(events.lines)
}

// These hooks log their calls. They implement kgo's interfaces, rcconsumer's, or
// both.
type (
	namedHook struct {
		*eventLog
		name string
	}
	kgoOnlyHook  struct{ namedHook }
	consumerHook struct{ namedHook }
	dualHook     struct{ consumerHook }
)

func (h kgoOnlyHook) OnNewClient(*kgo.Client)              { h.logf("%s new", h.name) }
func (h kgoOnlyHook) OnClientClosed(*kgo.Client)           { h.logf("%s closed", h.name) }
func (h consumerHook) OnNewClient(*rcconsumer.Consumer)    { h.logf("%s new", h.name) }
func (h consumerHook) OnClientClosed(*rcconsumer.Consumer) { h.logf("%s closed", h.name) }
func (h consumerHook) OnOffsetReset(string, int32, int64, int64) {
	h.logf("%s reset", h.name)
}
func (h dualHook) OnFetchRecordBuffered(*kgo.Record) { h.logf("%s buffered", h.name) }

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
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := stubDefaultLog(env) // starting below its log start offset causes a reset
				var events eventLog
				c := env.consumer(append(toOpts(
					kgoOnlyHook{namedHook{&events, "kgo 1"}}, consumerHook{namedHook{&events, "our 1"}}, dualHook{consumerHook{namedHook{&events, "both"}}},
					kgoOnlyHook{namedHook{&events, "kgo 2"}}, consumerHook{namedHook{&events, "our 2"}},
				), startAt(stub.start-1))...)
				readOffsets(t, c, 30)
				c.Close()
				c.Close()
				lines := slices.DeleteFunc(events.read(), func(line string) bool { return line == "both buffered" })
				require.Equal(t, 30, len(events.read())-len(lines))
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
		require.ErrorContains(t, err, "WithHooks: rcconsumer_test.mistake implements no hook")
		require.ErrorContains(t, rcconsumer.CheckKgoOptions(rcconsumer.WithHooks(hooks...)), "rcconsumer_test.mistake")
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
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		var given *rcconsumer.Consumer
		c := env.consumer(rcconsumer.WithHooks(hookFuncs{func(c *rcconsumer.Consumer) {
			given = c
			c.AddConsumeTopics(topic)
			require.NoError(t, c.Ping(t.Context()))
			require.Empty(t, c.PollFetches(noWait))
			time.Sleep(10 * time.Second)
			require.Zero(t, env.fetchCount())
			require.Zero(t, env.metadataRequests-1, "only Ping may send a Metadata request")
		}, noHook}))
		require.Same(t, c, given)
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
	})
}

func TestGroupCallbacksWaitForTheNewClientHook(t *testing.T) {
	forEachBalancer(t, 1, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		env.stub(0, batchtest.Data(0, 4))
		var events eventLog
		c := env.consumer(inGroup(append(opts, logFirstAssignment(&events), rcconsumer.WithHooks(hookFuncs{func(*rcconsumer.Consumer) {
			time.Sleep(30 * time.Second)
			events.logf("created")
		}, func(c *rcconsumer.Consumer) {
			events.logf("closed: %v", c.PollFetches(noWait).IsClientClosed())
		}}))...)...)
		readOffsets(t, c, 5)
		c.Close()
		require.Equal(t, []string{"created", "assigned", "closed: true"}, events.read())
	}, "range", "KIP-848")
}

// Callbacks wait for the hook, and with kgo.BlockRebalanceOnPoll polls wait for
// callbacks. A poll inside the hook could therefore deadlock.
func TestPollInNewClientHookDoesNotDeadlock(t *testing.T) {
	forEachBalancer(t, 1, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		env.stub(0, batchtest.Data(0, 4))
		polled := make(chan struct{})
		created := make(chan *rcconsumer.Consumer, 1)
		go func() {
			created <- env.consumer(inGroup(append(opts, kgo.BlockRebalanceOnPoll(), rcconsumer.WithHooks(hookFuncs{func(c *rcconsumer.Consumer) {
				time.Sleep(20 * time.Second) // wait for the assignment
				c.PollFetches(noWait)
				poll(c, 5*time.Second)
				for _, err := range c.Records(noWait) {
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
		require.Equal(t, offsetRange(0, 4), readOffsets(t, <-created, 5))
	}, "range", "KIP-848")
}

func logFirstAssignment(events *eventLog) kgo.Opt {
	var once sync.Once
	return rcconsumer.OnPartitionsAssigned(func(context.Context, *rcconsumer.Consumer, map[string][]int32) {
		once.Do(func() { events.logf("assigned") })
	})
}

func TestClosedHookFiresOnceForConcurrentClose(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		var events eventLog
		c := env.consumer(startAt(0), rcconsumer.WithHooks(hookFuncs{noHook, func(*rcconsumer.Consumer) {
			time.Sleep(time.Second)
			events.logf("closed")
		}}))
		var wg sync.WaitGroup
		for range 3 {
			wg.Go(func() {
				c.Close()
				require.Equal(t, []string{"closed"}, events.read(), "Close must wait for the hook")
			})
		}
		wg.Wait()
	})
}
