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

// Limits for rereading the final log. Detecting an intermittent fault takes many
// fetches; a slow cluster reaches the time limit first.
const (
	rereadFetches       = 3000
	rereadTime          = 15 * time.Second
	shrinkRereadFetches = 100 // per candidate plan while shrinking
)

// reread reads the partitions again from random offsets, using about the given
// number of fetches in total.
func (x *randomRun) reread(fetches int) {
	limit := time.Now().Add(x.t.Scale(rereadTime))
	var all []func()
	for i, w := range x.expected {
		random := rand.New(rand.NewPCG(x.t.Rand.Uint64(), uint64(i)))
		all = append(all, func() {
			x.checkDigests(i, w)
			for n := 0; n < fetches/len(x.ps) && w.End > w.Start && !x.hasClusterAnomaly() && time.Now().Before(limit); {
				n += x.rereadFrom(i, w, random)
			}
		})
	}
	x.t.Concurrently(all...)
}

// summary returns the description of the run that is appended to each finding.
func (x *randomRun) summary(plan string) string {
	_, all := x.check.Anomalies()
	return fmt.Sprintf("%d anomalies in total, seed %d, plan %016x: %s", all, x.t.Options().Seed, x.plan.Hash(), plan)
}

// reportAnomalies reports the anomalies of the cluster and of the consumers
// under test.
func (x *randomRun) reportAnomalies(summary string) {
	x.reportClusterAnomalies(summary)
	found, _ := x.check.Anomalies()
	for i := range x.ps {
		x.reportConsumerAnomalies(i, found, summary)
		x.t.CompareConsumersWith(x.expected[i])
	}
}

func (x *randomRun) reportClusterAnomalies(summary string) {
	found, _ := x.check.Anomalies()
	for _, a := range found {
		if consumerName(a.Reader) == "" {
			x.report(harness.OfCluster, a, summary)
		}
	}
}

// checkDigests compares the records read while producers were running with the
// final log.
func (x *randomRun) checkDigests(i int, w harness.ExpectedRecords) {
	if x.hasClusterAnomaly() {
		return // the digests are unreliable after an anomaly
	}
	want := history.Digests{}
	for _, d := range w.Records {
		want.Add(d.Offset, d.Value)
	}
	for _, from := range x.committedReader.Digests(i).Diff(want) {
		x.check.Report(history.Anomaly{
			Kind: history.Changed, Reader: fetchReader, Partition: i, Offset: from,
			Expected: "the records in the final log", Observed: fmt.Sprintf("different records in the 1,000 offsets starting at %d", from),
		})
	}
}

// rereadFrom reads a settled partition from a random offset with random fetch
// sizes. It returns the number of fetches.
func (x *randomRun) rereadFrom(i int, w harness.ExpectedRecords, random *rand.Rand) (fetches int) {
	from := w.Start + random.Int64N(w.End-w.Start)
	var got []harness.Delivered
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, Lane: laneOf("reread", i)}
	for next := from; next < w.End; {
		spec.PartitionMaxBytes = 1 + random.Int32N(maxRandomFetchBytes)
		a, ok := x.t.FetchNonEmpty(x.ps[i], next, spec)
		fetches++
		if !ok || a.End() <= next {
			x.check.Report(history.Anomaly{
				Kind: history.Stuck, Reader: fetchReader, Partition: i, Offset: next,
				Expected: "records or markers below the last stable offset", Observed: a.DescribeEmpty() + ", although default-size fetches return data",
			})
			return fetches
		}
		records, err := harness.VisibleRecords(a.FetchObservation)
		if err != nil {
			x.t.Inconclusivef("reading %s at %d: %v", x.ps[i], next, err)
		}
		got = append(got, records...)
		next = a.End()
	}
	got = slices.DeleteFunc(got, func(d harness.Delivered) bool { return d.Offset >= w.End })
	if d := w.From(from).Diff(got); d != nil {
		x.check.Report(history.Anomaly{
			Kind: history.Changed, Reader: fetchReader, Partition: i, Offset: d.Offset,
			Expected: fmt.Sprintf("the log's committed records from offset %d", from), Observed: d.Description,
		})
	}
	return fetches
}

