package audit

import (
	"context"
	"fmt"
	"slices"
)

// Verdict is the result of an audit.
type Verdict string

// Verdicts.
const (
	Pass         Verdict = "pass"
	Fail         Verdict = "fail"
	Inconclusive Verdict = "inconclusive"
	Empty        Verdict = "empty" // the window has no offsets, or is in a compacted tail
)

// MaxFindings is the number of findings after which the audit of a replica stops. So
// does the comparison of a partition's replicas.
const MaxFindings = 10

// Result is the audit of one partition. It holds no record keys, values or headers.
type Result struct {
	// Window is the requested window, limited to the offsets that existed when the
	// partition's audit began.
	Window
	Verdict  Verdict   `json:"verdict"`
	Findings []Finding `json:"findings,omitempty"`
	// TransientFindings are responses that were provably wrong, but that the same request did not get again.
	// They make the verdict [Fail], but show no faulty replica. There is at most one for each broker and rule.
	TransientFindings []Finding `json:"transient_findings,omitempty"`
	// Undecided explains each part of the window that has no verdict.
	Undecided []string `json:"undecided,omitempty"`
	// UnprobedFrom is set if the search for [OmittedTransactions] has reached its limit of requests.
	// The offsets from there to Until have had only the other checks, so they are in Undecided. Audit them separately.
	UnprobedFrom *int64 `json:"unprobed_from,omitempty"`
	// Replicas lists the brokers that were audited under [Options.Replicas], the leader first.
	Replicas []int32 `json:"replicas,omitempty"`
	// PassedReplicas lists those of Replicas whose own audit has passed, and that no finding of their
	// comparison names. A replica without a finding may be inconclusive instead. Transient findings do not count.
	PassedReplicas []int32 `json:"passed_replicas,omitempty"`
	// Leader is the broker that led when [Run] ended, which after an election is not the first of
	// Replicas. It is nil if there are no findings, or if no leader was found.
	Leader *int32 `json:"leader,omitempty"`
	// UncheckedReplicas counts the replicas that were left out.
	UncheckedReplicas int `json:"unchecked_replicas,omitempty"`
	// AssumedCompaction means that replicas differ as after compaction, and that the topic's
	// config could not be read. If it is not compacted, a replica has lost records.
	AssumedCompaction bool `json:"assumed_compaction,omitempty"`

	// Records, Committed and Aborted count only the leader's data below the LSO.
	Records   int64 `json:"records"`
	Committed int64 `json:"committed_transactions"`
	Aborted   int64 `json:"aborted_transactions"`
	// HeldBack counts the offsets at or above the LSO. The audit checks only that they
	// are not delivered.
	HeldBack int64 `json:"held_back_offsets"`
	// Responses counts the read_committed responses that were checked.
	Responses int64 `json:"responses"`
	// Bytes counts the record data received at both isolation levels.
	Bytes int64 `json:"bytes"`
}

// Finding is a wrong response.
type Finding struct {
	// Rule is the ID of the violated invariant, such as U3, or of the conformance
	// scenario that states the requirement. AU1 is a missing marker, AU2 a record on
	// which replicas differ, and AU3 an LSO that stays behind another replica's.
	Rule        string `json:"rule"`
	Broker      int32  `json:"broker"`
	Offset      int64  `json:"offset"`
	Consequence string `json:"consequence"`
	Expected    string `json:"expected"`
	Observed    string `json:"observed"`
	// KnownFault is set only if the responses give evidence of that fault.
	KnownFault KnownFault `json:"known_fault,omitempty"`
	// See is the page of the manual on the known faults that could be the cause, if any.
	See string `json:"see,omitempty"`
	// Suspects is set if replicas differ, and the audit cannot tell which side is wrong. It lists
	// the brokers of both sides. Broker is then only one of them, and may be healthy.
	Suspects []int32 `json:"suspects,omitzero"`
}

// names reports whether a broker is or may be the faulty one.
func (f Finding) names(broker int32) bool {
	return f.Broker == broker || slices.Contains(f.Suspects, broker)
}

// KnownFault is a fault of Apache Kafka.
type KnownFault string

const (
	// OmittedTransactions means that a replica wrote a wrong transaction index while it
	// caught up. It omits aborted transactions from some responses.
	OmittedTransactions KnownFault = "omitted-transactions"
	// LostMarker means that compaction removed a marker before a replica had fetched it.
	LostMarker KnownFault = "lost-marker"
	// UnwrittenMarker means that a producer's data of two epochs has no marker and no gap in between. Kafka 4.3 and
	// 4.4 write no marker to a partition without a leader, and brokers before 3.6 accept a batch after its
	// abort marker. Every replica has the same log.
	UnwrittenMarker KnownFault = "unwritten-marker"
)

