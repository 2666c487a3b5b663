package random

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/history"
	"example.com/readcommitted/conformance/internal/model"
)

// Sizes and limits of the generated histories.
const (
	historyPartitions       = 4
	historyProducers        = 6
	historyNonTransactional = 2
	historyTransactions     = 120 // per producer
	historyPause            = 16 * time.Millisecond
	historyTime             = 15 * time.Second // a slow cluster executes only part of the plan
	maxHistoryTime          = 90 * time.Second // applies until minCommitted and minAborted are reached
	maxReaderLag            = 2000             // in offsets

	minCommitted = 60
	minAborted   = 30
	minReplaced  = 10
	minFaults    = 20
	minFetches   = 20 // fetches that returned records while producers were running
)

// randomRun is one execution of a plan.
type randomRun struct {
	t                *harness.T
	plan             history.Plan
	transactionalIDs []string // by actor; "" if non-transactional
	ps               []model.Partition
	check            *history.Checker
	begun            time.Time
	faultsEnabled    bool // network or broker faults are injected

	log, committedReader *history.Reader      // the checker's read_uncommitted and read_committed readers
	consumers            []*partitionConsumer // consumers under test

	producing sync.WaitGroup
	settled   atomic.Bool               // producers have finished and expected is set
	expected  []harness.ExpectedRecords // by partition; valid once settled

	committed, aborted, replaced, fetches atomic.Int64

	executed []atomic.Int64 // transaction count by actor
	outages  atomic.Int64   // completed broker outages

	mu       sync.Mutex
	evidence map[int][]string // exchanges that preceded the first anomaly, by partition
}

// checkRandomHistory generates a plan from s, executes it and reports any
// anomalies.
func checkRandomHistory(t *harness.T, s history.PlanConfig) {
	s.Partitions = historyPartitions
	s.Producers = historyProducers
	s.NonTransactional = historyNonTransactional
	s.Transactions = historyTransactions
	s.Pause = cmp.Or(s.Pause, historyPause)
	plan := history.NewPlan(t.Rand.Uint64(), s)
	t.Notef("seed %d generated plan %016x: %d producers, %d transactions and non-transactional batches, %d partitions",
		t.Options().Seed, plan.Hash(), len(plan.Producers), plan.Transactions(), plan.Partitions)
	x := newRandomRun(t, plan)
	if end := t.Try(func() { x.execute(t.Options().Consumers) }); end != nil {
		x.reportClusterAnomalies(x.summary(formatPlan(plan)))
		end.Propagate()
	}
	x.checkPreconditions(s)
	x.reread(rereadFetches)
	x.reportAnomalies(x.summary(x.shrinkPlan()))
}

// shouldContinue reports whether the producers should start another transaction.
func (x *randomRun) shouldContinue() bool {
	ran := time.Since(x.begun)
	enough := x.committed.Load() >= minCommitted && x.aborted.Load() >= minAborted
	atLeast := ran < x.t.Scale(historyTime)
	if x.t.BrokerFaultsActive() {
		atLeast = x.outages.Load() < x.outagesWanted()
	}
	extended := !enough && ran < x.t.Scale(maxHistoryTime)
	if !atLeast && !extended {
		x.t.MarkOverdue()
		return false
	}
	return !x.hasClusterAnomaly()
}

// executedPlan returns the part of the plan that was executed.
func (x *randomRun) executedPlan() history.Plan {
	p := x.plan
	p.Producers = slices.Clone(p.Producers)
	for i := range p.Producers {
		p.Producers[i].Txns = p.Producers[i].Txns[:x.executed[i].Load()]
	}
	return p
}

