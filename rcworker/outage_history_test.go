package rcworker_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcworker"
)

const (
	handlerTime       = 50 * time.Millisecond
	outageBatch       = 5
	outageRetries     = 3
	defaultUnfinished = 32_768
	backlogSeconds    = 4 // of work for all handlers
)

// outageHistory is one member that works on a backlog while its dependency has a fault. Unlike a
// history, it checks rates and delays. A stop or a rebalance may interrupt the fault.
type outageHistory struct {
	*fixture
	*testseed.Case
	cfg        rcworker.Config
	backoff    time.Duration // or 0 for the default
	batch      int
	partitions int32
	records    int    // of each partition
	event      string // "", "stop" or "rebalance"
	startsIn   bool   // the fault precedes the member's first call
	member     *member

	mu     sync.Mutex
	chance *rand.Rand
	db     dependency
	polled map[*kgo.Record]bool
	states map[recordID]*recordState
	// These count jobs of the main topic:
	failedCalls, failing, mostFailing, givenUp int
	started, finished                          []int // records, by partition
	recoveredAt                                []time.Time
	running                                    int
	interrupted                                bool // the event has begun
	mustNotRepeat                              bool
	otherStarted                               int64 // records of the other topic
}

type recordState struct {
	failures int
	failedAt time.Time
	finished bool
}

func TestRandomOutages(t *testing.T) {
	coverage := testseed.NewCoverage(t, map[string]int{
		"the brake": 7, "the other topic": 5, "the others go on": 20, "full speed after a success": 2, "the stop's result": 2, "backoffs": 20, "copies": 5,
	})
	for i, seed := range historySeeds(t) {
		t.Run(fmt.Sprint("history ", i), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			partitions := oneOf[int32](r, 1, 3, 12, 1+r.Int32N(100))
			withFixture(t, partitions, func(t *testing.T, f *fixture) {
				h := newOutageHistory(f, r, partitions)
				for (seed%4 == 0 && !h.othersGoOn()) || (seed%8 == 1 && !h.recoversAtOnce()) { // few draws have these preconditions
					h = newOutageHistory(f, r, partitions)
				}
				h.Case = coverage.NewCase()
				t.Logf("%v; %d partitions, %d handlers, order %d, batches of %d, %d retries, backoff %v, event %q, isolated %t, starts in it %t",
					&h.db, partitions, h.cfg.Concurrency, h.cfg.Order, h.batch, h.cfg.Retries, h.backoff, h.event, h.cfg.IsolateKeys, h.startsIn)
				h.run()
			})
		})
	}
}

func newOutageHistory(f *fixture, r *rand.Rand, partitions int32) *outageHistory {
	h := &outageHistory{
		fixture: f, chance: r, db: drawDependency(r), partitions: partitions,
		backoff: oneOf(r, 0, 0, 0, 5*time.Minute), batch: oneOf(r, 1, 1, outageBatch), event: oneOf(r, "", "", "stop", "rebalance"),
		cfg: rcworker.Config{
			Concurrency: oneOf(r, 1, 4, 16, 64), Order: oneOf(r, rcworker.ByKey, rcworker.ByKey, rcworker.ByPartition, rcworker.Unordered),
			Retries: oneOf(r, outageRetries, math.MaxInt),
		},
		polled: map[*kgo.Record]bool{}, states: map[recordID]*recordState{},
		started: make([]int, partitions), finished: make([]int, partitions), recoveredAt: make([]time.Time, partitions),
	}
	h.cfg.IsolateKeys = h.cfg.Order == rcworker.ByKey && h.batch == 1 && r.IntN(2) == 0
	h.startsIn = r.IntN(3) == 0
	h.db.failAfter = oneOf(r, h.db.failAfter, h.db.failAfter, h.db.failAfter, shortHangTime)
	h.records = poisonStart + h.handlers()*h.batch*int(backlogSeconds*time.Second/handlerTime)/int(partitions)
	h.cfg.OnFailure = h.giveUp
	if h.backoff > 0 {
		h.cfg.Backoff = func(int) time.Duration { return h.backoff }
	}
	if h.batch > 1 {
		h.cfg.BatchSize = h.batch
		h.cfg.HandleBatch = h.handle
	} else {
		h.cfg.Handle = func(ctx context.Context, r *kgo.Record) error { return h.handle(ctx, []*kgo.Record{r}) }
	}
	return h
}

