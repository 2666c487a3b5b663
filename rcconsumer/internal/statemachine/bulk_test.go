package statemachine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"pgregory.net/rapid"

	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The bulk machine reads an endless backlog from a stub, for two things that the small logs in
// kfake cannot show:
//
//   - cost, with the default options and therefore in mebibytes: the bytes fetched, the
//     connections, the logins per minute, and the wait of a live record;
//   - truncation: an unclean election rewrites the log under the ranges of read-ahead.

// bulkKind is what a series of cases tests.
type bulkKind struct {
	recordBytes  int
	rangeRecords int64 // about
	bandwidth    int   // of the link in a third of the cases
	options      []kgo.Opt
	process      func() kgo.Opt
	actions      []func(*bulkMachine, int)
}

var (
	bulkCost = bulkKind{
		recordBytes:  1024,
		rangeRecords: 2048,
		bandwidth:    10_000_000,
		process:      rctest.SeparateProcess,
		actions: []func(*bulkMachine, int){
			(*bulkMachine).retry,
			(*bulkMachine).writeLiveToFastHandler,
			(*bulkMachine).writeLiveToSlowHandler,
			(*bulkMachine).readInBursts,
			(*bulkMachine).stopPolling,
		},
	}
	bulkTruncation = bulkKind{
		recordBytes:  16,
		rangeRecords: 64,
		bandwidth:    200_000,
		process:      rctest.SeparateProcessWithFastLogins,
		options:      []kgo.Opt{kgo.FetchMaxPartitionBytes(1800), rcconsumer.ReadAheadConnections(4)},
		actions: []func(*bulkMachine, int){
			(*bulkMachine).truncate,
			(*bulkMachine).truncateTwice,
			(*bulkMachine).truncateUnderCache,
			(*bulkMachine).truncateAfterSeek,
		},
	}
)

// bulkStep is an action with an argument, which the action reduces to its range.
type bulkStep struct{ action, n int }

type bulkMachine struct {
	bulkKind
	env      *rctest.Env
	broker   *rctest.BulkBroker
	link     *testnet.Link
	dials    rctest.DialLog
	shape    testnet.Shape
	consumer *rcconsumer.Consumer

	next      int64 // the offset of the next record of the backlog
	lastEpoch int32 // of the record before it; -1 after a seek or a reset
	delivered int64 // records of the backlog, including repeats
	live      int64 // live records delivered
	seeks     int64

	trace     []string
	violation string
}

// check runs the given number of cases. They are few, so each has every action, in any order.
func (k bulkKind) check(t *testing.T, cases int) {
	smSetCases(t, cases)
	var runs rctest.AheadRuns
	failures := make(map[string]*bulkMachine) // as in smCheck
	smRapidCheck(t, func(rt *rapid.T) {
		shape := testnet.Shape{
			RoundTrip: rapid.SampledFrom([]time.Duration{20 * time.Millisecond, 100 * time.Millisecond}).Draw(rt, "round trip"),
			Bandwidth: []int{0, 0, k.bandwidth}[smDrawUniform(rt, 3, "bandwidth")],
		}
		var steps []bulkStep
		for action := range k.actions {
			steps = append(steps, bulkStep{action, smDrawUniform(rt, 360, "n")})
		}
		steps = rapid.Permutation(steps).Draw(rt, "steps")
		kind, markers := k, smDrawRequireMarkers(rt)
		if markers { // the backlog has no transactions, so the same limits hold
			kind.options = append(slices.Clone(k.options), rcconsumer.RequireMarkers())
		}
		key := fmt.Sprint(shape, markers, steps)
		m := failures[key]
		if m == nil {
			rctest.WithSerialEnv(t, 1, 2, func(_ *testing.T, env *rctest.Env) { m = kind.run(env, shape, steps, &runs) })
		}
		if m != nil && m.violation != "" {
			failures[key] = m
			rt.Logf("%+v, RequireMarkers: %t\n%s", shape, markers, strings.Join(m.trace, "\n"))
			rt.Fatal(m.violation)
		}
	})
	t.Logf("%d runs delivered %d bytes", runs.Count(), runs.Bytes())
	require.GreaterOrEqual(t, runs.Count(), int64(cases/2), "runs that delivered ranges")
}

