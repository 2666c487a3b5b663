package random

import (
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/history"
)

// actor is a producer of a plan as it acts.
type actor struct {
	*harness.Producer
	x           *randomRun
	n           int // in the plan
	incarnation int
	number      int // of the newest transaction
}

// name is a transactional ID for an actor, "" if it needs none.
func (x *randomRun) name(a history.Producer) string {
	if len(a.Txns) == 0 || a.Txns[0].Ending == history.NonTransactional {
		return ""
	}
	return x.t.NewTransactionalID()
}

// begins is how often a producer asks for its ID while the network fails.
const begins = 5

// begin is a new producer for an actor, which ends what an older one left open.
func (x *randomRun) begin(n int) *harness.Producer {
	w := x.t.NewUninitializedProducer(x.names[n], harness.DefaultTxnTimeout)
	if x.plan.Producers[n].OldProtocol {
		w.TxnVersion = harness.TV1
	}
	for range begins {
		if !x.wild || w.TryInit().OK() {
			break
		}
	}
	if w.ID < 0 {
		w.Init()
	}
	return w
}

// produce carries out what the plan has for an actor, as far as time allows.
func (x *randomRun) produce(n int, plan history.Producer) {
	if len(plan.Txns) == 0 {
		return
	}
	a := &actor{Producer: x.begin(n), x: x, n: n}
	for _, txn := range plan.Txns {
		if x.keepPace(); !x.goesOn() {
			return
		}
		x.did[n].Add(1)
		if x.t.BrokerFaultsActive() {
			txn = gentle(txn)
		}
		if a.carryOut(txn); x.t.BrokerFaultsActive() && a.Transactional() {
			a.replace() // what was sent again may come late, and has an older epoch then
		}
	}
}

// keepPace waits while readers are far behind: what is remembered for them is
// bounded.
func (x *randomRun) keepPace() {
	x.t.WaitUntil(x.t.Scale(harness.LongStallTimeout), "readers to follow", func() bool { return x.check.Lag() <= historyLag || x.broken() })
}

// carryOut does one transaction of the plan.
func (a *actor) carryOut(plan history.Txn) {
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
		if !a.writes(tx, w, plan.Ending == history.NonTransactional) {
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

// writes sends one batch, and reports whether it was taken. It has to be, where
// the network works.
func (a *actor) writes(tx *history.Transaction, w history.Write, plain bool) bool {
	p := a.x.ps[w.Partition]
	if a.Transactional() && a.TxnVersion < harness.TV2 && !a.Added[p] {
		if r := a.TryAddPartitions(p); !r.OK() {
			return a.lost(r, "AddPartitionsToTxn")
		}
	}
	values := tx.Values(w.Partition, w.Records, a.number%61)
	if plain {
		tx.Committing(time.Now())
	}
	switch r := a.TrySend(p, a.NextBatch(p, values)); {
	case r.OK():
		tx.Acknowledged(w.Partition, r.BaseOffset)
	case r.HasError([]*kerr.Error{kerr.DuplicateSequenceNumber}): // it is there, and nobody says where
		a.Sequence[p] += int32(w.Records)
	default:
		return a.lost(r, "Produce to "+p.String())
	}
	if plain {
		tx.Committed()
	}
	return true
}

// lost is what a request comes to that did not work: nobody knows, where the
// network fails.
func (a *actor) lost(r harness.Response, what string) bool {
	if !a.x.wild || !a.Transactional() {
		r.Stop(a.T, what)
	}
	return false
}

// ends ends the transaction, and reports whether that is known to have worked.
func (a *actor) ends(commit bool) bool {
	if r := a.TryEndTxn(commit); !r.OK() {
		a.lost(r, "EndTxn")
		a.replace()
		return false
	}
	return true
}

// finish ends a transaction as its plan says.
func (a *actor) finish(tx *history.Transaction, plan history.Txn) {
	switch plan.Ending {
	case history.NonTransactional: // it counts as it is
	case history.Commit:
		tx.Committing(time.Now())
		if a.ends(true) {
			tx.Committed()
			a.x.committed.Add(1)
		}
	case history.Abort:
		tx.Aborting()
		if a.ends(false) {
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
		before.Producer = twin(a.Producer)
		a.replace()
		a.number++
		before.writeOn(plan.Writes[0], a.number)
	}
}

// replace begins anew under the same ID.
func (a *actor) replace() {
	a.Producer = a.x.begin(a.n)
	a.incarnation++
	a.x.replaced.Add(1)
}

// crash sends a batch from a connection that ends before the answer.
func (a *actor) crash(tx *history.Transaction, w history.Write) {
	t, p := a.T, a.x.ps[w.Partition]
	if a.TxnVersion < harness.TV2 && !a.Added[p] {
		if r := a.TryAddPartitions(p); !r.OK() {
			a.lost(r, "AddPartitionsToTxn")
			return // without a write: it is gone all the same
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

// writeOn is what a producer does that does not know that it was replaced. A
// cluster refuses it; one that does not is found out by what readers get.
func (a *actor) writeOn(w history.Write, number int) {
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

// twin is a producer that knows the same and learns nothing of what the other
// one does.
func twin(w *harness.Producer) *harness.Producer {
	other := *w
	other.Sequence, other.Added, other.Written = maps.Clone(w.Sequence), maps.Clone(w.Added), maps.Clone(w.Written)
	other.LaneSuffix = " zombie"
	return &other
}
