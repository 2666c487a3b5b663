package grouptest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// commitStep is the nth request with a key that End sends.
type commitStep struct {
	key kmsg.Key
	nth int32
}

// A transaction without output repeats the first two requests.
var commitSteps = []commitStep{
	{kmsg.AddOffsetsToTxn, 1}, {kmsg.TxnOffsetCommit, 1}, {kmsg.AddOffsetsToTxn, 2}, {kmsg.TxnOffsetCommit, 2}, {kmsg.EndTxn, 1},
}

// commitFault strikes at one step of End.
type commitFault struct {
	delivered bool // the request takes effect, but its response is lost
	lasting   bool // later requests with its key are lost too
	late      bool // it takes effect only after the action and a delay
	action    func(e *rctest.ETL, cancel func())

	mustCommit bool
	slow       bool // waits for a timeout, so it needs virtual time
}

var commitFaults = map[string]commitFault{
	"request lost":            {mustCommit: true},
	"response lost":           {delivered: true, mustCommit: true},
	"outage":                  {lasting: true, slow: true},
	"outage after the effect": {delivered: true, lasting: true, slow: true},
	"cancelled":               {action: func(_ *rctest.ETL, cancel func()) { cancel() }},
	"cancelled in response":   {delivered: true, action: func(_ *rctest.ETL, cancel func()) { cancel() }},
	"cancelled in the write":  {late: true, slow: true, action: func(_ *rctest.ETL, cancel func()) { cancel() }},
	"fenced":                  {action: func(e *rctest.ETL, _ func()) { e.Cluster.Fence(e.T, e.Group) }},
	"fenced in response":      {delivered: true, action: func(e *rctest.ETL, _ func()) { e.Cluster.Fence(e.T, e.Group) }},
	"closed":                  {lasting: true, slow: true, action: func(e *rctest.ETL, _ func()) { go e.Close() }},
	"closed in response":      {delivered: true, lasting: true, slow: true, action: func(e *rctest.ETL, _ func()) { go e.Close() }},
	"rebalance":               {action: func(e *rctest.ETL, _ func()) { e.Client().ForceRebalance() }},
	"purged":                  {action: func(e *rctest.ETL, _ func()) { e.Client().PurgeTopicsFromProducing(e.Out) }},
	"timed out":               {slow: true, action: func(*rctest.ETL, func()) { time.Sleep(45 * time.Second) }},
	"server error":            {delivered: true, slow: true, action: func(e *rctest.ETL, _ func()) { e.Fail(kmsg.EndTxn, kerr.UnknownServerError, 2) }},
}

// The transaction under test consumes "a".
var transactionKinds = map[string]struct {
	output  string
	process func(*rctest.ETL)
}{
	"output":    {"a", func(e *rctest.ETL) { e.Copy("a") }},
	"no output": {"", func(e *rctest.ETL) { e.Read("a") }},
	"failed record": {"a", func(e *rctest.ETL) {
		e.Copy("a")
		e.Produce(e.T.Context(), kgo.SliceRecord(make([]byte, 2000)), nil)
	}},
}

// Every fault strikes every step of every kind of transaction. The pipeline then runs to
// its end. Its output shows whether the transaction committed, and End must have said so.
func TestRealTransactSessionReportsTrueOutcome(t *testing.T) {
	t.Parallel()
	for protocol, versions := range map[string]*kversion.Versions{"newest": kversion.Stable(), "3.9": kversion.V3_9_0()} {
		for kind := range transactionKinds {
			for name, fault := range commitFaults {
				for _, step := range commitSteps {
					if step.nth > 1 && kind == "output" || step.key == kmsg.AddOffsetsToTxn && protocol == "newest" {
						continue
					}
					t.Run(fmt.Sprintf("%s/%s/%s/%s %d", protocol, kind, name, step.key.Name(), step.nth), func(t *testing.T) {
						kafkatest.SlowCase(t, 4)
						if protocol != "newest" || kind != "output" {
							kafkatest.SkipIfShort(t, "the whole matrix takes 10 s")
						}
						test := func(t *testing.T, c *kafkatest.Cluster) {
							testOutcome(t, c, kgo.MaxVersions(versions), kind, step, fault)
						}
						sampled := (protocol == "newest") == (kind == "output") // one kind per protocol
						if fault.slow || kind == "failed record" || kafkatest.Sampling() && !sampled {
							kafkatest.Virtual(t, kafkatest.Config{}, test)
						} else {
							kafkatest.EachVirtual(t, kafkatest.Config{}, test)
						}
					})
				}
			}
		}
	}
}

