package clientcheck

import (
	"fmt"
	"slices"

	"example.com/readcommitted/internal/clientcase"
)

// kind is a way in which a program goes wrong. The values appear in reports.
type kind string

const (
	kindLeak   kind = "LEAK"
	kindEarly  kind = "EARLY"
	kindCommit kind = "COMMIT"
	kindLost   kind = "LOST"
	kindRepeat kind = "REPEAT"
	kindMarker kind = "MARKER"
	kindStall  kind = "STALL"
	kindCrash  kind = "CRASH"
	kindLag    kind = "LAG"
	kindAhead  kind = "AHEAD"
)

var consequences = map[kind]string{
	kindLeak:   "the application acts on records of transactions that were aborted",
	kindEarly:  "the application acts on records of transactions that may still abort",
	kindCommit: "after a restart or rebalance, committed records are never delivered",
	kindLost:   "committed records are never delivered",
	kindRepeat: "the application gets records again, without a restart or rebalance",
	kindMarker: "the application gets a message that no producer sent",
	kindStall:  "the consumer stops at this point of the log, and its lag grows without an error",
	kindCrash:  "the consumer fails at this point of the log, and again after each restart",
	kindLag:    "the group's lag never reaches zero on an idle topic, which misleads alerts and autoscalers",
	kindAhead:  "a crash loses records, unless the program had handled them and only buffered its output",
}

// isWarning reports whether a program can have the fault and still honour read_committed.
func (k kind) isWarning() bool { return k == kindLag || k == kindAhead }

// needsConfirmation reports whether load, a rebalance or an early stop could explain the fault.
func (k kind) needsConfirmation() bool {
	return slices.Contains([]kind{kindLost, kindRepeat, kindMarker, kindStall, kindCrash}, k)
}

// fault is something wrong in one attempt.
type fault struct {
	kind kind
	at   clientcase.Record // the first record concerned
	text string
}

// confirms reports whether f is the fault of an earlier attempt again. A crash need not recur at the
// same record: it races with the handler and the output, which may not have the latest records yet.
func (f fault) confirms(earlier fault) bool {
	return f.kind == earlier.kind && (f.at == earlier.at || f.kind == kindCrash)
}

// maxBufferedRecords is the number of wide records that a handler and its output buffer may hold.
const maxBufferedRecords = 4

// from returns the first offset that the program must deliver.
func (t *trial) from(seen *observation, partition int) int64 {
	switch {
	case partition > 0, t.ignoresStart(seen):
		return 0
	case t.Focus == clientcase.Latest:
		return t.firstLSO()
	default:
		return t.Start
	}
}

// ignoresStart reports whether the program began at the start of the log, and the case does not.
func (t *trial) ignoresStart(seen *observation) bool {
	p := &seen.activity.partitions[0]
	return (t.Start > 0 || t.Focus == clientcase.Latest) && p.fetched() && p.first == 0
}

// expected returns the records that the program must deliver, in order.
func (t *trial) expected(seen *observation) (records []clientcase.Record) {
	for i, p := range t.recording.Partitions {
		for _, offset := range p.Committed {
			if offset >= t.from(seen, i) {
				records = append(records, clientcase.Record{Partition: int32(i), Offset: offset})
			}
		}
	}
	return records
}

func (t *trial) missing(seen *observation) []clientcase.Record {
	return slices.DeleteFunc(t.expected(seen), func(r clientcase.Record) bool { return seen.values.counts[r] > 0 })
}

