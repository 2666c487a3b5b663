package harness

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// AddPartitions makes partitions part of the transaction (TV1) without writing to them.
func (w *Producer) AddPartitions(ps ...model.Partition) {
	if r := w.TryAddPartitions(ps...); !r.OK() {
		r.Stop(w.T, "AddPartitionsToTxn")
	}
}

// TryAddPartitions is add, for answers that a script wants to see.
func (w *Producer) TryAddPartitions(ps ...model.Partition) Response {
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.Version = w.T.APIVersion(kmsg.AddPartitionsToTxn, 3) // above are for brokers
	req.TransactionalID, req.ProducerID, req.ProducerEpoch = w.TransactionalID, w.ID, w.Epoch
	for _, p := range ps {
		topic := kmsg.NewAddPartitionsToTxnRequestTopic()
		topic.Topic, topic.Partitions = p.Topic, []int32{p.Index}
		req.Topics = append(req.Topics, topic)
	}
	w.MarkTxnStarted()
	leave := w.MarkPartitionsAdded(ps...)
	r := w.T.Retry("AddPartitionsToTxn", func() Response {
		e := w.T.Do(w.Coordinator(), w.lane(), req)
		if e.Err != nil {
			return Response{Exchange: e, Err: e.Err}
		}
		resp := e.Response.(*kmsg.AddPartitionsToTxnResponse)
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				if p.ErrorCode != 0 {
					return Response{Exchange: e, Code: p.ErrorCode}
				}
			}
		}
		return Response{Exchange: e, Code: resp.ErrorCode}
	})
	for _, p := range ps {
		w.Added[p] = w.Added[p] || r.OK()
	}
	if r.Err == nil && !r.OK() {
		leave()
	}
	return r
}

// Commit ends the transaction and waits until its markers are in the log.
func (w *Producer) Commit() { w.Finish(true) }

// Abort is commit's opposite.
func (w *Producer) Abort() { w.Finish(false) }

func (w *Producer) Finish(commit bool) {
	id, inside := w.ID, w.TxnPartitions()
	before := map[model.Partition]int{}
	for _, p := range inside {
		before[p] = w.T.CountMarkers(p, id)
	}
	w.EndTxn(commit)
	for _, p := range inside {
		w.T.WaitMarker(p, id, before[p]+1)
	}
}

// EndTxn ends the transaction; the markers may come later.
func (w *Producer) EndTxn(commit bool) {
	if r := w.TryEndTxn(commit); !r.OK() {
		r.Stop(w.T, "EndTxn")
	}
}

// TryEndTxn is end, for answers that a script wants to see.
func (w *Producer) TryEndTxn(commit bool) Response {
	req := w.EndTxnRequest(commit)
	w.T.MarkTxnEnding(w.TransactionalID)
	r := w.T.Retry("EndTxn", func() Response {
		return ResponseOf(w.T.Do(w.Coordinator(), w.lane(), req))
	})
	if r.OK() {
		w.ended(r.Exchange.Response.(*kmsg.EndTxnResponse))
	}
	return r
}

func (w *Producer) EndTxnRequest(commit bool) *kmsg.EndTxnRequest {
	req := kmsg.NewPtrEndTxnRequest()
	req.Version = w.T.APIVersion(kmsg.EndTxn, 4)
	if w.TxnVersion >= TV2 {
		req.Version = w.T.APIVersion(kmsg.EndTxn, 5)
	}
	req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Commit = w.TransactionalID, w.ID, w.Epoch, commit
	return req
}

// ended takes over what the answer says of the next transaction.
func (w *Producer) ended(resp *kmsg.EndTxnResponse) {
	w.txn++
	if resp.Version >= 5 && resp.ProducerID >= 0 {
		w.begin(resp.ProducerID, resp.ProducerEpoch)
		return
	}
	w.TxnStart = time.Time{}
	clear(w.Added)
	clear(w.Written)
	clear(w.groups)
}