// checkPreconditions verifies that the run had enough activity to be conclusive.
// A run that found a cluster anomaly is always conclusive.
func (x *randomRun) checkPreconditions(s history.PlanConfig) {
	t := x.t
	broken := x.hasClusterAnomaly()
	t.Notef("%d transactions were committed, %d aborted, %d producers replaced; %d concurrent fetches returned records",
		x.committed.Load(), x.aborted.Load(), x.replaced.Load(), x.fetches.Load())
	want := func(what string, n, minimum int64) {
		t.Precondition(broken || n >= minimum, "%d %s, need at least %d", n, what, minimum)
	}
	want("transactions were committed", x.committed.Load(), minCommitted)
	want("transactions were aborted", x.aborted.Load(), minAborted)
	want("fetches returned records while producers were running", x.fetches.Load(), minFetches)
	if s.Crashes || s.Faults {
		want("producers were replaced", x.replaced.Load(), minReplaced)
	}
	if s.Faults {
		t.Notef("%d producer requests hit a network fault", t.Network.Injected())
		want("requests hit a network fault", int64(t.Network.Injected()), minFaults)
	}
	if t.BrokerFaultsActive() {
		want("outages completed while producers were running", x.outages.Load(), x.outagesWanted())
	}
	unchecked, hidden := x.check.Unchecked()
	t.Precondition(broken || unchecked == 0, "%d records were not checked because consumers lagged too far", unchecked)
	if hidden > 0 {
		t.Notef("%d records of aborted transactions were not returned at read_uncommitted", hidden)
	}
}

// newRandomRun prepares to execute plan on newly created partitions.
func newRandomRun(t *harness.T, plan history.Plan) *randomRun {
	x := &randomRun{
		t: t, plan: plan, faultsEnabled: t.Network != nil || t.BrokerFaultsActive(), begun: time.Now(), ps: t.NewPartitions(int32(plan.Partitions)),
		executed: make([]atomic.Int64, len(plan.Producers)), evidence: map[int][]string{},
	}
	x.check = history.NewChecker(x.runID(), plan.Partitions)
	x.log = x.check.NewLogReader()
	x.committedReader = x.check.NewReader(fetchReader)
	return x
}

// execute runs the producers and readers until all records are written and read.
func (x *randomRun) execute(consumers []harness.Client) {
	x.openConsumers(consumers)
	defer x.closeConsumers()
	x.t.Concurrently(slices.Concat(x.producerTasks(), x.readerTasks(), x.consumerTasks(), x.outageTasks(), []func(){x.settle})...)
}

// producerTasks returns one task for each producer in the plan.
func (x *randomRun) producerTasks() (all []func()) {
	for n, a := range x.plan.Producers {
		x.transactionalIDs = append(x.transactionalIDs, x.newTransactionalID(a))
		x.producing.Add(1)
		all = append(all, func() {
			defer x.producing.Done()
			x.produce(n, a)
		})
	}
	return all
}

// runID distinguishes this run's records from those of other runs.
func (x *randomRun) runID() uint64 {
	h := fnv.New64a()
	_, _ = fmt.Fprint(h, x.ps[0].Topic)
	return h.Sum64()
}

// settle waits for the producers, aborts any open transactions and computes the
// expected records.
func (x *randomRun) settle() {
	x.producing.Wait()
	t := x.t
	if t.Network != nil {
		t.Network.Wait()
	}
	for n, name := range x.transactionalIDs {
		if name != "" {
			x.initProducer(n)
		}
	}
	for i, p := range x.ps {
		if !t.TryWaitStable(p) {
			x.stopStuckLSO(i)
		}
		x.expected = append(x.expected, t.ExpectedRecords(p, model.ReadCommitted))
	}
	x.settled.Store(true)
}

// stopStuckLSO reports an LSO that stays below the high watermark with no open
// transaction, and stops the scenario.
func (x *randomRun) stopStuckLSO(partition int) {
	p := x.ps[partition]
	high := x.t.HighWatermark(p)
	lso := x.t.LSO(p)
	x.t.ReportAs(harness.Live, p, lso, fmt.Sprintf("LSO %d (the high watermark) within %s, because no transaction is open", high, x.t.Scale(harness.SettleTimeout)), fmt.Sprintf("LSO %d", lso))
	x.t.Stop(harness.Inconclusive, "the LSO of "+p.String()+" is stuck")
}

func (x *randomRun) hasClusterAnomaly() bool { return x.check.HasAnomaly("", fetchReader) }

// captureEvidence saves the recent exchanges of partition i once a cluster
// anomaly is found.
func (x *randomRun) captureEvidence(i int) {
	if !x.hasClusterAnomaly() {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.evidence[i] == nil {
		x.evidence[i] = x.t.RecentExchanges(x.ps[i])
	}
}
