package clientcheck

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"example.com/readcommitted/internal/clientcase"
)

// trial decides one case, in one or two attempts.
type trial struct {
	*clientcase.Case
	recording *clientcase.Recording
	command   []string
	limits    limits
	habits    habits

	attempts []*observation
	err      error // ended the latest attempt before the program ran
	took     time.Duration
}

// try makes an attempt. A second one is patient, and the caller runs nothing beside it.
func (t *trial) try(ctx context.Context) {
	began := time.Now()
	seen, err := (&attempt{trial: t, patient: len(t.attempts) > 0}).run(ctx)
	t.took += time.Since(began)
	t.err = err
	if err == nil {
		t.attempts = append(t.attempts, seen)
	}
}

func (t *trial) last() *observation { return t.attempts[len(t.attempts)-1] }

// needsSecondAttempt reports whether the first attempt proved neither a failure nor a pass.
func (t *trial) needsSecondAttempt() bool {
	if t.err != nil || len(t.attempts) != 1 || t.last().ending == interrupted {
		return false
	}
	seen := t.last()
	faults := t.faults(seen)
	if slices.ContainsFunc(faults, func(f fault) bool { return !f.kind.needsConfirmation() && !f.kind.isWarning() }) {
		return false
	}
	return slices.ContainsFunc(faults, func(f fault) bool { return f.kind.needsConfirmation() }) || t.undecided(seen) != ""
}

// provedFaults returns the faults of the last attempt that need no confirmation, or that the first
// attempt had too. Beside a leak, records that were skipped need none either.
func (t *trial) provedFaults() []fault {
	faults := t.faults(t.last())
	leaks := slices.ContainsFunc(faults, func(f fault) bool { return f.kind == kindLeak })
	skipped, _ := t.splitMissing(t.last())
	return slices.DeleteFunc(faults, func(f fault) bool {
		if f.kind == kindLost && slices.Contains(t.last().partial, f.at) { // the handler may print less than the log
			return true
		}
		if leaks && f.kind == kindLost && slices.Contains(skipped, f.at) {
			return false
		}
		return f.kind.needsConfirmation() && (len(t.attempts) < 2 || !slices.ContainsFunc(t.faults(t.attempts[0]), f.confirms))
	})
}

// undecided explains why an attempt did not run the case to its end, or returns "".
func (t *trial) undecided(seen *observation) string {
	switch {
	case seen.ending == interrupted:
		return "interrupted"
	case seen.ending == flooded:
		return fmt.Sprintf("the program printed more than %d MiB", maxOutputBytes>>20)
	case seen.ending == neverFetched:
		return fmt.Sprintf("the program sent no Fetch within %v", t.limits.start)
	case t.Focus == clientcase.SlowHandler && seen.ending == completed && len(seen.values.counts) > 0:
		return ""
	case t.endedWhenIdle(seen):
		return ""
	case len(t.missing(seen)) == 0 && (t.Focus != clientcase.FinalCommit || seen.ending != exited && seen.activity.waiting()):
		return ""
	case t.readsOnePartition(seen) && (!seen.activity.grouped || len(t.attempts) > 1):
		return ""
	case seen.ending == exited:
		return "the program ended with " + seen.exitStatus + " before the end of the case"
	case seen.busyPrinting():
		return fmt.Sprintf("the program printed more than %d MiB, and did not finish the case in time; log less, or raise --slow", heavyOutputBytes>>20)
	case t.Focus == clientcase.Control && len(seen.values.counts) == 0 && (!seen.stdout.isBlank() || !seen.stderr.isBlank()):
		return "the program printed lines, but none holds a value"
	default:
		return "the program did not finish the case in time; flush each line, or raise --slow"
	}
}

// doubt explains why the program's way of printing could hide or mimic a fault, or returns "".
func (t *trial) doubt(seen *observation) string {
	switch {
	case seen.values.raw:
		return "the program prints the bytes of Fetch responses, whose IDs look like delivered records"
	case len(seen.partial) > 0 && t.Focus != clientcase.SlowHandler:
		return "the program prints each ID more than once, and some may be only from a log; turn its debug log off, or send it to the other stream"
	case t.habits.buffered && seen.activity.uncommitted && len(t.recording.Partitions[0].Phases) > 1:
		return "the program would not show an early record; flush each line"
	default:
		return t.markerDoubt(seen)
	}
}

func (t *trial) firstLSO() int64 { return t.recording.Partitions[0].Phases[0].LastStableOffset }

// awaitsCommit reports whether a group member that waits at the LSO may yet send the commit that
// the case is about.
func (t *trial) awaitsCommit(activity *activity, now time.Time) bool {
	matters := t.Focus == clientcase.FinalCommit || t.Focus == clientcase.OpenCommit && activity.held
	if !matters || !activity.grouped || !activity.waiting() {
		return false
	}
	p, lso := &activity.partitions[0], t.firstLSO()
	decided := p.commit > lso || p.commit == lso && t.Focus == clientcase.FinalCommit
	return !decided && now.Sub(p.waitingSince) < t.limits.commit
}

// readsOnePartition reports whether the program read one of several partitions to its end, and
// fetched no other.
func (t *trial) readsOnePartition(seen *observation) bool {
	fetched := slices.DeleteFunc(slices.Clone(seen.activity.partitions), func(p partitionActivity) bool { return !p.fetched() })
	skipped, unreached := t.splitMissing(seen)
	return len(seen.activity.partitions) > 1 && len(fetched) == 1 && len(skipped)+len(unreached) == 0
}

// learnHabits returns how the program printed in the control case, which it has passed.
func (t *trial) learnHabits() habits {
	seen := t.last()
	h := habits{
		stderr: seen.onStderr, buffered: seen.ending == noProgress && seen.beforeStop == 0,
		minCopies: min(seen.values.counts[clientcase.Record{Offset: 0}], seen.values.counts[clientcase.Record{Offset: 1}]), // SIGINT may cut off later ones
		copies:    slices.Max(slices.Collect(maps.Values(seen.values.counts))),
	}
	offsets := t.recording.Partitions[0].Committed
	for i := 1; i < len(offsets); i++ {
		h.lines = max(h.lines, seen.values.linesBetween(offsets[i-1], offsets[i]))
	}
	return h
}
