package random

import (
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/history"
)

// An actor executes the transactions of one producer in a plan.
type actor struct {
	*harness.Producer
	x           *randomRun
	n           int // index in the plan's producers
	incarnation int
	number      int // number of the latest transaction
}

// newTransactionalID returns a transactional ID for a, or "" if it runs no
// transactions.
func (x *randomRun) newTransactionalID(a history.Producer) string {
	if len(a.Txns) == 0 || a.Txns[0].Ending == history.NonTransactional {
		return ""
	}
	return x.t.NewTransactionalID()
}

// initAttempts is the number of InitProducerId failures tolerated under fault
// injection.
const initAttempts = 5

// initProducer initializes a new producer for actor n, which aborts any
// transaction that its predecessor left open.
func (x *randomRun) initProducer(n int) *harness.Producer {
	w := x.t.NewUninitializedProducer(x.transactionalIDs[n], harness.DefaultTxnTimeout)
	if x.plan.Producers[n].OldProtocol {
		w.TxnVersion = harness.TV1
	}
	for range initAttempts {
		if !x.faultsEnabled || w.TryInit().OK() {
			break
		}
	}
	if w.ID < 0 {
		w.Init()
	}
	return w
}

// produce executes the transactions of actor n until they are done or the run
// ends.
func (x *randomRun) produce(n int, plan history.Producer) {
	if len(plan.Txns) == 0 {
		return
	}
	a := &actor{Producer: x.initProducer(n), x: x, n: n}
	for _, txn := range plan.Txns {
		x.waitForReaders()
		if !x.shouldContinue() {
			return
		}
		x.executed[n].Add(1)
		if x.t.BrokerFaultsActive() {
			txn = withoutDisconnects(txn)
		}
		a.runTxn(txn)
		if x.t.BrokerFaultsActive() && a.Transactional() {
			a.replace() // bump the epoch to fence retried requests that arrive late
		}
	}
}

// waitForReaders blocks while the readers lag too far, because the checker
// retains limited history.
func (x *randomRun) waitForReaders() {
	x.t.WaitUntil(x.t.Scale(harness.LongStallTimeout), "consumers to catch up", func() bool { return x.check.Lag() <= maxReaderLag || x.hasClusterAnomaly() })
}

func (a *actor) runTxn(plan history.Txn) {
	a.number++
	tx := a.x.check.Begin(a.n, a.incarnation, a.number, plan)
	last := len(plan.Writes) - 1
	a.arm(plan, history.OnAdd)
	defer a.disarm()
	for i, w := range plan.Writes {
		if i == last {
			a.arm(plan, history.OnWrite)
		}
		if plan.Ending == history.Crash && i == last {
			a.crash(tx, w)
			break
		}
		if !a.writeBatch(tx, w, plan.Ending == history.NonTransactional) {
			tx.Aborting()
			a.replace()
			return
		}
		if w.Pause > 0 {
			a.T.Sleep(w.Pause, "the next step of a producer")
		}
	}
	a.arm(plan, history.OnEnd)
	a.arm(plan, history.OnInit)
	a.finish(tx, plan)
}

// writeBatch sends one batch and reports whether the broker accepted it. Without
// fault injection, a failure stops the scenario.
func (a *actor) writeBatch(tx *history.Transaction, w history.Write, plain bool) bool {
	p := a.x.ps[w.Partition]
	if a.Transactional() && a.TxnVersion < harness.TV2 && !a.Added[p] {
		if r := a.TryAddPartitions(p); !r.OK() {
			return a.requestFailed(r, "AddPartitionsToTxn")
		}
	}
	values := tx.Values(w.Partition, w.Records, a.number%61)
	if plain {
		tx.Committing(time.Now())
	}
	switch r := a.TrySend(p, a.NextBatch(p, values)); {
	case r.OK():
		tx.Acknowledged(w.Partition, r.BaseOffset)
	case r.HasError([]*kerr.Error{kerr.DuplicateSequenceNumber}): // already written, at an unknown offset
		a.Sequence[p] += int32(w.Records)
	default:
		return a.requestFailed(r, "Produce to "+p.String())
	}
	if plain {
		tx.Committed()
	}
	return true
}