// consumerName extracts the name of the consumer under test from a reader name.
// It returns "" for the checker's readers.
func consumerName(reader string) string {
	if name, ok := strings.CutPrefix(reader, clientPrefix); ok {
		return name
	}
	return ""
}

// reportConsumerAnomalies reports the consumers' anomalies in partition i,
// unless incorrect broker responses explain them.
func (x *randomRun) reportConsumerAnomalies(i int, found []history.Anomaly, summary string) {
	j := harness.ConsumerCheck{T: x.t, Expected: x.expected[i]}
	for _, r := range x.consumers {
		if r.i == i {
			j.Readers = append(j.Readers, r.Reader)
		}
	}
	for _, a := range found {
		name := consumerName(a.Reader)
		switch {
		case name == "" || a.Partition != i:
		case x.hasClusterAnomaly() || j.ClusterAtFault(harness.OtherMismatch):
			x.t.NoteOnce(fmt.Sprintf("client %s: %s, caused by incorrect broker responses", name, a.Kind))
		default:
			x.report(harness.OfClient(name), a, summary)
		}
	}
	for _, r := range j.Readers {
		if r.Failure != "" {
			j.CheckStopped(r)
		}
		j.CheckAnomalies(r)
	}
}

// report records an anomaly as a finding.
func (x *randomRun) report(subject harness.Subject, a history.Anomaly, summary string) {
	p := x.ps[a.Partition]
	f := harness.Finding{
		Subject: subject, Requirement: x.t.Case.Requirement, Consequence: x.t.Case.PossibleConsequence(),
		Topic: p.Topic, Partition: p.Index, Offset: a.Offset, Expected: a.Expected,
		Observed: fmt.Sprintf("%s: %s; %s", a.Kind, a.Observed, summary), Exchanges: x.evidence[a.Partition],
	}
	if a.Kind == history.Stuck {
		x.t.ReportFinding(harness.Live, f)
	} else {
		x.t.ReportUnsafe(harness.Must, f)
	}
}

// The time limit for shrinking a plan, and the attempts per candidate.
// Timing-dependent failures do not reproduce on every attempt.
const (
	shrinkTime  = 20 * time.Second
	shrinkTries = 3
)

// shrinkPlan formats the smallest plan found to reproduce the first cluster
// anomaly. It formats the original plan if there is no such anomaly or shrinking
// is disabled.
func (x *randomRun) shrinkPlan() string {
	found, _ := x.check.Anomalies()
	found = slices.DeleteFunc(found, func(a history.Anomaly) bool { return consumerName(a.Reader) != "" })
	if len(found) == 0 || x.t.Options().FailFast {
		return formatPlan(x.plan)
	}
	deadline := time.Now().Add(x.t.Scale(shrinkTime))
	tried := 0
	small := history.Shrink(x.executedPlan(), history.FailsAtLeast(1, shrinkTries, func(p history.Plan) bool {
		if time.Now().After(deadline) || x.t.Context().Err() != nil {
			return false
		}
		tried++
		return reproduces(x.t, p, found[0].Kind)
	}))
	return fmt.Sprintf("%s (%d of %d transactions, after %d shrink attempts)",
		formatPlan(small), small.Transactions(), x.plan.Transactions(), tried)
}

// reproduces executes p and reports whether it causes an anomaly of the given
// kind.
func reproduces(t *harness.T, p history.Plan, kind history.Kind) bool {
	var x *randomRun
	t.Try(func() {
		x = newRandomRun(t, p)
		x.execute(nil)
		if !x.hasClusterAnomaly() {
			x.reread(shrinkRereadFetches)
		}
	})
	if x == nil {
		return false
	}
	found, _ := x.check.Anomalies()
	return slices.Contains(history.Signature(found), kind)
}

// maxPlanLength is the length in bytes of the longest plan printed in a finding.
const maxPlanLength = 600

func formatPlan(p history.Plan) string {
	text := strings.ReplaceAll(strings.TrimSpace(p.String()), "\n", "; ")
	if len(text) > maxPlanLength {
		return fmt.Sprintf("%d transactions from %d producers, too many to show", p.Transactions(), len(p.Producers))
	}
	return text
}
