package txns

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"example.com/readcommitted/internal/escape"
)

// The names of the flags of rcc txn that its advice needs.
const (
	ForceFlag            = "force"
	DiscardCommittedFlag = "discard-committed"
	AssumeFlag           = "assume-all-ids-visible"
)

// repairStep names the markers that the proof of a hanging transaction allows. lookup is the command that finds a proof.
func (f Finding) repairStep(lookup string, flags []string) Step {
	var advice []string
	if ended := f.EndedOn(); len(ended) > 0 {
		advice = append(advice, fmt.Sprintf("make broker %d the leader and rebuild the replica on broker %d, "+
			"as in docs/kafka-faults.md#a-lost-marker; a marker does not repair it, but if you cannot wait", ended[0], f.Leader))
	}
	if f.Proof.incomplete() { // a command with --force would forgo a proof that is still to be had
		return Step{Advice: strings.Join(append(advice, "look up its outcome"), ", "), Command: lookup}
	}
	if f.active {
		advice = append(advice, "stop or restart its producer")
	}

	var step Step
	commit, abort := f.allowedCommand(Commit, flags), f.allowedCommand(Abort, flags)
	if f.Proof.Doubt() == "" {
		step.Command = cmp.Or(commit, abort) // a full proof allows only one
	} else {
		step.IfCommitted = commit
		step.IfAborted = abort
		advice = append(advice, f.Proof.doubtAdvice())
	}
	if records, save := f.Discarded(flags...); save != "" {
		step.Save = save
		advice = append(advice, "save "+records)
	}

	if len(advice) > 0 && step.Command != "" && step.Save == "" {
		advice = append(advice, "then") // the command follows at once
	}
	step.Advice = strings.Join(advice, ", ")
	return step
}

// doubtAdvice says what the operator must find out in place of a proof.
func (p Proof) doubtAdvice() string {
	const how = ", as in docs/stuck-consumer.md#end-the-transaction"
	switch {
	case p.hasAbort():
		return "find out how the unknown one ended" + how + "; only an abort is possible, so if it committed, first save its records"
	case p.hasCommit():
		return "find out how the unknown one ended" + how
	}
	return "find out how it ended" + how
}

// allowedCommand returns the command for a marker with the overrides that it needs, or "" if none would allow it.
func (f Finding) allowedCommand(m Marker, flags []string) string {
	needed := Overrides{Force: f.Proof.Doubt() != "", DiscardCommitted: m == Abort && f.Proof.hasCommit()}
	if f.Proof.Refusal(m, needed) != nil {
		return ""
	}
	return f.MarkerCommand(m, needed, flags...)
}

// MarkerCommand returns the command line that ends a hanging transaction.
func (f Finding) MarkerCommand(m Marker, o Overrides, flags ...string) string {
	var overrides []string
	if o.Force {
		overrides = append(overrides, "--"+ForceFlag)
	}
	if o.DiscardCommitted {
		overrides = append(overrides, "--"+DiscardCommittedFlag)
	}
	return Command(string(m), []string{fmt.Sprintf("%s@%d", f.Name(), f.StartOffset)}, append(overrides, flags...)...)
}

// Discarded describes the committed records that an abort with [Overrides.DiscardCommitted] would discard, and returns
// the bash or zsh command that saves them, before or after that marker. Both are empty if there are none.
func (f Finding) Discarded(flags ...string) (records, save string) {
	parts := f.Proof.discardable()
	if len(parts) == 0 {
		return "", ""
	}
	first, last := parts[0].First, parts[len(parts)-1].Last

	read := []string{"-J", "--isolation-level", "read_uncommitted", "--from", fmt.Sprint(first), "--until", fmt.Sprint(last + 1)}
	connection := slices.DeleteFunc(slices.Clone(flags), func(flag string) bool { return flag == "--"+AssumeFlag }) // rcc consume lacks it
	// Other records can lie between them. No key or value matches these patterns, because JSON escapes its quotes.
	filter := "grep -F"
	for _, part := range parts {
		filter += fmt.Sprintf(` -e '"producer_id":%d,"producer_epoch":%d,'`, f.ProducerID, part.ProducerEpoch)
	}
	file := escape.Shell(fmt.Sprintf("committed-%s-%d-%d.json", f.Topic, f.Partition, first))

	records = fmt.Sprintf("the committed records in offsets %d to %d (%s)", first, last, f.Proof.whoNeedsACopy())
	consume := commandLine("rcc consume", []string{f.Name()}, append(read, connection...))
	// A second run must not replace the only copy with what compaction has left. A failed read must fail the command.
	return records, "(set -o noclobber -o pipefail; " + consume + " | " + filter + " > " + file + ")"
}

// whoNeedsACopy says which consumers lose the discardable records. Other clients apply an abort marker to all parts. This
// library takes it for the marker of the last part only, and follows the history for the earlier ones.
func (p Proof) whoNeedsACopy() string {
	const twice = "this library still delivers %s, and would get them twice"
	switch last := p[len(p)-1]; {
	case !last.committed():
		return "a copy is only for other clients; " + fmt.Sprintf(twice, "them")
	case p.OutlivesAbort():
		return fmt.Sprintf("from offset %d on, a copy is for every consumer; "+twice, last.First, "the earlier ones")
	}
	return "a copy is for every consumer"
}

// OutlivesAbort reports whether this library delivers some of the records even after an abort marker.
func (p Proof) OutlivesAbort() bool { return len(p) > 0 && p[:len(p)-1].hasCommit() }