// serial reports whether a partition has one job at a time.
func (h *outageHistory) serial() bool {
	return (h.cfg.Concurrency == 1 && !h.cfg.IsolateKeys) || h.cfg.Order == rcworker.ByPartition || (h.cfg.Order == rcworker.ByKey && h.batch > 1)
}

// handlers returns how many the backlog can keep busy.
func (h *outageHistory) handlers() int {
	if h.serial() {
		return min(h.cfg.Concurrency, int(h.partitions))
	}
	return h.cfg.Concurrency
}

func (h *outageHistory) OnFetchRecordBuffered(r *kgo.Record) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.polled[r] = true
}

func (h *outageHistory) locked(fn func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	fn()
}

func (h *outageHistory) run() {
	h.createTopic(otherTopic, 1)
	for p := range h.partitions {
		h.Produce(h.t, topic, p, keyedRecords(h.records, 100, "a"))
	}
	opts := []kgo.Opt{kgo.ConsumeTopics(topic, otherTopic), kgo.WithHooks(h)}
	h.member = h.start(h.cfg, opts...)
	h.await("the fault", func() (began bool) {
		handled := h.member.Stats().Handled > 0
		h.locked(func() {
			if handled && !h.startsIn {
				h.db.from = time.Now()
			}
			began = !h.db.from.IsZero()
		})
		return began
	})

	h.watchFault()
	h.checkLog()
	switch h.event {
	case "stop":
		h.checkStop()
		h.member = h.start(h.cfg, opts...)
	case "rebalance":
		h.start(h.cfg, opts...)
	default:
		h.watchRecovery()
	}
	kafkatest.WaitWithTimeout(h.t, 3*time.Hour, "a lag of 0", func(context.Context) (string, bool) {
		time.Sleep(time.Second)
		for p := range h.partitions {
			if h.committed(p) != int64(h.records) {
				return fmt.Sprintf("%+v", h.member.Stats()), false
			}
		}
		return "", true
	})
	h.locked(func() {
		for p := range h.partitions {
			assert.Equal(h.t, h.records, h.finished[p], "a record is lost")
		}
	})
}

// watchFault returns at the end of the fault, or at the time of the event.
func (h *outageHistory) watchFault() {
	end := h.db.until()
	if h.event != "" {
		end = h.db.from.Add(h.db.duration / 2)
	}
	for h.db.kind == outage && time.Until(end) > time.Second {
		h.checkOtherTopic()
	}
	if h.Applies("the others go on", h.othersGoOn()) {
		time.Sleep(min(time.Until(end), (backlogSeconds-1)*time.Second))
		h.checkOthersGoOn(time.Since(h.db.from))
	}
	time.Sleep(time.Until(end))
	h.locked(func() {
		h.interrupted = h.event != ""
		if h.Applies("the brake", h.db.kind == outage) {
			h.checkBrake(time.Since(h.db.from))
		} else if h.othersGoOn() {
			h.checkOthersGoOn(time.Since(h.db.from))
		}
	})
}

// checkOtherTopic writes a second of records that need no database, and requires that an outage does not
// delay them. Calls that hang are no evidence until some have failed in each partition, and a single handler
// cannot avoid them.
func (h *outageHistory) checkOtherTopic() {
	keys := "abcdefghijklmnop"[:max(1, h.cfg.Concurrency/4)]
	if h.serial() {
		keys = keys[:min(len(keys), 4)]
	}
	onset := h.db.failAfter * time.Duration(4+4*int(h.partitions)/h.cfg.Concurrency)
	elapsed := time.Since(h.db.from)
	if h.serial() && elapsed >= h.backoff { // the second timeout of a partition is that of its first retry
		elapsed -= h.backoff
	}
	hangs := h.db.hangs() && (h.cfg.Concurrency == 1 || elapsed < onset)
	end := h.Produce(h.t, otherTopic, 0, batchOf(keys)) + int64(len(keys))
	time.Sleep(time.Second)
	h.locked(func() {
		assert.True(h.t, !h.Applies("the other topic", !hangs) || h.otherStarted == end, "the other topic waits after %v", time.Since(h.db.from))
	})
}

