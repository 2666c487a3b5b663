package harness

import (
	"fmt"
	"slices"
	"strings"

	"example.com/readcommitted/conformance/internal/model"
)

// ExpectConsumer is like Expect but attributes the finding to a consumer under
// test instead of the cluster.
func (t *T) ExpectConsumer(c Client, ok bool, p model.Partition, offset int64, expected, observed string) {
	if !ok {
		t.reportConsumerFinding(OfClient(c.Name()), t.Case.Class, p, offset, expected, observed)
	}
}

// Requirement and consequence for consumer findings in scenarios that primarily
// test something else.
const (
	ConsumerRequirement = "a consumer returns exactly the records visible at its isolation level, in order and unmodified"
	consumerConsequence = "applications may process aborted records, miss committed ones or stall"
)

// reportConsumerFinding reports a finding about a consumer, or about the cluster that
// misled it. The finding cites ConsumerRequirement unless the scenario is in
// family C and has the given class.
func (t *T) reportConsumerFinding(subject Subject, class Class, p model.Partition, offset int64, expected, observed string) {
	f := Finding{
		Subject: subject, Requirement: t.Case.Requirement, Consequence: t.Case.PossibleConsequence(),
		Topic: p.Topic, Partition: p.Index, Offset: offset,
		Expected: expected, Observed: observed,
	}
	if t.Case.Family() != "C" || t.Case.Class != class {
		f.Requirement = ConsumerRequirement
		f.Consequence = consumerConsequence
	}
	t.ReportFinding(class, f)
}

// CompareConsumers reads a whole partition with each consumer under test and
// compares offsets, keys and values with the log. Any scenario may call it,
// provided that the partition is not written to during the call.
//
// The check is most precise when the log ends with a visible record, because
// there is then no need to wait for extra records.
func (t *T) CompareConsumers(p model.Partition, isolation int8) {
	if len(t.run.options.Consumers) == 0 {
		return
	}
	t.CompareConsumersWith(t.ExpectedRecords(p, isolation))
}

// CompareConsumersWith is like CompareConsumers for the given expected records
// and their start offset.
func (t *T) CompareConsumersWith(w ExpectedRecords) {
	rs := t.OpenReaders(w.Assignment())
	defer rs.Close()
	rs.Each(t, func(r *Reader) {
		r.ReadAll(w)
		if r.Failure == "" {
			r.Poll(shortLingerTime) // catch a consumer that rewinds
		}
	})
	t.CheckReaders(w, rs)
}

// CheckReaders reports readers that did not return the expected records. It
// attributes a mismatch to the cluster if Fetch responses contradict the log,
// and to the consumer otherwise.
func (t *T) CheckReaders(w ExpectedRecords, rs Readers) {
	j := ConsumerCheck{T: t, Expected: w, Readers: rs}
	for _, r := range rs {
		switch d := w.Diff(r.Records); {
		case r.Failure != "" && (d == nil || d.Truncated):
			j.CheckStopped(r)
		case d != nil:
			j.reportMismatch(r, d)
		}
		j.CheckAnomalies(r)
	}
}

// ConsumerCheck compares several readers with the same expected records.
type ConsumerCheck struct {
	T        *T
	Expected ExpectedRecords
	Readers  Readers

	clusterChecked bool       // whether the Fetch responses have been checked
	faults         []Mismatch // mismatches between those responses and the log
}

// ClusterAtFault reports whether incorrect Fetch responses could explain a
// consumer mismatch of the given kind. The first call checks the responses and
// reports a cluster finding if any is incorrect.
func (j *ConsumerCheck) ClusterAtFault(kind MismatchKind) bool {
	if !j.clusterChecked {
		j.faults = j.T.fetchMismatches(j.Expected)
		j.clusterChecked = true
		if len(j.faults) > 0 {
			first := j.faults[0]
			j.report(OfCluster, Must, first.Offset, "Fetch responses consistent with the log", first.Description)
		}
	}
	return slices.ContainsFunc(j.faults, func(d Mismatch) bool { return d.Kind == kind || d.Kind == OtherMismatch || kind == OtherMismatch })
}