func testOutcome(t *testing.T, c *kafkatest.Cluster, protocol kgo.Opt, kind string, step commitStep, fault commitFault) {
	opts := []kgo.Opt{
		protocol, kgo.Balancers(kgo.RangeBalancer()), kgo.MaxBufferedBytes(1000), rcconsumer.CommitDespiteProduceErrors(),
		kgo.AutoCommitInterval(time.Hour), kgo.RetryBackoffFn(func(n int) time.Duration { return time.Duration(n*n) * 5 * time.Millisecond }),
	}
	e := rctest.NewETL(t, c, opts...)
	transactionKinds[kind].process(e)

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var seen atomic.Int32
	struck := *e
	e.Link.SetRule(func(r testnet.Request) bool {
		if r.Key() != step.key {
			return false
		}
		if n := seen.Add(1); n != step.nth {
			return n > step.nth && fault.lasting
		}
		if fault.delivered {
			assert.NoError(t, r.Deliver(c.Dial))
		}
		if fault.action != nil {
			fault.action(&struck, cancel)
		}
		if fault.late {
			time.Sleep(50 * time.Millisecond)
		}
		return !fault.late
	})
	began := time.Now()
	committed, err := e.End(ctx, kgo.TryCommit)
	require.Less(t, time.Since(began), 2*time.Minute+time.Second, "three steps of one transaction timeout")
	require.GreaterOrEqual(t, seen.Load(), step.nth, "the fault did not strike")
	require.False(t, committed && err != nil, err)
	require.True(t, committed || !fault.mustCommit, err)
	unknown := errors.Is(err, rcconsumer.ErrTransactionOutcomeUnknown)
	e.Link.SetRule(nil)

	repeated := finishInUpperCase(e, opts)
	if repeated {
		e.RequireOutput("ABC")
	} else {
		e.RequireOutput(transactionKinds[kind].output + "BC")
	}
	if !unknown {
		require.Equal(t, committed, !repeated, err)
	}
}

// finishInUpperCase copies the rest of the input, and reports whether that includes the
// first record. It keeps the session for as long as it works, even after an error.
func finishInUpperCase(e *rctest.ETL, opts []kgo.Opt) (repeated bool) {
	for range 5 {
		committed, err := false, e.Begin()
		if err == nil && e.Client().Context().Err() == nil {
			values := e.Poll(1)
			repeated = values == "a"
			values += e.Poll(int('c' - values[0]))
			e.Produce(e.T.Context(), kgo.StringRecord(strings.ToUpper(values)), nil)
			if committed, err = e.End(e.T.Context(), kgo.TryCommit); committed {
				return repeated
			} else if err == nil {
				continue
			}
		}
		e.Close()
		e.Start(opts...)
	}
	require.FailNow(e.T, "the pipeline does not recover")
	return false
}

func TestTransactSessionStopsIfOutcomeStaysUnknown(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Copy("a")
		e.Link.Lose(-1, kmsg.EndTxn)
		began := time.Now()
		e.RequireEnd(kgo.TryCommit, false, rcconsumer.ErrTransactionOutcomeUnknown)
		require.InDelta(t, time.Minute, time.Since(began), float64(time.Second))
		e.Link.SetRule(nil)
		require.ErrorIs(t, e.Begin(), rcconsumer.ErrTransactionOutcomeUnknown)
		e.RequireEnd(kgo.TryAbort, false, rcconsumer.ErrTransactionOutcomeUnknown)
	}, kgo.TransactionTimeout(time.Minute))
}

func TestTransactSessionEndIsBounded(t *testing.T) {
	t.Parallel()
	for _, key := range []kmsg.Key{kmsg.Produce, kmsg.EndTxn} {
		for _, try := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
			for _, deadline := range []time.Duration{0, time.Second, 10 * time.Minute} {
				t.Run(fmt.Sprintf("%s commit=%t deadline=%v", key.Name(), try, deadline), func(t *testing.T) {
					if deadline != time.Second {
						kafkatest.SkipIfShort(t, "retries for over a minute of virtual time")
					}
					rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
						e.Read("a")
						lost := e.Link.Lose(-1, key)
						e.Produce(t.Context(), kgo.StringRecord("a"), nil)
						if key == kmsg.Produce {
							<-lost
						} else {
							require.NoError(t, e.Client().Flush(t.Context()))
						}
						ctx, cancel := t.Context(), func() {}
						if deadline > 0 {
							ctx, cancel = context.WithTimeout(ctx, deadline)
						}
						defer cancel()
						began := time.Now()
						committed, err := e.End(ctx, try)
						require.False(t, committed)
						require.Equal(t, key == kmsg.EndTxn && try == kgo.TryCommit, errors.Is(err, rcconsumer.ErrTransactionOutcomeUnknown), err)
						require.LessOrEqual(t, time.Since(began), cmp.Or(deadline, 80*time.Second)+time.Second)
					})
				})
			}
		}
	}
}

