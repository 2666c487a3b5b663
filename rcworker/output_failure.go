package rcworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker/internal/tracker"
)

// This file decides what a failed record means for the commits. The worker does not know the input of an output. So if nobody
// else handles the failure, it commits no further input, and stops Run. The first row that applies decides:
//
//	The record                                       The worker
//	was cancelled with its own partition             goes on: that partition gets no further mark, so the input repeats
//	is for a recreated topic                         stops: each later record would fail too, and become a dead letter
//	was passed to ProduceSync                        goes on: the caller has the error
//	was dropped by the close of the worker's client  commits no more, without an error: no commit has relied on it
//	has failed for a mistake; see adviceForMistake   stops: a promise cannot be expected to make up for that
//	has no promise                                   stops
//	has a promise, or came through Kgo()             goes on: the failure is the program's to handle

// outputFailure is a record that was not delivered.
type outputFailure struct {
	*output
	err error
	// cause is that of the record's own ended context. It is nil if kgo has failed the record with an earlier one of its
	// partition, or if the hooks could not see the context of its Produce.
	cause error
}

// wasCancelled includes a deadline.
func (f outputFailure) wasCancelled() bool {
	return errors.Is(f.err, context.Canceled) || errors.Is(f.err, context.DeadlineExceeded)
}

func (f outputFailure) wasClosed() bool { return errors.Is(f.err, kgo.ErrClientClosed) }

// wasGivenUp reports whether the worker has cancelled the record together with the calls of its partition.
func (f outputFailure) wasGivenUp() bool {
	return f.wasCancelled() && (errors.Is(f.cause, ErrDrainTimeout) || errors.Is(f.cause, ErrPartitionLost) || errors.Is(f.cause, errHandedOver))
}

func (o *output) onFailure(err error) {
	w, r := o.owner(), o.record
	w.mu.Lock() // before the contexts are read, because a loss ends those of all partitions under this lock
	defer w.mu.Unlock()
	f := outputFailure{o, err, cmp.Or(context.Cause(o.ctx), context.Cause(cmp.Or(r.Context, o.ctx)))}
	hasNoPromise := o.route == viaProduce && o.promise == nil
	if o.route == viaKgo {
		w.log.viaKgo.warn("topic", r.Topic, "err", err)
	} else if hasNoPromise && (f.wasGivenUp() || f.wasClosed()) {
		w.log.unsent.warn("topic", r.Topic)
	}

	advice := ""
	switch {
	case f.wasGivenUp(), o.route == viaProduceSync && f.wasCancelled() && f.cause != nil:
		o.watcher.noteCancellation() // the records behind it fail next
	case errors.Is(err, kerr.UnknownTopicID) && r.Topic != w.cfg.DeadLetterTopic: // kgo keeps a topic's first ID; see reopenTopic
		advice = "the topic was deleted or recreated, and a restart writes to the new one"
	case o.route == viaProduceSync:
	case f.wasClosed() && w == o.watcher.w: // a goroutine that produces all the time must not fail every stop
		w.gate.close()
	default:
		advice = f.adviceForMistake()
		if advice == "" && hasNoPromise {
			advice = "another record of its batch may be the cause; ProduceSync or a Transform names the input"
		}
	}
	if advice != "" {
		w.stopAtLostOutputLocked(fmt.Errorf("a record for topic %s was not delivered: %w (it has %d bytes); %s", r.Topic, err, tracker.SizeOf(r).Bytes, advice))
	}
}

// adviceForMistake returns "" unless the record has failed only because of a worker, or of the way in which it was produced.
func (f outputFailure) adviceForMistake() string {
	switch {
	case f.wasClosed():
		return "it was produced through the client of another worker, which has stopped, so use rcworker.Produce"
	case !f.wasCancelled():
		return ""
	case f.cause == nil && f.watcher.cancellations.Load() != f.cancellations: // kgo fails a partition's buffered records together
		return "it was cancelled with those of a partition that the member has given up, or with a ProduceSync to its topic whose context has ended"
	case f.route == viaKgo && f.call != nil && errors.Is(f.cause, context.Canceled):
		// That is a "defer cancel()". A cancellation with a cause, as by an errgroup, has a caller who waits for the result.
		return "the handler has cancelled its context, so use rcworker.Produce in place of Kgo()"
	default:
		return ""
	}
}

// stopAtLostOutputLocked commits no further input, because any of the unmarked ones may be that of the output.
func (w *Worker) stopAtLostOutputLocked(err error) {
	if !w.gate.isShut() {
		w.gate.close()
		w.failLocked(fmt.Errorf("the latest inputs will be repeated, because %w", err))
		w.changed.Broadcast()
	}
}