func (j *ConsumerCheck) reportMismatch(r *Reader, d *Mismatch) {
	if j.ClusterAtFault(d.Kind) {
		j.T.Notef("client %s: %s, caused by incorrect Fetch responses", r.Consumer.Name(), d.Description)
		return
	}
	j.report(OfClient(r.Consumer.Name()), Must, d.Offset, j.expected(), d.Description)
}

// CheckStopped reports a reader that returned correct records but stopped early.
// Checking the Fetch responses first also confirms that the cluster is available.
func (j *ConsumerCheck) CheckStopped(r *Reader) {
	if j.ClusterAtFault(OtherMismatch) {
		j.T.Notef("client %s, given incorrect Fetch responses: %s", r.Consumer.Name(), r.Failure)
		return
	}
	class := Must
	at := max(r.NextOffset(), j.Expected.Start)
	switch {
	case r.stalled && j.T.throttled() > 0: // the consumer may have been throttled too
		j.T.MarkOverdue()
		j.T.markConsumerUnchecked("client %s only reached offset %d while the cluster was throttling", r.Consumer.Name(), at)
		return
	case r.stalled:
		class = Live // a slow machine can cause a stall
	}
	j.report(OfClient(r.Consumer.Name()), class, at, j.expected(), fmt.Sprintf("after offset %d: %s", at-1, r.Failure))
}

// report reports a finding that includes the offsets each reader returned.
func (j *ConsumerCheck) report(subject Subject, class Class, offset int64, expected, observed string) {
	j.T.reportConsumerFinding(subject, class, j.Expected.Log.Partition, offset, expected, observed+"; consumers returned "+j.formatReturned())
}

// Requirement and consequence for anomalies that a consumer reports itself.
const (
	AnomalyRequirement = "the records a consumer returns are consistent with the markers that follow them"
	AnomalyConsequence = "the broker's aborted transactions contradict the log, or the consumer filters incorrectly"
)

// CheckAnomalies reports a finding for each anomaly that the consumer detected.
func (j *ConsumerCheck) CheckAnomalies(r *Reader) {
	for _, anomaly := range r.State.Anomalies {
		f := Finding{
			Subject: OfClient(r.Consumer.Name()), Outcome: Fail, Harm: HarmRecords, Requirement: AnomalyRequirement, Consequence: AnomalyConsequence,
			Topic: j.Expected.Log.Partition.Topic, Partition: j.Expected.Log.Partition.Index, Offset: j.Expected.Start,
			Expected: "no anomaly, because the checker found none in this partition", Observed: anomaly,
		}
		if j.ClusterAtFault(OtherMismatch) {
			f.Subject = OfCluster
			f.Expected = "no anomaly"
		}
		j.T.report(f)
	}
}

// expected describes the records that every reader must return.
func (j *ConsumerCheck) expected() string {
	level := "read_uncommitted"
	if j.Expected.isolation == model.ReadCommitted {
		level = "read_committed"
	}
	return fmt.Sprintf("at %s from offset %d: offsets %s, as in the log", level, j.Expected.Start, FormatOffsets(j.Expected.Records))
}

// formatReturned formats the offsets that each reader returned.
func (j *ConsumerCheck) formatReturned() string {
	var views []string
	for _, r := range j.Readers {
		views = append(views, fmt.Sprintf("%s: %s", r.Consumer.Name(), FormatOffsets(r.Records)))
	}
	return strings.Join(views, "; ")
}

// FormatOffsets formats the offsets of records.
func FormatOffsets(records []Delivered) string {
	offsets := make([]int64, len(records))
	for i, d := range records {
		offsets[i] = d.Offset
	}
	return model.FormatOffsets(offsets)
}
