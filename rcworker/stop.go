package rcworker

import (
	"cmp"
	"context"
	"errors"
)

// stop has what ends Run, and what Run then returns. Worker.mu guards all but halt and halted.
type stop struct {
	// halt stops Run and all commits, for a caller that must not take Worker.mu; see Worker.applyHaltLocked.
	halt   context.CancelCauseFunc
	halted context.Context

	cause    stopCause
	endPolls context.CancelFunc // does nothing before Run
	// isDraining is set once the polls have ended.
	isDraining bool
	// handoverErr is the first loss or failed handover since the last assignment that preceded the stop.
	handoverErr error
}

func newStop() stop {
	halted, halt := context.WithCancelCause(context.Background())
	return stop{halt: halt, halted: halted, endPolls: func() {}}
}

// beginPolls ends them at once if the worker has failed before Run.
func (s *stop) beginPolls(end context.CancelFunc) {
	s.endPolls = end
	if s.cause.err != nil {
		end()
	}
}

func (s *stop) beginDrain() { s.isDraining = true }

func (s *stop) handoverFailed(err error) { s.handoverErr = cmp.Or(s.handoverErr, err) }

// rejoined follows an assignment. An earlier loss must not fail a later clean stop. But during a stop, Run must still report
// that records may be repeated.
func (s *stop) rejoined() {
	if !s.isDraining {
		s.handoverErr = nil
	}
}

func (s *stop) result(drainErr, shutdownErr error) error {
	return errors.Join(s.cause.err, s.cause.advice(), drainErr, cmp.Or(shutdownErr, s.handoverErr))
}