// faults compares an attempt with the log.
func (t *trial) faults(seen *observation) (faults []fault) {
	add := func(k kind, records []clientcase.Record, text string) {
		if len(records) > 0 {
			faults = append(faults, fault{k, records[0], text + ": " + t.formatRecords(records)})
		}
	}
	var leaked, early, repeated []clientcase.Record
	for _, r := range sortRecords(seen.values.counts) {
		p := &t.recording.Partitions[r.Partition]
		switch {
		case slices.Contains(p.Aborted, r.Offset):
			leaked = append(leaked, r)
		case r.Offset >= p.Phases[0].LastStableOffset && (seen.activity.held || slices.Contains(seen.beforeRelease, r)):
			early = append(early, r)
		case r.Offset < t.from(seen, int(r.Partition)), t.printedAgain(seen, r) && seen.activity.partitions[r.Partition].servedAgain(r.Offset):
			repeated = append(repeated, r)
		}
	}
	add(kindLeak, leaked, "aborted, but delivered")
	add(kindEarly, early, "delivered from behind an open transaction")
	add(kindRepeat, repeated, "delivered again, or from before the start offset")
	if t.Focus == clientcase.SlowHandler {
		return append(faults, t.commitFaults(seen)...)
	}
	skipped, unreached := t.splitMissing(seen)
	add(kindLost, skipped, "committed, but skipped")
	switch {
	case t.endedWhenIdle(seen), seen.busyPrinting():
	case seen.crashed && t.Focus == clientcase.FinalCommit && len(t.missing(seen)) == 0:
		faults = append(faults, fault{kindCrash, clientcase.Record{Offset: t.firstLSO() - 1}, "ended with " + seen.exitStatus + " at the end of the log"})
	case seen.crashed:
		add(kindCrash, unreached, "ended with "+seen.exitStatus+" before")
	case seen.ending == noProgress && seen.activity.waiting() && !seen.activity.held:
		add(kindLost, unreached, "fetched, but not delivered")
	case seen.ending == noProgress && seen.responsive:
		add(kindStall, unreached, "still running, but made no progress before")
	}
	return slices.Concat(faults, t.markerFaults(seen), t.commitFaults(seen))
}

// endedWhenIdle reports whether the program ended by itself after it had printed all records that
// it could get, as one with an idle timeout does. An error at once is a crash.
func (t *trial) endedWhenIdle(seen *observation) bool {
	readable := func(r clientcase.Record) bool { return !seen.activity.held || r.Offset < t.firstLSO() }
	return seen.ending == exited && (seen.idle || !seen.crashed) && seen.activity.started() && !slices.ContainsFunc(t.missing(seen), readable)
}

// printedAgain reports whether a record's value appears more often than in the control case.
func (t *trial) printedAgain(seen *observation, r clientcase.Record) bool {
	return t.Focus != clientcase.Control && seen.values.counts[r] > t.habits.copies
}

// splitMissing divides the missing records into those before a delivered one, and the rest. It
// omits partitions that the program never fetched.
func (t *trial) splitMissing(seen *observation) (skipped, unreached []clientcase.Record) {
	delivered := sortRecords(seen.values.counts)
	for _, r := range t.missing(seen) {
		switch {
		case !seen.activity.partitions[r.Partition].fetched():
		case slices.ContainsFunc(delivered, func(d clientcase.Record) bool { return d.Partition == r.Partition && d.Offset > r.Offset }):
			skipped = append(skipped, r)
		default:
			unreached = append(unreached, r)
		}
	}
	return skipped, unreached
}

func (t *trial) commitFaults(seen *observation) []fault {
	p, lso := &seen.activity.partitions[0], t.firstLSO()
	var unprinted []clientcase.Record // below the commit
	for _, r := range t.missing(seen) {
		if r.Offset < p.commit {
			unprinted = append(unprinted, r)
		}
	}
	switch {
	case t.Focus == clientcase.OpenCommit && p.heldCommit > lso:
		return []fault{{kindCommit, clientcase.Record{Offset: lso}, fmt.Sprintf("committed %d while a transaction was open at %d", p.heldCommit, lso)}}
	case t.Focus == clientcase.FinalCommit && seen.ending != exited && seen.activity.waiting() && p.commit != noCommit && p.commit < lso:
		return []fault{{kindLag, clientcase.Record{Offset: p.commit}, fmt.Sprintf("committed %d, but the log ends at %d", p.commit, lso)}}
	case t.Focus == clientcase.SlowHandler && len(unprinted) > maxBufferedRecords:
		return []fault{{kindAhead, unprinted[0], fmt.Sprintf("committed %d, but when it was killed it had not printed: %s", p.commit, t.formatRecords(unprinted))}}
	}
	return nil
}