// MarkTxnEnding notes that a request goes out which may end the open transactions
// of a transactional ID, in all their partitions.
func (t *T) MarkTxnEnding(name string) {
	if name == "" {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if t.endings == nil {
		t.endings = map[string]time.Time{}
	}
	t.endings[name] = now
	for _, p := range t.order {
		at := t.partitionStates[p]
		for _, pin := range at.openTxns {
			if pin.ended.IsZero() && !pin.marked && pin.name == name {
				pin.ended = now
				at.changes++
				at.unended++
			}
		}
	}
}

// WaitMarker waits until the n-th marker of a producer is in the log, and the
// last stable offset with it where it has to be.
func (t *T) WaitMarker(p model.Partition, producerID int64, n int) {
	if !t.WaitUntil(t.Scale(SettleTimeout), "a marker in "+p.String(), func() bool { return t.CountMarkers(p, producerID) >= n }) {
		t.ReportAs(Live, p, -1, "a marker of each ended transaction in every partition it touched, within 10 s",
			"no marker of the producer came")
		t.Stop(Inconclusive, "a transaction that was ended has no marker in "+p.String())
	}
	t.MarkTxnComplete(p, producerID)
}

// MarkTxnComplete notes that a producer's transaction is over in a partition. It is
// quiet again once the last stable offset has followed; if that does not come,
// the partition stays unquiet, and the script will see why.
func (t *T) MarkTxnComplete(p model.Partition, producerID int64) {
	t.mu.Lock()
	at := t.stateLocked(p)
	over := 0
	for _, pin := range at.openTxns {
		if pin.producerID == producerID && !pin.marked && !pin.ended.IsZero() {
			pin.marked = true
			over++
		}
	}
	t.mu.Unlock()
	if over > 0 && !t.follows(p) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	at.changes++
	at.unended -= over
}

// PropagationTimeout bounds the wait for a last stable offset whose marker is in the log.
const PropagationTimeout = 2 * time.Second

func (t *T) follows(p model.Partition) bool {
	return t.WaitLSOCondition(PropagationTimeout, p, func() bool { return t.followed(p) })
}

// followed reports whether the last stable offset is where the transactions
// that are still open let it be.
func (t *T) followed(p model.Partition) bool {
	// Others may write meanwhile: what has to be stable comes first.
	high, want := t.HighWatermark(p), t.stable(p)
	lso := t.LSO(p)
	return want < 0 && lso >= high || want >= 0 && lso >= want
}

// TrySendEndTxn sends an EndTxn whose answer changes nothing of what the producer
// believes.
func (w *Producer) TrySendEndTxn(req *kmsg.EndTxnRequest) Response {
	r := w.T.Retry("EndTxn", func() Response {
		return ResponseOf(w.T.Do(w.Coordinator(), w.lane(), req))
	})
	if r.Err == nil && wire.IsRetriable(r.Code) {
		w.T.InconclusiveCausef(CauseUnavailable, "EndTxn sent again: %s for too long", r)
	}
	return r
}

// SendEndTxn is TrySendEndTxn for who needs an answer.
func (w *Producer) SendEndTxn(req *kmsg.EndTxnRequest) Response {
	r := w.T.again("EndTxn", w.TrySendEndTxn(req))
	if r.Err != nil {
		r.Stop(w.T, "EndTxn")
	}
	return r
}

// CommitAndDisconnect sends the commit on a connection of its own and closes that.
func (w *Producer) CommitAndDisconnect() {
	t, req := w.T, w.EndTxnRequest(true)
	broker := w.Coordinator()
	t.MarkTxnEnding(w.TransactionalID)
	e := t.SendAndDisconnect(broker, req)
	t.Precondition(!e.Sent.IsZero(), "the commit was not sent")
}

func TxnOutcomeOf(commit bool) model.TxnOutcome {
	if commit {
		return model.Committed
	}
	return model.Aborted
}
