package rcworker

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/produced"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker/internal/outbox"
	"example.com/readcommitted/rcworker/internal/tracker"
)

// marker is the [engine] of Config.Handle and Config.HandleBatch. It marks finished records once their outputs are written,
// and the consumer commits the marks.
type marker struct {
	w *Worker

	describer   *describer
	ledger      *produced.Ledger // of Produce
	resendTurns resendTurns
	abandoned   abandonedWrites
	backlog     backlog
	throttles   throttleHook

	// These have capacity 1.
	commitAgain chan struct{} // an auto-commit may succeed with less metadata
	erasureDue  chan struct{}
	flushDue    chan struct{}

	// These are guarded by Worker.mu:
	gate  markGate
	syncs deliveryWatch // the records of ProduceSync, for which no mark waits
	// describesAtMark is set by the first mark after anything was produced; see annotateLocked.
	describesAtMark bool
	// erasures has the partitions that are on hold for a description. A value is nil before the partition's first record.
	erasures map[*tracker.Partition]*kgo.Record
}

func newMarker(w *Worker) *marker {
	m := &marker{
		w: w, describer: newDescriber(), erasures: make(map[*tracker.Partition]*kgo.Record),
		commitAgain: make(chan struct{}, 1), erasureDue: make(chan struct{}, 1), flushDue: make(chan struct{}, 1),
	}
	m.ledger = produced.NewLedger(m.onProduceSettled)
	m.gate.outputs.ledger = m.ledger
	m.syncs.ledger = produced.NewLedger(func() {})
	return m
}

func (m *marker) connect(values *rcconsumer.Options, opts []kgo.Opt) (*rcconsumer.Consumer, error) {
	own := []kgo.Opt{kgo.AutoCommitMarks(), kgo.WithHooks(&m.throttles), produced.Option{Opt: kgo.WithHooks()}}
	return rcconsumer.New(slices.Concat(opts, m.isolationOptions(values), own)...)
}

func (m *marker) start(run runContexts, running *sync.WaitGroup) {
	running.Go(func() { m.commitEarly(run.background) })
	running.Go(func() { m.runFlushes(run.background) })
	running.Go(func() { m.eraseDescriptions(run.polling) })
}

func (m *marker) addLocked(p *tracker.Partition, records []*kgo.Record) {
	m.scheduleErasureLocked(p, records[0])
}

func (m *marker) outlasts(error) bool { return false }

func (m *marker) isStaleLocked(*tracker.Job) bool { return false }

func (m *marker) call(ctx context.Context, jobs []*tracker.Job) (attemptResult, error) {
	result := attemptResult{outcome: handled, evidence: tracker.Succeeded}
	if handle := m.w.cfg.Handle; handle != nil {
		return result, handle(ctx, jobs[0].Records[0])
	}
	return result, m.w.cfg.HandleBatch(ctx, recordsOf(jobs))
}

func (m *marker) producer() (*marker, error) { return m, nil }

func (m *marker) hasProduced() bool { return m.ledger.Used() }

func (m *marker) deadLetter(ctx context.Context, failure *HandlerError) attemptResult {
	return giveUp(ctx, failure, deadLettered, "DeadLetterTopic", m.w.deadLetters.write)
}

func (m *marker) endAttemptLocked(_ *tracker.Job, _ outcome, _ outbox.Outputs, now time.Duration) {
	if m.backlog.mayHaveFilled() {
		m.updateBacklogLocked(now)
	}
}

func (m *marker) retryLocked(_ []*tracker.Job, backoff time.Duration, retry func()) {
	time.AfterFunc(backoff, retry)
}

func (m *marker) noteHealth(rcconsumer.Health) {}

// flushLocked leaves the commit to handOver, or at a stop to the consumer's Shutdown.
func (m *marker) flushLocked(partitions []*tracker.Partition, kind drainKind, deadline time.Duration) (outputsErr, commitErr error) {
	return m.awaitOutputsLocked(partitions, kind, deadline+m.w.cancelGrace-m.w.now()), nil
}

func (m *marker) removeLocked(p *tracker.Partition) { delete(m.erasures, p) }

// handOver commits, because the next owner starts at the committed offset once the revocation's callback returns.
func (m *marker) handOver(ctx context.Context, revoked map[string][]int32) error {
	return errors.Join(m.commitMarks(ctx), m.forget(revoked))
}

func (m *marker) forget(partitions map[string][]int32) error { return m.describer.forget(partitions) }

func (m *marker) repeatsInputsLocked() bool { return m.gate.isShut() }

// stop has nothing to do, because the goroutines end with their contexts.
func (m *marker) stop(context.Context) {}

func (m *marker) closeLocked() { m.gate.close() }