func (k bulkKind) run(env *rctest.Env, shape testnet.Shape, steps []bulkStep, runs *rctest.AheadRuns) *bulkMachine {
	m := &bulkMachine{bulkKind: k, env: env, broker: rctest.NewBulkBroker(env, k.recordBytes), link: env.NewLink(), shape: shape, lastEpoch: -1}
	m.link.SetShape(shape)
	opts := []kgo.Opt{m.dials.Option(m.link), kgo.ConsumeTopics(rctest.Topic), k.process(), rcconsumer.WithSlog(slog.New(runs.Handler()))}
	m.consumer = env.Consumer(append(opts, k.options...)...)
	for _, s := range steps {
		time.Sleep(time.Duration(min(1, s.n%7)) * 45 * time.Second) // a setback of read-ahead is mostly over
		m.consume(int64(4+s.n%5) * k.rangeRecords / 2)              // earns a run
		k.actions[s.action](m, s.n/5)
		m.checkCost()
	}
	return m
}

func (m *bulkMachine) addTrace(format string, args ...any) {
	if m.violation == "" {
		traffic := m.link.Traffic()
		m.trace = append(m.trace, fmt.Sprintf("%7.2fs, at %d, %d KiB fetched, %d connections: %s",
			m.env.Elapsed().Seconds(), m.next, traffic.ResponseBytes>>10, traffic.Open, fmt.Sprintf(format, args...)))
	}
}

func (m *bulkMachine) fail(invariant, format string, args ...any) {
	if m.violation == "" && !smIgnores(invariant) {
		m.addTrace("VIOLATION: "+format, args...)
		m.violation = invariant
	}
}

// poll polls up to n records, or all if n is 0, and checks them.
func (m *bulkMachine) poll(n int) {
	ctx, cancel := context.WithTimeout(m.env.T.Context(), smStallTime)
	defer cancel()
	m.consumer.PollRecords(ctx, n).EachPartition(func(p kgo.FetchTopicPartition) {
		if p.Partition == rctest.BulkLive {
			m.live += int64(len(p.Records))
		} else {
			p.EachRecord(m.checkDelivery)
		}
		if p.Err != nil {
			m.checkError(p.Err)
		}
	})
}

// checkDelivery requires that a record followed the previous one in the log of its leader. So
// the records of a lost log cannot be joined to those of the new one without a reset.
func (m *bulkMachine) checkDelivery(r *kgo.Record) {
	switch log := m.broker.History[:r.LeaderEpoch+1]; {
	case r.Offset != m.next:
		m.fail("a record was delivered out of order", "offset %d", r.Offset)
	case m.lastEpoch >= 0 && m.lastEpoch != log.EpochAt(r.Offset-1):
		m.fail("a truncation was not reported", "epoch %d follows epoch %d", r.LeaderEpoch, m.lastEpoch)
	}
	m.next = r.Offset + 1
	m.lastEpoch = r.LeaderEpoch
	m.delivered++
}

// checkError accepts only the report of a truncation that has lost delivered records.
func (m *bulkMachine) checkError(err error) {
	lost, ok := errors.AsType[*kgo.ErrDataLoss](err)
	if !ok || m.broker.History.Epoch() == 0 || lost.ResetTo > m.next {
		m.fail("a poll failed without a cause", "%v", err)
		return
	}
	m.addTrace("poll error: %v", err)
	m.next = lost.ResetTo
	m.lastEpoch = -1
}

// consume is a handler that takes no time, for at least n records.
func (m *bulkMachine) consume(n int64) {
	for end := m.delivered + n; m.violation == "" && m.delivered < end; {
		m.poll(0)
	}
}

func (m *bulkMachine) seek(offset int64) {
	rctest.Seek(m.consumer, offset)
	m.next = offset
	m.lastEpoch = -1
	m.seeks++
}
