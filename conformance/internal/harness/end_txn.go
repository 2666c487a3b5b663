package harness

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// AddPartitions adds partitions to the transaction (TV1) without writing to them.
func (w *Producer) AddPartitions(ps ...model.Partition) {
	if r := w.TryAddPartitions(ps...); !r.OK() {
		r.Stop(w.T, "AddPartitionsToTxn")
	}
}

// TryAddPartitions is like AddPartitions but returns the response, even on error.
func (w *Producer) TryAddPartitions(ps ...model.Partition) Response {
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.Version = w.T.APIVersion(kmsg.AddPartitionsToTxn, 3) // later versions are broker-only
	req.TransactionalID = w.TransactionalID
	req.ProducerID = w.ID
	req.ProducerEpoch = w.Epoch
	for _, p := range ps {
		topic := kmsg.NewAddPartitionsToTxnRequestTopic()
		topic.Topic = p.Topic
		topic.Partitions = []int32{p.Index}
		req.Topics = append(req.Topics, topic)
	}
	w.MarkTxnStarted()
	undo := w.MarkPartitionsAdded(ps...)
	r := w.T.Retry("AddPartitionsToTxn", func() Response {
		for _, p := range ps {
			w.T.BeginWrite(p) // the broker may append a fence
		}
		e := w.T.Do(w.Coordinator(), w.lane(), req)
		for _, p := range ps {
			w.T.EndWrite(p, e.Err)
		}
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
		undo()
	}
	return r
}

// Commit commits the transaction and waits for its markers.
func (w *Producer) Commit() { w.Finish(true) }

// Abort aborts the transaction and waits for its markers.
func (w *Producer) Abort() { w.Finish(false) }

// Finish commits or aborts the transaction and waits for its markers.
func (w *Producer) Finish(commit bool) {
	id := w.ID
	partitions := w.TxnPartitions()
	before := map[model.Partition]int{}
	for _, p := range partitions {
		before[p] = w.T.CountMarkers(p, id)
	}
	w.EndTxn(commit)
	for _, p := range partitions {
		w.T.WaitMarker(p, id, before[p]+1)
	}
}

// EndTxn ends the transaction without waiting for its markers.
func (w *Producer) EndTxn(commit bool) {
	if r := w.TryEndTxn(commit); !r.OK() {
		r.Stop(w.T, "EndTxn")
	}
}

// TryEndTxn is like EndTxn but returns the response, even on error.
func (w *Producer) TryEndTxn(commit bool) Response {
	req := w.EndTxnRequest(commit)
	w.T.MarkTxnEnding(w.TransactionalID)
	r := w.T.Retry("EndTxn", func() Response {
		return ResponseOf(w.T.Do(w.Coordinator(), w.lane(), req))
	})
	if r.OK() {
		w.T.recordTxnEnd(w.TransactionalID, TxnOutcomeOf(commit))
		w.handleEndTxn(r.Exchange.Response.(*kmsg.EndTxnResponse))
	}
	return r
}

// EndTxnRequest builds an EndTxn request for the current transaction.
func (w *Producer) EndTxnRequest(commit bool) *kmsg.EndTxnRequest {
	req := kmsg.NewPtrEndTxnRequest()
	req.Version = w.T.APIVersion(kmsg.EndTxn, 4)
	if w.TxnVersion >= TV2 {
		req.Version = w.T.APIVersion(kmsg.EndTxn, 5)
	}
	req.TransactionalID = w.TransactionalID
	req.ProducerID = w.ID
	req.ProducerEpoch = w.Epoch
	req.Commit = commit
	return req
}

// handleEndTxn resets the producer for the next transaction, adopting the producer ID
// and epoch from an EndTxn v5+ response.
func (w *Producer) handleEndTxn(resp *kmsg.EndTxnResponse) {
	w.txn++
	if resp.Version >= 5 && resp.ProducerID >= 0 {
		w.startEpoch(resp.ProducerID, resp.ProducerEpoch)
		return
	}
	w.TxnStart = time.Time{}
	clear(w.Added)
	clear(w.Written)
	clear(w.groups)
}

// MarkTxnEnding records that a request about to be sent may end the open
// transaction of a transactional ID in all its partitions.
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
		state := t.partitionStates[p]
		for _, txn := range state.openTxns {
			if txn.ended.IsZero() && !txn.marked && txn.transactionalID == name {
				txn.ended = now
				state.changes++
				state.pendingMarkers++
			}
		}
	}
}

