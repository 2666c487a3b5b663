package rcworker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/produced"
	"example.com/readcommitted/rcworker/internal/tracker"
)

// This file takes marks from the tracker through the markGate to the consumer, and decides what the failure of a
// produced record means for them.

// errHandedOver ends the context of a drained partition.
var errHandedOver = fmt.Errorf("the partition was handed over: %w", context.Canceled)

// markLocked passes the finished records to the consumer, which commits them at its interval. If produced records are
// buffered, it only starts the wait for those.
func (w *Worker) markLocked() {
	if w.transactor != nil {
		w.tracker.TakeMarks() // the transactions have the offsets
		return
	}
	w.releaseMarksLocked()
	if !w.gate.admits() {
		return
	}

	if !w.describesAtMark && w.ledger.Used() { // the earlier marks lack such a description; see annotateLocked
		w.describesAtMark = true
		w.tracker.MarkAgain()
	}
	var marks []partitionMark
	for _, r := range w.tracker.TakeMarks() {
		p := w.tracker.Partition(tracker.Key{Topic: r.Topic, Partition: r.Partition})
		if w.cfg.IsolateKeys {
			w.annotateLocked(p, r)
		}
		marks = append(marks, partitionMark{p, r})
	}
	w.gate.enter(marks, w.tracker.Acknowledged())
	w.releaseMarksLocked()
}

// releaseMarksLocked gives the consumer the marks that have passed the gate. It reports whether further marks are queued.
func (w *Worker) releaseMarksLocked() bool {
	marks, queued := w.gate.release()
	records := make([]*kgo.Record, 0, len(marks))
	for _, m := range marks {
		if pc, assigned := w.contexts[m.partition]; assigned && !pc.lostOutput {
			records = append(records, m.record)
		}
	}
	w.consumer.MarkCommitRecords(records...)
	return queued
}

func (w *Worker) onProduceSettled() {
	w.mu.Lock()
	defer w.mu.Unlock()
	// Without queued marks, no handler has made progress. The signal would cause a poll, and so hide stuck handlers from
	// MaxPollInterval for as long as another goroutine produces.
	if w.releaseMarksLocked() {
		signal(w.progressed)
	}
	if w.tracker.CommitDue() {
		signal(w.commitDue)
	}
	w.changed.Broadcast()
}

// awaitOutputsLocked marks drained partitions, and waits for the records that they may have produced. The removal of
// a partition would drop its mark. It would also end the context of such a record, and so fail those of other partitions.
func (w *Worker) awaitOutputsLocked(partitions []*tracker.Partition, kind drainKind, timeout time.Duration) error {
	last := w.gate.nextSet()
	// The rebalance of idle partitions must not wait for a topic that is down, because the whole group waits too.
	mayHaveOutputs := kind.closesProducer || w.gate.holdsAny(partitions) || slices.ContainsFunc(partitions, (*tracker.Partition).HasUnmarkedWork)
	done := func() bool {
		w.markLocked()
		return w.gate.isShut() || w.gate.hasPassed(last)
	}
	if done() || !mayHaveOutputs || !w.ledger.Used() {
		return nil
	}

	flushing, endFlush := context.WithCancel(context.Background())
	var flusher sync.WaitGroup
	defer flusher.Wait()
	defer endFlush()
	flusher.Go(func() { _ = w.consumer.Flush(flushing) }) // it only ends kgo.ProducerLinger; the ledger has the results
	if w.awaitLocked(timeout, done) {
		return nil
	}
	return fmt.Errorf("%w (%v): the latest inputs may be repeated, because %s", ErrDrainTimeout, w.cfg.DrainTimeout, w.undeliveredText())
}

// marksWaitSinceLocked returns the zero time unless finished inputs wait for produced records.
func (w *Worker) marksWaitSinceLocked() time.Time { return w.gate.waitingSince(w.tracker.HasMarks()) }

// undeliveredText says why marks wait.
func (w *Worker) undeliveredText() string {
	topics := w.ledger.AwaitedTopics()
	if len(topics) == 0 {
		return "the promise of a produced record has not returned"
	}
	return "records for topic " + listFirst(topics) + " are not delivered yet; records that no commit should wait for need a client of their own"
}

// cancelCalls ends the context of a partition's calls, and so that of their buffered records.
func (w *Worker) cancelCalls(pc partitionContext, cause error) {
	w.ledger.Cancelling(cause)
	pc.cancel(cause)
}

func (w *Worker) onProduceFailure(f produced.Failure) {
	byWorker := errors.Is(f.Cause, ErrDrainTimeout) || errors.Is(f.Cause, ErrPartitionLost) || errors.Is(f.Cause, errHandedOver)
	ofGivenUpCall := byWorker && !f.ForAnother
	if f.Unseen && errors.Is(f.Err, kgo.ErrClientClosed) {
		w.log.unsent.warn("topic", f.Topic)
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.gate.isShut():
	case errors.Is(f.Err, kgo.ErrClientClosed):
		// The record is from after the last drain, so no commit has relied on it. A goroutine that produces all the time
		// must not fail every stop.
		w.gate.close()
	case ofGivenUpCall && !w.cfg.MixPartitions:
		// The input belongs to a partition whose context has ended. Its handler may have returned nil all the same.
		for p, pc := range w.contexts {
			pc.lostOutput = pc.lostOutput || pc.ctx.Err() != nil
			w.contexts[p] = pc
		}
	case ofGivenUpCall && errors.Is(f.Cause, ErrPartitionLost): // all partitions of the mixed batch were lost together
	case byWorker:
		// The input may belong to a partition that the member keeps. A promise cannot be expected to make up for the worker.
		w.stopAtLostOutputLocked(fmt.Errorf("a record for topic %s was cancelled with those of a partition that the member has given up (%s)", f.Topic, f.Cause.Error()))
	case f.Unseen:
		w.stopAtLostOutputLocked(fmt.Errorf("a record for topic %s was not delivered: %w; "+
			"to handle such a failure, use ProduceSync, and do not cancel the context of a buffered record", f.Topic, f.Err))
	}
	w.changed.Broadcast()
}

// stopAtLostOutputLocked commits no further input, because any of the unmarked ones may be that of the output.
func (w *Worker) stopAtLostOutputLocked(err error) {
	w.gate.close()
	w.failLocked(fmt.Errorf("the latest inputs will be repeated, because %w", err))
}
