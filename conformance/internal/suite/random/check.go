package random

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/history"
	"example.com/readcommitted/conformance/internal/model"
)

// How much is read again when all is at rest: faults that come now and then
// need answers to come in. A slow cluster gets through less.
const (
	rereadAnswers = 3000
	rereadTime    = 15 * time.Second
	rereadGlance  = 100 // answers, for a plan that is tried
)

// reread reads the partitions anew, in some answers from random offsets on.
func (x *randomRun) reread(answers int) {
	limit := time.Now().Add(x.t.Scale(rereadTime))
	var all []func()
	for i, w := range x.truths {
		random := rand.New(rand.NewPCG(x.t.Rand.Uint64(), uint64(i)))
		all = append(all, func() {
			x.sameAsTruth(i, w)
			for n := 0; n < answers/len(x.ps) && w.End > w.Start && !x.broken() && time.Now().Before(limit); {
				n += x.rereadFrom(i, w, random)
			}
		})
	}
	x.t.Concurrently(all...)
}

// shown is what each finding says of the history, with its plan as text.
func (x *randomRun) shown(plan string) string {
	_, all := x.check.Anomalies()
	return fmt.Sprintf("%d anomalies in all, with seed %d, plan %016x: %s", all, x.t.Options().Seed, x.plan.Hash(), plan)
}

// judge reports what was found.
func (x *randomRun) judge(shown string) {
	x.tell(shown)
	found, _ := x.check.Anomalies()
	for i := range x.ps {
		x.judgeClients(i, found, shown)
		x.t.CompareConsumersWith(x.truths[i])
	}
}

// tell reports what was found about the cluster.
func (x *randomRun) tell(shown string) {
	found, _ := x.check.Anomalies()
	for _, a := range found {
		if clientOf(a.Reader) == "" {
			x.report(harness.SubjectCluster, a, shown)
		}
	}
}

// sameAsTruth holds what readers got while producers were at work against what
// the log says at the end.
func (x *randomRun) sameAsTruth(i int, w harness.ExpectedRecords) {
	if x.broken() {
		return // and so are the digests
	}
	want := history.Digests{}
	for _, d := range w.Records {
		want.Add(d.Offset, d.Value)
	}
	for _, from := range x.fetching.Digests(i).Diff(want) {
		x.check.Report(history.Anomaly{
			Kind: history.Changed, Reader: fetchReader, Partition: i, Offset: from,
			Expected: "the records that the log has in the end", Observed: fmt.Sprintf("others among the 1,000 offsets from %d on", from),
		})
	}
}

// rereadFrom reads a partition at rest from a random offset on, in answers of odd
// sizes, and returns how many.
func (x *randomRun) rereadFrom(i int, w harness.ExpectedRecords, random *rand.Rand) (answers int) {
	from := w.Start + random.Int64N(w.End-w.Start)
	var got []harness.Record
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, Lane: laneOf("reread", i)}
	for next := from; next < w.End; {
		spec.PartitionMaxBytes = 1 + random.Int32N(oddBytes)
		a, ok := x.t.FetchNonEmpty(x.ps[i], next, spec)
		answers++
		if !ok || a.End() <= next {
			x.check.Report(history.Anomaly{
				Kind: history.Stuck, Reader: fetchReader, Partition: i, Offset: next,
				Expected: "records or markers below the last stable offset", Observed: a.DescribeEmpty() + ", where ordinary fetches get some",
			})
			return answers
		}
		records, err := harness.VisibleRecords(a.FetchObservation)
		if err != nil {
			x.t.Inconclusivef("reading %s at %d: %v", x.ps[i], next, err)
		}
		got = append(got, records...)
		next = a.End()
	}
	got = slices.DeleteFunc(got, func(d harness.Record) bool { return d.Offset >= w.End })
	if d := w.From(from).Diff(got); d != nil {
		x.check.Report(history.Anomaly{
			Kind: history.Changed, Reader: fetchReader, Partition: i, Offset: d.Offset,
			Expected: fmt.Sprintf("from offset %d on what the log says is committed", from), Observed: d.Description,
		})
	}
	return answers
}

