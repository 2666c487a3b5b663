package clientcheck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/clientcase"
)

// reasonNotApplicable is the reason of a case that cannot test the program.
const reasonNotApplicable = "not-applicable"

const omissionNote = "that list lacks an aborted transaction, which is a fault of Apache Kafka: see docs/kafka-faults.md#omitted-transactions"

// inapplicable explains why a finished attempt without faults proves nothing, or returns "".
func (t *trial) inapplicable(seen *observation) string {
	switch {
	case seen.activity.omission != nil: // the start offset only serves to cause it
		return ""
	case t.ignoresStart(seen) && t.Focus == clientcase.Latest:
		return "the program did not start at the end; give it {reset}"
	case t.ignoresStart(seen):
		return fmt.Sprintf("the program did not start at offset %d; give it {group} or {offset}", t.Start)
	case t.Focus == clientcase.Omission:
		return "no response omitted a transaction at the program's fetch offsets and sizes; use a fetch size of 1 MiB"
	case t.readsOnePartition(seen):
		return "the program reads only one partition"
	case seen.activity.held:
		return "the program ends when it is idle; it must run until SIGINT"
	case (t.Focus == clientcase.OpenCommit || t.Focus == clientcase.SlowHandler) && !seen.activity.grouped:
		return "the program is not in a group"
	case t.Focus == clientcase.OpenCommit && seen.activity.partitions[0].heldCommit == noCommit:
		return fmt.Sprintf("the program did not commit within %v", t.limits.commit)
	case t.Focus == clientcase.SlowHandler && len(t.missing(seen)) == 0:
		return "the program does not print whole values, so its output never blocked"
	}
	return ""
}

// result returns the verdict on the attempts so far.
func (t *trial) result() conformance.Result {
	r := newResult(t.Case)
	r.Duration = t.took
	if t.err != nil {
		return notStarted(r, t.err)
	}
	seen := t.last()
	proved := t.provedFaults()
	undecided := t.undecided(seen)
	switch {
	case t.Focus != clientcase.Control && slices.ContainsFunc(proved, func(f fault) bool { return !f.kind.isWarning() }):
		r.Outcome = conformance.Fail
		if t.Focus == clientcase.Omission {
			r.Outcome = conformance.Warn
		}
	case seen.ending == interrupted:
		return inconclusive(r, conformance.CauseInterrupted, undecided)
	case seen.values.raw, len(seen.partial) > 0 && t.doubt(seen) != "":
		r = inconclusive(r, conformance.CauseClient, t.doubt(seen))
		proved = nil
	case t.skippedOtherRecords():
		r = inconclusive(r, conformance.CauseUnconfirmed, "the two attempts skipped different records")
		proved = nil
	case undecided != "":
		r = inconclusive(r, conformance.CauseClient, undecided)
		proved = nil
	case t.unconfirmedLoss() != nil:
		seen = t.attempts[0]
		r = inconclusive(r, conformance.CauseUnconfirmed, "one of two attempts skipped records")
		proved = nil
	case t.inapplicable(seen) != "":
		r.Outcome = conformance.Skip
		r.Reason = reasonNotApplicable
		r.Detail = t.inapplicable(seen)
		return r
	case t.doubt(seen) != "":
		r = inconclusive(r, conformance.CauseClient, t.doubt(seen))
		proved = nil
	case len(proved) > 0:
		r.Outcome = conformance.Warn
	default:
		r.Outcome = conformance.Pass
		r.Facts = t.unconfirmed()
		r.Flaky = len(r.Facts) > 0
		if slices.ContainsFunc(sortRecords(seen.values.counts), func(r clientcase.Record) bool { return t.printedAgain(seen, r) }) {
			r.Facts = append(r.Facts, "printed a value again without fetching it again")
		}
		r.Reason = strings.Join(r.Facts, "; ")
		return r
	}
	if len(proved) > 0 {
		r.Reason = strings.Join(kinds(proved), "+")
	}
	r.Findings = []conformance.Finding{t.finding(r.Outcome, seen, proved)}
	return r
}

// unconfirmedLoss returns the records that the first attempt skipped, although the second
// delivered them. Patience does not explain that.
func (t *trial) unconfirmedLoss() []clientcase.Record {
	if t.Focus == clientcase.SlowHandler {
		return nil
	}
	skipped, _ := t.splitMissing(t.attempts[0])
	return skipped
}