// A plain error is final, even if End could not abort.
func TestTransactSessionNeverCommitsAfterPlainError(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Read("a")
		e.Link.Lose(-1, kmsg.Produce)
		e.Produce(t.Context(), kgo.StringRecord("lost"), nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := e.End(ctx, kgo.TryCommit)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, rcconsumer.ErrTransactionOutcomeUnknown)
		e.Link.SetRule(nil)
		require.NoError(t, e.Client().Flush(t.Context()))
		e.RequireEnd(kgo.TryCommit, false, nil)
		e.Copy("abc")
		e.RequireCommit()
		e.RequireOutput("abc")
	})
}

// Without KIP-890, offsets that arrive after the abort would join the next transaction.
func TestTransactSessionAbortsAfterAbandonedOffsetCommit(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 2}, func(t *testing.T, c *kafkatest.Cluster) {
		e, id := rctest.NewETL(t, c), "id"
		for c.Fake().CoordinatorFor(id) == c.Fake().CoordinatorFor(e.Group) { // so that the requests can overtake
			id += "1"
		}
		e.Close()
		e.Start(kgo.TransactionalID(id), kgo.MaxVersions(kversion.V3_9_0()))
		e.Copy("abc")
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var delayed atomic.Bool
		e.Link.SetRule(func(r testnet.Request) bool {
			assert.False(t, r.Key() == kmsg.EndTxn && delayed.Load(), "the abort overtook the offsets")
			if r.Key() == kmsg.TxnOffsetCommit && ctx.Err() == nil {
				delayed.Store(true)
				cancel()
				time.Sleep(time.Second)
				delayed.Store(false)
			}
			return false
		})
		_, err := e.End(ctx, kgo.TryCommit)
		require.ErrorIs(t, err, context.Canceled)
		e.Copy("abc")
		e.RequireCommit()
		e.RequireOutput("abc")
	})
}

func TestTransactSessionNoticesEndThroughClient(t *testing.T) {
	for _, try := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
		rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
			e.Copy("a")
			require.NoError(t, e.Client().EndTransaction(t.Context(), !try))
			require.NoError(t, e.Client().BeginTransaction())
			e.RequireEnd(try, false, rcconsumer.ErrTransactionOutcomeUnknown)
		})
	}
}

func TestTransactSessionCloseInterruptsEnd(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Copy("a")
		e.Fail(kmsg.TxnOffsetCommit, kerr.CoordinatorLoadInProgress, -1)
		began := time.Now()
		time.AfterFunc(time.Second, e.Close)
		e.RequireEnd(kgo.TryCommit, false, kgo.ErrClientClosed)
		require.Less(t, time.Since(began), 5*time.Second)
	})
}

// The first attempt to commit offsets without output arrives after a later commit,
// and the process crashes.
func TestRealTransactSessionIgnoresDelayedCommit(t *testing.T) {
	t.Parallel()
	for name, commit := range map[string]func(*rctest.ETL){
		"End": func(e *rctest.ETL) {
			e.Cluster.Produce(e.T, e.In, 0, kafkatest.Values("x"))
			e.Read("x")
			e.RequireCommit()
		},
		"idle": func(e *rctest.ETL) { e.AbortUpstream(); e.WaitCommitted(6) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rctest.EachProtocol(t, func(t *testing.T, c *kafkatest.Cluster, protocol kgo.Opt) {
				e := rctest.NewETL(t, c, protocol, kgo.InstanceID("copier"))
				e.Copy("abc")
				e.RequireCommit()
				delayed := e.Link.Lose(1, kmsg.TxnOffsetCommit, kmsg.OffsetCommit)
				commit(e)
				c.Produce(t, e.In, 0, kafkatest.Values("d", "z"))
				e.Copy("d")
				e.RequireCommit()
				e.WaitCommitted(e.Client().CommittedOffsets()[e.In][0].Offset)
				e.Link.SetRule(func(r testnet.Request) bool { return r.Key() != kmsg.Heartbeat && r.Key() != kmsg.ApiVersions })
				require.NoError(t, (<-delayed).Deliver(c.Dial))

				e.Start(protocol, kgo.InstanceID("copier"))
				e.Copy("z")
				e.RequireCommit()
				e.RequireOutput("abcdz")
			})
		})
	}
}