// requestFailed handles a failed request and returns false. A transactional
// producer under fault injection continues with an unknown outcome; otherwise
// the scenario stops.
func (a *actor) requestFailed(r harness.Response, what string) bool {
	if !a.x.faultsEnabled || !a.Transactional() {
		r.Stop(a.T, what)
	}
	return false
}

// endTxn sends EndTxn and reports whether it was acknowledged. If not, it
// replaces the producer.
func (a *actor) endTxn(commit bool) bool {
	if r := a.TryEndTxn(commit); !r.OK() {
		a.requestFailed(r, "EndTxn")
		a.replace()
		return false
	}
	return true
}

// finish ends a transaction as planned.
func (a *actor) finish(tx *history.Transaction, plan history.Txn) {
	switch plan.Ending {
	case history.NonTransactional: // nothing to end
	case history.Commit:
		tx.Committing(time.Now())
		if a.endTxn(true) {
			tx.Committed()
			a.x.committed.Add(1)
		}
	case history.Abort:
		tx.Aborting()
		if a.endTxn(false) {
			a.x.aborted.Add(1)
		}
	case history.CommitAndDisconnect:
		tx.Committing(time.Now())
		a.CommitAndDisconnect()
		a.replace()
	case history.Abandon, history.Crash:
		tx.Aborting()
		a.replace()
	case history.Zombie:
		tx.Aborting()
		before := *a
		before.Producer = cloneProducer(a.Producer)
		a.replace()
		a.number++
		before.writeAsZombie(plan.Writes[0], a.number)
	}
}

// replace starts a new producer with the same transactional ID.
func (a *actor) replace() {
	a.Producer = a.x.initProducer(a.n)
	a.incarnation++
	a.x.replaced.Add(1)
}

// crash sends a batch and disconnects before the response arrives.
func (a *actor) crash(tx *history.Transaction, w history.Write) {
	t, p := a.T, a.x.ps[w.Partition]
	if a.TxnVersion < harness.TV2 && !a.Added[p] {
		if r := a.TryAddPartitions(p); !r.OK() {
			a.requestFailed(r, "AddPartitionsToTxn")
			return // crash without writing
		}
	}
	raw, err := a.NextBatch(p, tx.Values(w.Partition, w.Records, 0)).Encode()
	if err != nil {
		t.Inconclusivef("encoding a batch: %v", err)
	}
	a.MarkTxnStarted()
	if a.TxnVersion >= harness.TV2 {
		a.MarkPartitionsAdded(p)
	}
	t.BeginWrite(p)
	t.SendAndDisconnect(t.Leader(p), a.ProduceRequest(p, raw))
	t.MarkWriteIndeterminate(p)
	t.EndWrite(p, nil)
}

// writeAsZombie writes with a fenced producer. If the cluster wrongly accepts
// the write, the checks on consumed records detect it.
func (a *actor) writeAsZombie(w history.Write, number int) {
	p := a.x.ps[w.Partition]
	tx := a.x.check.Begin(a.n, a.incarnation, number, history.Txn{Ending: history.Zombie, Writes: []history.Write{w}})
	tx.Aborting()
	if r := a.TrySend(p, a.NextBatch(p, tx.Values(w.Partition, w.Records, 0))); r.OK() {
		tx.Acknowledged(w.Partition, r.BaseOffset)
	}
	if w.Records%2 == 0 {
		a.TrySendEndTxn(a.EndTxnRequest(true))
	}
}

// cloneProducer returns an independent copy of w's state, for use as a zombie.
func cloneProducer(w *harness.Producer) *harness.Producer {
	other := *w
	other.Sequence = maps.Clone(w.Sequence)
	other.Added = maps.Clone(w.Added)
	other.Written = maps.Clone(w.Written)
	other.LaneSuffix = " zombie"
	return &other
}