// checkBrake compares an outage with loops that retry in place, one for each handler or partition.
func (h *outageHistory) checkBrake(elapsed time.Duration) {
	seconds, partitions := int(elapsed/time.Second)+1, int(h.partitions)
	loops, probes := h.cfg.Concurrency+partitions, partitions*seconds
	onset := 3*h.cfg.Concurrency + 8*partitions // the failures that show the outage
	if h.db.uneven {                            // the last successes come between them
		onset += h.cfg.Concurrency
	}
	cycles, callsPerCycle := 1, 8+seconds/10
	if h.cfg.Retries == outageRetries {
		cycles = int(elapsed/(700*time.Millisecond)) + 1
		callsPerCycle = outageRetries + 1
	}
	assert.LessOrEqual(h.t, h.mostFailing, loops+onset+probes, "jobs that fail at once")
	assert.LessOrEqual(h.t, h.givenUp, loops*cycles+probes/outageRetries, "jobs given up")
	assert.LessOrEqual(h.t, h.failedCalls, loops*cycles*callsPerCycle+onset+probes, "calls")
}

// othersGoOn reports whether the failures are quick and occasional, so that the handlers must stay busy.
func (h *outageHistory) othersGoOn() bool {
	return !h.serial() && !h.db.hangs() && (h.db.kind == stuckKey || (h.db.kind == flaky && h.db.share <= 0.1 && h.backoff == 0))
}

func (h *outageHistory) checkOthersGoOn(elapsed time.Duration) {
	if h.db.uneven { // n calls take longer than n times handlerTime
		elapsed--
	}
	possible := min(h.cfg.Concurrency*h.batch*int(elapsed/handlerTime), h.records*int(h.partitions))
	if h.db.kind == stuckKey && h.batch > 1 {
		possible -= possible * h.batch / 100
	}
	assert.GreaterOrEqual(h.t, int(h.member.Stats().Handled), possible*9/10)
}

func (h *outageHistory) checkLog() {
	lines := strings.Count(h.member.log.String(), "\n") - strings.Count(h.member.log.String(), "stuck in its handler")
	assert.LessOrEqual(h.t, lines, 2+int(time.Since(h.db.from)/time.Second), "log lines")
}

func (h *outageHistory) recoversAtOnce() bool {
	return h.db.kind == outage && !h.serial() && h.event == ""
}

// watchRecovery requires that all handlers work a second after a partition's first success.
func (h *outageHistory) watchRecovery() {
	if !h.recoversAtOnce() {
		return
	}
	var recovered time.Time
	backlog := time.Duration(h.records*int(h.partitions)/h.cfg.Concurrency) * handlerTime // may precede that partition
	kafkatest.WaitWithTimeout(h.t, time.Minute+backlog, "a success", func(context.Context) (string, bool) {
		h.locked(func() { recovered = h.recoveredAt[0] })
		return "", !recovered.IsZero() || h.committed(0) == int64(h.records)
	})
	time.Sleep(time.Until(recovered.Add(time.Second + handlerTime/3)))
	if h.backoff > 0 && h.member.Stats().Unfinished.Records > defaultUnfinished/4 { // records in their backoff keep the partition paused
		return
	}
	h.locked(func() {
		if unstarted := h.records - h.started[0]; h.Applies("full speed after a success", !recovered.IsZero() && unstarted > h.records/50) { // the rest may wait for their key
			assert.Equal(h.t, h.cfg.Concurrency, h.running, "%d records are held back", unstarted)
		}
	})
}

