package harness

import (
	"fmt"
	"slices"
	"strings"

	"example.com/readcommitted/conformance/internal/model"
)

// ExpectConsumer is expect for what a reader under judgement does. A miss is a
// finding about the reader, and never about the cluster.
func (t *T) ExpectConsumer(c Consumer, ok bool, p model.Partition, offset int64, expected, observed string) {
	if !ok {
		t.weighReader(SubjectConsumer(c.Name()), t.Case.Class, p, offset, expected, observed)
	}
}

// Scenarios that are about something else may have readers read what they
// wrote. This is what is asked of these then.
const (
	ConsumerRequirement = "a reader hands out exactly what its isolation level shows of the log, in order, with its bytes"
	readerConsequence   = "applications work on aborted records, or never see committed ones"
)

// weighReader reports a finding that came from reading with clients, about one
// of them or about the cluster that misled them. It weighs as a class says; if
// that is not the scenario's, the requirement is not, either.
func (t *T) weighReader(subject Subject, class Class, p model.Partition, offset int64, expected, observed string) {
	f := Finding{
		Subject: subject, Requirement: t.Case.Requirement, Consequence: t.Case.Consequence,
		Topic: p.Topic, Partition: p.Index, Offset: offset,
		Expected: expected, Observed: observed,
	}
	if t.Case.Family() != "C" || t.Case.Class != class {
		f.Requirement, f.Consequence = ConsumerRequirement, readerConsequence
	}
	t.ReportFinding(class, f)
}

// CompareConsumers holds what each client delivers of a whole partition at an
// isolation level, and its bytes, against the log. Any scenario may call it for
// any partition that nobody writes to meanwhile.
//
// The comparison is at its sharpest when the last record of the log is one that
// the readers get: there is nothing to wait for after it.
func (t *T) CompareConsumers(p model.Partition, isolation int8) {
	if len(t.run.options.Consumers) == 0 {
		return
	}
	t.CompareConsumersWith(t.ExpectedRecords(p, isolation))
}

// CompareConsumersWith is CompareConsumers for readers that begin where the truth does.
func (t *T) CompareConsumersWith(w ExpectedRecords) {
	rs := t.OpenReaders(w.Assignment())
	defer rs.Close()
	rs.Each(t, func(r *Reader) {
		if r.ReadAll(w); r.Failure == "" {
			r.Poll(glancing) // a reader may begin anew
		}
	})
	t.CheckReaders(w, rs)
}

// CheckReaders tells apart who is at fault where readers did not get the
// truth: the cluster, if its answers contradict the log, and else the reader.
func (t *T) CheckReaders(w ExpectedRecords, rs Readers) {
	j := ConsumerCheck{T: t, Expected: w, Readers: rs}
	for _, r := range rs {
		switch d := w.Diff(r.Records); {
		case r.Failure != "" && (d == nil || d.Truncated):
			j.CheckStopped(r)
		case d != nil:
			j.differs(r, d)
		}
		j.CheckAnomalies(r)
	}
}

// ConsumerCheck is about several readings of one truth.
type ConsumerCheck struct {
	T        *T
	Expected ExpectedRecords
	Readers  Readers

	asked  bool       // the cluster's own answers were looked at
	faults []Mismatch // in these
}

// ClusterAtFault looks for faults in the cluster's own answers that can lead a
// reader to a difference of a kind. There is a finding about the cluster then,
// and a reader may have made of the answers what it likes.
func (j *ConsumerCheck) ClusterAtFault(of MismatchKind) bool {
	if !j.asked {
		j.asked, j.faults = true, j.T.wrongAnswers(j.Expected)
		if len(j.faults) > 0 {
			first := j.faults[0]
			j.weigh(SubjectCluster, Must, first.Offset, "answers to Fetch that agree with the log", first.Description)
		}
	}
	return slices.ContainsFunc(j.faults, func(d Mismatch) bool { return d.Kind == of || d.Kind == OtherMismatch || of == OtherMismatch })
}

func (j *ConsumerCheck) differs(r *Reader, d *Mismatch) {
	if j.ClusterAtFault(d.Kind) {
		j.T.Notef("client %s: %s, by answers that are wrong", r.Consumer.Name(), d.Description)
		return
	}
	j.weigh(SubjectConsumer(r.Consumer.Name()), Must, d.Offset, j.expected(), d.Description)
}

// CheckStopped judges a reader that did not get to the end although it was right as
// far as it got. Looking at the cluster's answers also shows that it answers.
func (j *ConsumerCheck) CheckStopped(r *Reader) {
	if j.ClusterAtFault(OtherMismatch) {
		j.T.Notef("client %s, by answers that are wrong: %s", r.Consumer.Name(), r.Failure)
		return
	}
	class, at := Must, max(r.NextOffset(), j.Expected.Start)
	switch {
	case r.stalled && j.T.throttled() > 0: // and so may it have been
		j.T.markConsumerUnchecked("client %s got to offset %d only, while the cluster throttles", r.Consumer.Name(), at)
		return
	case r.stalled:
		class = Live // how long is long enough is a matter of the machine, too
	}
	j.weigh(SubjectConsumer(r.Consumer.Name()), class, at, j.expected(), fmt.Sprintf("after offset %d: %s", at-1, r.Failure))
}

// weigh reports a finding, with what every reader got.
func (j *ConsumerCheck) weigh(subject Subject, class Class, offset int64, expected, observed string) {
	j.T.weighReader(subject, class, j.Expected.Log.Partition, offset, expected, observed+"; readers got "+j.views())
}

// The client's own audit of the broker: what it says is looked into.
const (
	AnomalyRequirement = "what a reader hands out agrees with the markers that come after it"
	AnomalyConsequence = "the broker's lists told the reader something else than the log, or its filter is wrong"
)

// CheckAnomalies judges the contradictions that a reader noticed itself.
func (j *ConsumerCheck) CheckAnomalies(r *Reader) {
	for _, anomaly := range r.State.Anomalies {
		f := Finding{
			Subject: SubjectConsumer(r.Consumer.Name()), Outcome: Fail, Requirement: AnomalyRequirement, Consequence: AnomalyConsequence,
			Topic: j.Expected.Log.Partition.Topic, Partition: j.Expected.Log.Partition.Index, Offset: j.Expected.Start,
			Expected: "no contradiction: the checker sees none in the same partition", Observed: anomaly,
		}
		if j.ClusterAtFault(OtherMismatch) {
			f.Subject, f.Expected = SubjectCluster, "no contradiction"
		}
		j.T.report(f)
	}
}

// expected is what every reader has to get.
func (j *ConsumerCheck) expected() string {
	level := "read_uncommitted"
	if j.Expected.isolation == model.ReadCommitted {
		level = "read_committed"
	}
	return fmt.Sprintf("at %s from %d on: offsets %s, as in the log", level, j.Expected.Start, FormatOffsets(j.Expected.Records))
}

// views are what all readers got, side by side.
func (j *ConsumerCheck) views() string {
	var views []string
	for _, r := range j.Readers {
		views = append(views, fmt.Sprintf("%s: %s", r.Consumer.Name(), FormatOffsets(r.Records)))
	}
	return strings.Join(views, "; ")
}

func FormatOffsets(records []Record) string {
	offsets := make([]int64, len(records))
	for i, d := range records {
		offsets[i] = d.Offset
	}
	return model.FormatOffsets(offsets)
}