// clientOf is the name of the client that a reader's name stands for, "" for
// the checker's own.
func clientOf(reader string) string {
	if name, ok := strings.CutPrefix(reader, clientPrefix); ok {
		return name
	}
	return ""
}

// judgeClients reports what clients got of a partition, if the cluster's own
// answers do not explain it.
func (x *randomRun) judgeClients(i int, found []history.Anomaly, shown string) {
	j := harness.ConsumerCheck{T: x.t, Expected: x.truths[i]}
	for _, r := range x.clients {
		if r.i == i {
			j.Readers = append(j.Readers, r.Reader)
		}
	}
	for _, a := range found {
		name := clientOf(a.Reader)
		switch {
		case name == "" || a.Partition != i:
		case x.broken() || j.ClusterAtFault(harness.OtherMismatch):
			x.t.NoteOnce(fmt.Sprintf("client %s: %s, by answers that are wrong", name, a.Kind))
		default:
			x.report(harness.SubjectConsumer(name), a, shown)
		}
	}
	for _, r := range j.Readers {
		if r.Failure != "" {
			j.CheckStopped(r)
		}
		j.CheckAnomalies(r)
	}
}

// report makes a finding of an anomaly.
func (x *randomRun) report(subject harness.Subject, a history.Anomaly, shown string) {
	class, stuck := harness.Must, a.Kind == history.Stuck
	if stuck {
		class = harness.Live
	}
	p := x.ps[a.Partition]
	x.t.ReportFinding(class, harness.Finding{
		Subject: subject, Requirement: x.t.Case.Requirement, Consequence: x.t.Case.Consequence,
		Topic: p.Topic, Partition: p.Index, Offset: a.Offset, Expected: a.Expected,
		Observed: fmt.Sprintf("%s: %s; %s", a.Kind, a.Observed, shown), Exchanges: x.evidence[a.Partition],
		SafetyViolation: !stuck,
	})
}

// How long a smaller plan is looked for, and how often one is tried: what
// depends on time does not fail always.
const (
	shrinkTime  = 20 * time.Second
	shrinkTries = 3
)

// shrunk is the plan as a finding shows it: the smallest that was found to fail
// in the same way, "" if nothing failed.
func (x *randomRun) shrunk() string {
	found, _ := x.check.Anomalies()
	found = slices.DeleteFunc(found, func(a history.Anomaly) bool { return clientOf(a.Reader) != "" })
	if len(found) == 0 || x.t.Options().NoShrinking {
		return planShown(x.plan)
	}
	deadline := time.Now().Add(x.t.Scale(shrinkTime))
	tried := 0
	small := history.Shrink(x.done(), history.FailsAtLeast(1, shrinkTries, func(p history.Plan) bool {
		if time.Now().After(deadline) || x.t.Context().Err() != nil {
			return false
		}
		tried++
		return failsAs(x.t, p, found[0].Kind)
	}))
	return fmt.Sprintf("%s (%d of %d transactions, after %d tries to do with fewer)",
		planShown(small), small.Transactions(), x.plan.Transactions(), tried)
}

// failsAs carries out a plan and reports whether an anomaly of a kind comes of
// it.
func failsAs(t *harness.T, p history.Plan, kind history.Kind) bool {
	var x *randomRun
	t.Try(func() {
		x = newRandomRun(t, p)
		x.carryOut(nil)
		if !x.broken() {
			x.reread(rereadGlance)
		}
	})
	if x == nil {
		return false
	}
	found, _ := x.check.Anomalies()
	return slices.Contains(history.Signature(found), kind)
}

// planLength bounds a plan in a line of evidence.
const planLength = 600

func planShown(p history.Plan) string {
	text := strings.ReplaceAll(strings.TrimSpace(p.String()), "\n", "; ")
	if len(text) > planLength {
		return fmt.Sprintf("%d transactions of %d producers, too many to show", p.Transactions(), len(p.Producers))
	}
	return text
}
