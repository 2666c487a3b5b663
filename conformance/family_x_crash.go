package conformance

import (
	"maps"

	"example.com/readcommitted/conformance/internal/history"
)

// replace begins anew under the same ID.
func (a *actor) replace() {
	a.Producer = a.x.begin(a.n)
	a.incarnation++
	a.x.replaced.Add(1)
}

// crash sends a batch from a connection that ends before the answer.
func (a *actor) crash(tx *history.Transaction, w history.Write) {
	t, p := a.T, a.x.ps[w.Partition]
	if a.TxnVersion < TV2 && !a.Added[p] {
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
	if a.TxnVersion >= TV2 {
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
	tx.Dead()
	if r := a.TrySend(p, a.NextBatch(p, tx.Values(w.Partition, w.Records, 0))); r.OK() {
		tx.Acknowledged(w.Partition, r.BaseOffset)
	}
	if w.Records%2 == 0 {
		a.TrySendEndTxn(a.EndTxnRequest(true))
	}
}

// twin is a producer that knows the same and learns nothing of what the other
// one does.
func (w *Producer) twin() *Producer {
	other := *w
	other.Sequence, other.Added, other.Written = maps.Clone(w.Sequence), maps.Clone(w.Added), maps.Clone(w.Written)
	other.LaneSuffix = " zombie"
	return &other
}