// checkStop requires that Run's result is true, and that it waits for no retry after its deadline.
func (h *outageHistory) checkStop() {
	h.Applies("the stop's result", true)
	began := time.Now()
	err := h.member.stop()
	var committed, finished int
	h.locked(func() {
		for p := range h.partitions {
			committed += int(max(0, h.committed(p)))
			finished += h.finished[p]
		}
	})
	switch {
	case h.cfg.IsolateKeys && err == nil:
		h.locked(func() { h.mustNotRepeat = true })
	case finished > committed:
		require.ErrorIs(h.t, err, rcworker.ErrDrainTimeout, "%d records will repeat", finished-committed)
	case h.db.failAfter == refusalTime && h.db.kind != flaky:
		require.NoError(h.t, err)
	case h.db.kind == outage && h.db.duration >= time.Minute && h.cfg.Retries > outageRetries:
		require.NoError(h.t, err)
		require.Less(h.t, time.Since(began), hangTime+time.Second, "one call's timeout")
	}
	if h.backoff > 0 && h.db.duration <= time.Minute && h.db.failAfter == refusalTime {
		assert.Less(h.t, time.Since(began), 11*time.Second, "the stop has waited for a retry")
	}
}

func (h *outageHistory) handle(ctx context.Context, records []*kgo.Record) error {
	d, fails := h.begin(records)
	err := work(ctx, d)
	if err == nil && fails {
		err = errHandler
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.running--
	first := records[0]
	switch {
	case first.Topic != topic:
	case err == nil:
		h.finish(records)
		if at := &h.recoveredAt[first.Partition]; at.IsZero() && !h.db.from.IsZero() && time.Now().After(h.db.until()) {
			*at = time.Now()
		}
	case errors.Is(err, errHandler):
		state := h.states[recordID{first.Partition, first.Offset}]
		state.failures++
		state.failedAt = time.Now()
		h.failedCalls++
		if state.failures == 1 {
			h.failing++
			h.mostFailing = max(h.mostFailing, h.failing)
		}
	}
	return err
}

// begin checks the start of a call, and decides its result.
func (h *outageHistory) begin(records []*kgo.Record) (d time.Duration, fails bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.running++
	if h.startsIn && h.db.from.IsZero() {
		h.db.from = time.Now()
	}
	first := records[0]
	if first.Topic != topic {
		for _, r := range records {
			h.otherStarted = max(h.otherStarted, r.Offset+1)
		}
		return handlerTime, false
	}
	for _, r := range records {
		if id := (recordID{r.Partition, r.Offset}); h.states[id] == nil {
			h.states[id] = new(recordState)
			h.started[r.Partition]++
		}
	}
	if state := h.states[recordID{first.Partition, first.Offset}]; h.Applies("backoffs", state.failures > 0 && !h.interrupted) {
		waited := time.Since(state.failedAt)
		assert.GreaterOrEqual(h.t, waited, max(h.backoff, min(100*time.Millisecond<<min(state.failures-1, 10), 10*time.Second)), "a backoff is shortened")
		stalled := h.db.kind == outage && (!h.cfg.IsolateKeys || h.db.isFaulty()) // afterwards, a probe waits with the backlog before it
		assert.False(h.t, h.Applies("copies", waited > 2*time.Second && stalled) && h.polled[first], "a waiting record keeps its response")
	}
	assert.False(h.t, h.db.from.IsZero() && !h.polled[first], "the healthy path copies")
	if h.db.fails(h.chance, records) {
		return h.db.vary(h.chance, h.db.failAfter), true
	}
	return h.db.vary(h.chance, handlerTime), false
}

func (h *outageHistory) giveUp(_ context.Context, e *rcworker.HandlerError) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.givenUp++
	h.finish(e.Records)
	return nil
}

func (h *outageHistory) finish(records []*kgo.Record) {
	for _, r := range records {
		state := h.states[recordID{r.Partition, r.Offset}]
		if state.finished {
			assert.False(h.t, h.mustNotRepeat, "%d@%d is repeated after a clean stop", r.Partition, r.Offset)
			continue
		}
		state.finished = true
		h.finished[r.Partition]++
		if state.failures > 0 {
			h.failing--
		}
	}
}