// WaitMarker waits until a producer's nth marker is in the log and the LSO has
// advanced accordingly.
func (t *T) WaitMarker(p model.Partition, producerID int64, n int) {
	if t.markerless {
		// An unseen marker can raise the high watermark at any time.
		t.MarkWriteIndeterminate(p)
	} else if !t.WaitUntil(t.Scale(SettleTimeout), "a marker in "+p.String(), func() bool { return t.CountMarkers(p, producerID) >= n }) {
		t.ReportAs(Live, p, -1, "a marker in every partition of an ended transaction within "+t.Scale(SettleTimeout).String(),
			"no marker for the producer")
		t.Stop(Inconclusive, "an ended transaction has no marker in "+p.String())
	}
	t.MarkTxnComplete(p, producerID)
}

// MarkTxnComplete records that a producer's transaction is complete in a
// partition. The partition becomes idle only if the LSO advances in time.
// Reporting a stuck LSO is left to the scenario.
func (t *T) MarkTxnComplete(p model.Partition, producerID int64) {
	t.mu.Lock()
	state := t.stateLocked(p)
	completed := 0
	for _, txn := range state.openTxns {
		if txn.producerID == producerID && !txn.marked && !txn.ended.IsZero() {
			txn.marked = true
			completed++
		}
	}
	t.mu.Unlock()
	if completed > 0 && !t.waitLSOCaughtUp(p) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	state.changes++
	state.pendingMarkers -= completed
}

// PropagationTimeout limits the wait for the LSO to advance once a marker is in
// the log.
const PropagationTimeout = 2 * time.Second

func (t *T) waitLSOCaughtUp(p model.Partition) bool {
	return t.WaitLSOCondition(PropagationTimeout, p, func() bool { return t.lsoCaughtUp(p) })
}

// lsoCaughtUp reports whether the LSO has advanced as far as the open transactions
// allow.
func (t *T) lsoCaughtUp(p model.Partition) bool {
	// Compute the target before reading the LSO, because other producers may be
	// writing.
	high := t.HighWatermark(p)
	want := t.expectedLSO(p)
	lso := t.LSO(p)
	if want < 0 { // no transaction is open
		want = high
	}
	return lso >= want || t.IsOpenFence(p, lso)
}

// TrySendEndTxn sends an EndTxn request without updating the producer's state.
func (w *Producer) TrySendEndTxn(req *kmsg.EndTxnRequest) Response {
	r := w.T.Retry("EndTxn", func() Response {
		return ResponseOf(w.T.Do(w.Coordinator(), w.lane(), req))
	})
	if r.Err == nil && wire.IsRetriable(r.Code) {
		w.T.InconclusiveCausef(CauseUnavailable, "resent EndTxn: still %s after retries", r)
	}
	return r
}

// SendEndTxn is like TrySendEndTxn but stops the scenario if it gets no response.
func (w *Producer) SendEndTxn(req *kmsg.EndTxnRequest) Response {
	r := w.T.resendIfDisconnected("EndTxn", w.TrySendEndTxn(req))
	if r.Err != nil {
		r.Stop(w.T, "EndTxn")
	}
	return r
}

// CommitAndDisconnect sends a commit on a dedicated connection and closes it.
func (w *Producer) CommitAndDisconnect() {
	t := w.T
	req := w.EndTxnRequest(true)
	broker := w.Coordinator()
	t.MarkTxnEnding(w.TransactionalID)
	e := t.SendAndDisconnect(broker, req)
	t.Precondition(!e.Sent.IsZero(), "the commit was not sent")
}

// TxnOutcomeOf returns Committed if commit is true, and Aborted otherwise.
func TxnOutcomeOf(commit bool) model.TxnOutcome {
	if commit {
		return model.Committed
	}
	return model.Aborted
}
