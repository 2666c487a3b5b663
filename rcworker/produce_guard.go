package rcworker

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/produced"
)

// produceGuard is the first produce hook of the worker's client. It takes no lock, because the application's logger may
// produce, and the worker logs under Worker.mu.
type produceGuard struct{ w *Worker }

// OnProduceRecordBuffered refuses a record that nobody waits for. A commit would not wait for it, and in a Transform it would
// join whichever transaction is open.
func (g produceGuard) OnProduceRecordBuffered(r *kgo.Record) {
	switch {
	case produced.Admit(r):
		return
	case g.w.cfg.Transform != nil:
		g.stop(r, fmt.Errorf("a record for topic %q was produced through Worker.Consumer, which is not exactly once; "+
			"return it from Transform, or use a kgo.Client of your own", r.Topic))
	case !g.w.ran.Load() && callOf(r) == nil: // no input depends on it
		return
	default:
		g.stop(r, fmt.Errorf("a record for topic %q was produced through Worker.Consumer, and no commit would wait for it; "+
			"use rcworker.Produce or rcworker.ProduceSync in a handler, and elsewhere a kgo.Client of your own", r.Topic))
	}
	r.Topic = "" // kgo fails it
}

// lostSequenceErrors reach a record only under kgo.StopProducerOnDataLossDetected.
var lostSequenceErrors = []error{kerr.OutOfOrderSequenceNumber, kerr.UnknownProducerID, kerr.InvalidProducerIDMapping, kerr.InvalidProducerEpoch}

// OnProduceRecordUnbuffered stops Run at a failure that lasts for the client's life. A handler would retry forever, or give up
// each input.
func (g produceGuard) OnProduceRecordUnbuffered(r *kgo.Record, err error) {
	if err == nil || g.w.cfg.Transform != nil { // a transaction has its own rules
		return
	}
	if r.Context.Err() != nil {
		g.w.cancelled.failed.Add(1)
	}
	switch {
	case r.Topic == g.w.cfg.DeadLetterTopic: // so has a dead letter
	case errors.Is(err, kerr.UnknownTopicID):
		g.stop(r, fmt.Errorf("%w; the topic was deleted or recreated, and a restart writes to the new one", failureOf(r, err)))
	case errors.Is(err, kerr.ClusterAuthorizationFailed): // Kafka gives a producer ID only to a client that may write to some topic
		g.stop(r, fmt.Errorf("%w; grant WRITE on the topic, and restart", failureOf(r, err)))
	case slices.ContainsFunc(lostSequenceErrors, func(lost error) bool { return errors.Is(err, lost) }):
		g.stop(r, fmt.Errorf("%w; the producer has stopped, so restart", failureOf(r, err)))
	}
}

// callOf returns nil unless r has a handler's context.
func callOf(r *kgo.Record) *callContext {
	c, _ := r.Context.Value(callKey{}).(*callContext)
	return c
}

// stop includes the worker whose handler has produced r. That is a replay, if its handler uses the service's client.
func (g produceGuard) stop(r *kgo.Record, err error) {
	if c := callOf(r); c != nil {
		c.w.stop.halt(err)
	}
	g.w.stop.halt(err)
}

// applyHaltLocked stops Run and all commits if stop.halt has been called. It runs soon after that call, and before any
// attempt ends, so that no commit passes the input of the handler that has caused it.
func (w *Worker) applyHaltLocked() {
	if w.stop.halted.Err() != nil {
		w.engine.haltLocked(context.Cause(w.stop.halted))
	}
}

func (w *Worker) applyHalt() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.applyHaltLocked()
}