// Sections of the manual, for [Finding.See].
const (
	seeFaults          = "docs/kafka-faults.md"
	seeOmitted         = seeFaults + "#omitted-transactions"
	seeLostMarker      = seeFaults + "#a-lost-marker"
	seeUnwrittenMarker = seeFaults + "#a-marker-that-is-never-written"
	seeTransient       = "docs/audit.md#transient-findings"
	seeDifferent       = seeFaults + "#replicas-that-differ"
)

// has reports whether a finding is already known.
func (r *Result) has(f Finding) bool {
	return slices.ContainsFunc(r.Findings, func(known Finding) bool {
		return known.Rule == f.Rule && known.Broker == f.Broker && known.Offset == f.Offset
	})
}

// add records a new finding. It returns errEnoughFindings for the last one.
func (r *Result) add(f Finding) error {
	if !r.has(f) {
		r.Findings = append(r.Findings, f)
	}
	if len(r.Findings) >= MaxFindings {
		return errEnoughFindings
	}
	return nil
}

// clearSuspects leaves a difference with its broker alone if that has lost a marker, which explains it.
func (r *Result) clearSuspects() {
	for i, f := range r.Findings {
		explains := func(cause Finding) bool {
			return cause.KnownFault == LostMarker && cause.Broker == f.Broker && cause.Offset <= f.Offset
		}
		if slices.ContainsFunc(r.Findings, explains) {
			r.Findings[i].Suspects = nil
		}
	}
}

// violates reports whether a rule has a finding.
func (r *Result) violates(rule string) bool {
	return slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.Rule == rule })
}

// addTransient keeps one example, because one response can be wrong about many batches.
func (r *Result) addTransient(f Finding) {
	if !slices.ContainsFunc(r.TransientFindings, func(known Finding) bool { return known.Rule == f.Rule && known.Broker == f.Broker }) {
		f.See = seeTransient
		r.TransientFindings = append(r.TransientFindings, f)
	}
}

// undecided records that [from, until) has no verdict.
func (r *Result) undecided(from, until int64, reason string) {
	if from < until {
		reason = fmt.Sprintf("offsets %d to %d: %s", from, until-1, reason)
	}
	if len(r.Undecided) > MaxFindings {
		r.Undecided = r.Undecided[:MaxFindings] // the last entry tells how the audit ended
	}
	r.Undecided = append(r.Undecided, reason)
}

// unprobed lowers UnprobedFrom to an offset.
func (r *Result) unprobed(from int64) {
	if r.UnprobedFrom == nil || from < *r.UnprobedFrom {
		r.UnprobedFrom = &from
	}
}

// includeFindings adds both kinds of findings of a part of the audit.
func (r *Result) includeFindings(part *Result) {
	for _, f := range part.Findings {
		if !r.has(f) {
			r.Findings = append(r.Findings, f)
		}
	}
	for _, f := range part.TransientFindings {
		r.addTransient(f)
	}
}

// include adds the findings, the undecided and unprobed ranges and the traffic of a named part of the audit.
func (r *Result) include(part *Result, name string) {
	r.includeFindings(part)
	for _, reason := range part.Undecided {
		r.Undecided = append(r.Undecided, name+": "+reason)
	}
	if part.UnprobedFrom != nil {
		r.unprobed(*part.UnprobedFrom)
	}
	r.AssumedCompaction = r.AssumedCompaction || part.AssumedCompaction
	r.Responses += part.Responses
	r.Bytes += part.Bytes
}

// decide sets the verdict. empty means that the window has nothing to check.
func (r *Result) decide(empty bool) {
	switch {
	case len(r.Findings) > 0, len(r.TransientFindings) > 0:
		r.Verdict = Fail
	case len(r.Undecided) > 0:
		r.Verdict = Inconclusive
	case empty:
		r.Verdict = Empty
	default:
		r.Verdict = Pass
	}
}

// reasonOf returns the text of the error that ended a part of an audit.
func reasonOf(ctx context.Context, err error) string {
	if ctx.Err() != nil {
		return "interrupted"
	}
	return err.Error()
}

// Overall combines the verdicts of several partitions. It is [Inconclusive] if all are
// empty, because nothing was checked.
func Overall(results []Result) Verdict {
	seen := map[Verdict]bool{}
	for i := range results {
		seen[results[i].Verdict] = true
	}
	switch {
	case seen[Fail]:
		return Fail
	case seen[Inconclusive], !seen[Pass]:
		return Inconclusive
	}
	return Pass
}