// skippedOtherRecords reports whether both attempts skipped records, and began with different ones.
func (t *trial) skippedOtherRecords() bool {
	first := t.unconfirmedLoss()
	second, _ := t.splitMissing(t.last())
	return len(first) > 0 && len(second) > 0 && first[0] != second[0]
}

// unconfirmed describes the faults that only one attempt had, apart from those of impatience.
func (t *trial) unconfirmed() (facts []string) {
	for _, seen := range t.attempts {
		for _, f := range t.faults(seen) {
			if f.kind != kindLost && f.kind != kindStall {
				facts = append(facts, fmt.Sprintf("%s in one of two attempts", f.kind))
			}
		}
	}
	return facts
}

// restsOnLines reports whether a proved fault could also be a log line of the program.
func (t *trial) restsOnLines() bool {
	return slices.ContainsFunc(t.provedFaults(), func(f fault) bool { return f.kind == kindMarker || f.kind == kindRepeat })
}

// leakLines returns the line in which the first aborted record was found, if there is one.
func (t *trial) leakLines() []string {
	for _, f := range t.provedFaults() {
		if f.kind == kindLeak {
			return []string{t.last().values.lines[f.at]}
		}
	}
	return nil
}

// needsStdout reports whether the end of stdout may explain a finding.
func (t *trial) needsStdout() bool {
	seen := t.last()
	switch {
	case seen.stdout.isBlank():
		return false
	case t.Focus == clientcase.Control, seen.ending == exited && seen.stderr.isBlank():
		return true
	default:
		return (t.restsOnLines() || t.doubt(seen) != "") && !seen.onStderr
	}
}

func kinds(faults []fault) (names []string) {
	for _, f := range faults {
		names = append(names, string(f.kind))
	}
	return slices.Compact(names)
}

func (t *trial) finding(outcome conformance.Outcome, seen *observation, faults []fault) conformance.Finding {
	f := conformance.Finding{
		Subject: checkreport.OfProgram, Outcome: outcome, Requirement: t.Requirement, Offset: -1,
		Expected: "offsets " + t.formatRecords(t.expected(seen)), Observed: t.formatDelivered(&seen.values),
		Exchanges: seen.activity.describe(),
	}
	var effects []string
	for _, fault := range faults {
		f.Observed += fmt.Sprintf("; %s, %s", fault.kind, fault.text)
		effects = append(effects, consequences[fault.kind])
	}
	f.Consequence = strings.Join(slices.Compact(effects), "; ")
	if len(faults) > 0 {
		f.Topic = topic
		f.Partition = faults[0].at.Partition
		f.Offset = faults[0].at.Offset
		if faults[0].kind == kindStall { // the last Fetch shows where the client is stuck
			f.Offset = min(f.Offset, seen.activity.partitions[f.Partition].highest)
		}
		f.Log = t.recording.Partitions[f.Partition].Log
		fetched := clientcase.Record{Partition: f.Partition, Offset: seen.activity.partitions[f.Partition].fetchOffsetOf(f.Offset)}
		if o := seen.activity.omission; o != nil {
			f.Exchanges = append(f.Exchanges, describeResponse(o.fetchOffset, o.response), omissionNote)
		} else if response := t.formatResponse(fetched); response != "" && !seen.activity.uncommitted {
			f.Exchanges = append(f.Exchanges, response)
		}
	}
	return f
}

func newResult(c *clientcase.Case) conformance.Result {
	return conformance.Result{ID: c.ID, Name: c.Name, Class: Class(c)}
}

func inconclusive(r conformance.Result, cause, reason string) conformance.Result {
	r.Outcome = conformance.Inconclusive
	r.Cause = cause
	r.Reason = reason
	return r
}

func notStarted(r conformance.Result, err error) conformance.Result {
	if _, ok := errors.AsType[startError](err); ok {
		return inconclusive(r, conformance.CauseClient, "the program cannot start: "+err.Error())
	}
	if errors.Is(err, context.Canceled) {
		return inconclusive(r, conformance.CauseInterrupted, "interrupted")
	}
	return inconclusive(r, conformance.CauseChecker, err.Error())
}
