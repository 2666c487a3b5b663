package audit

// A Fetch that races with Kafka's cleaner can jump over records, omit an aborted transaction or list one twice,
// although the replica is healthy. This file repeats requests to tell such a response from a faulty replica.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/contexts"
)

// repeatWaits precede the repetitions of a request. Responses can stay wrong for as long as the cleaner swaps segments.
var repeatWaits = []time.Duration{0, 250 * time.Millisecond, 750 * time.Millisecond}

// repetition sends the request of a wrong response again, and reports whether the new one has the same fault.
type repetition func() (wrong bool, err error)

// persists reports whether the response is wrong after each of the waits.
func (again repetition) persists(ctx context.Context, waits []time.Duration) (bool, error) {
	for _, wait := range waits {
		if !contexts.Sleep(ctx, wait) {
			return false, ctx.Err()
		}
		if wrong, err := again(); err != nil || !wrong {
			return false, err
		}
	}
	return true, nil
}

// reportResponse records a wrong response: as a finding if it persists, and otherwise as a transient one.
func (a *auditor) reportResponse(ctx context.Context, v model.Violation, again repetition) error {
	f := a.findingOf(v)
	if a.result.has(f) {
		return nil
	}
	waits := repeatWaits
	if a.result.violates(f.Rule) { // the replica is known to have this kind of fault
		waits = waits[:1]
	}
	persists, err := again.persists(ctx, waits)
	switch {
	case err != nil:
		return err
	case persists:
		return a.reportFinding(ctx, f)
	}
	if err := a.findLeader(ctx, 0); err != nil { // the evidence must be from one replica
		return err
	}
	a.result.addTransient(f)
	return nil
}

// refetch sends a request again. It waits out empty responses below the LSO, which would make any fault seem transient.
func (s *source) refetch(ctx context.Context, spec fetchSpec) (*response, error) {
	spec.limits.sequential = false
	if spec.isolation == model.ReadUncommitted {
		return s.fetch(ctx, spec, needData)
	}
	return s.fetch(ctx, spec, spec.offset)
}

// repeatViolation returns the repetition for a violation that check has found in the response to spec.
func (s *source) repeatViolation(ctx context.Context, spec fetchSpec, v model.Violation, check func(*response) []model.Violation) repetition {
	same := func(other model.Violation) bool {
		return other.Invariant == v.Invariant && other.Offset == v.Offset && other.Severity == v.Severity
	}
	return func() (bool, error) {
		r, err := s.refetch(ctx, spec)
		return err == nil && slices.ContainsFunc(check(r), same), err
	}
}

// repeatDrop returns the repetition for a committed batch that clients would not deliver.
func (a *auditor) repeatDrop(ctx context.Context, c claim) repetition {
	return func() (bool, error) {
		r, err := a.refetch(ctx, c.spec)
		if err != nil || r.end <= c.batch.Base {
			return false, err
		}
		if bySet, byQueue := r.delivers(&c.batch); bySet && byQueue {
			return false, nil
		}
		err = a.requireUnchanged(ctx, &c.batch)
		if errors.Is(err, errLogChanged) { // the cleaner has removed it since, so this response is right
			return false, nil
		}
		return true, err
	}
}

// repeatLeak returns the repetition for an aborted batch that clients would deliver. In a growing log, the same request
// gets a longer response, for which even a faulty index may list the transaction. So it also requests the batch alone.
func (s *source) repeatLeak(ctx context.Context, c claim) repetition {
	return func() (bool, error) {
		for _, spec := range []fetchSpec{c.spec, {model.ReadCommitted, c.batch.Last, oneBatch}} {
			r, err := s.refetch(ctx, spec)
			if err != nil {
				return false, err
			}
			if bySet, byQueue := r.delivers(&c.batch); bySet || byQueue {
				return true, nil
			}
		}
		return false, nil
	}
}

// fetch is like [source.receive], but a gap at the start of a read_uncommitted response needs a second response that
// agrees. Those responses are the reference for all checks, so a jump would look like a lost marker or record.
func (s *source) fetch(ctx context.Context, spec fetchSpec, heldBackAt int64) (*response, error) {
	r, err := s.receive(ctx, spec, heldBackAt)
	if err != nil || spec.isolation == model.ReadCommitted || r.start() <= spec.offset || r.continues {
		return r, err
	}
	second, err := s.receive(ctx, fetchSpec{spec.isolation, spec.offset, oneBatch}, needData)
	if err != nil || len(second.all) == 0 || second.start() >= r.start() {
		return r, err
	}
	return s.recoverFromJump(ctx, r, second)
}

// recoverFromJump records that a response has jumped over the first batch of a later one, and returns a right response.
func (s *source) recoverFromJump(ctx context.Context, jumped, later *response) (r *response, err error) {
	s.ahead.discard()
	spec, skipped := jumped.spec, &later.all[0]
	spec.limits.sequential = false
	f := Finding{
		Rule: model.RuleJavaClientResult, Broker: s.target().node, Offset: skipped.Base, Consequence: "consumers skip records or markers",
		Expected: fmt.Sprintf("the response begins with batch %d..%d, which a later request has returned", skipped.Base, skipped.Last),
		Observed: fmt.Sprintf("Fetch at %d at read_uncommitted began at offset %d", spec.offset, jumped.start()),
	}
	persists, err := repetition(func() (wrong bool, err error) {
		r, err = s.receive(ctx, spec, needData)
		if err != nil || r.start() <= later.start() {
			return false, err
		}
		later, err = s.receive(ctx, later.spec, needData) // the cleaner may have removed the batch since
		return err == nil && len(later.all) > 0 && later.start() < r.start(), err
	}).persists(ctx, repeatWaits)
	switch {
	case err != nil:
		return nil, err
	case persists:
		return later, s.jumps.add(f)
	}
	s.jumps.addTransient(f)
	return r, nil
}
