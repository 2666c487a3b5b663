package harness

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// Write produces a batch of n records, in the current transaction if the
// producer is transactional, and returns the base offset.
func (w *Producer) Write(p model.Partition, n int) int64 { return w.WriteValues(p, w.NewValues(n)) }

// WriteValues is like Write but uses the given record values.
func (w *Producer) WriteValues(p model.Partition, values [][]byte) int64 {
	if w.Transactional() && w.TxnVersion < TV2 && !w.Added[p] {
		w.AddPartitions(p)
	}
	r := w.TrySend(p, w.NextBatch(p, values))
	if !r.OK() {
		r.Stop(w.T, "Produce to "+p.String())
	}
	return r.BaseOffset
}

// TryWrite is like Write but omits AddPartitionsToTxn and returns the response.
func (w *Producer) TryWrite(p model.Partition, n int) Response {
	return w.TrySend(p, w.NextBatch(p, w.NewValues(n)))
}

// NextBatch builds the producer's next batch for a partition.
func (w *Producer) NextBatch(p model.Partition, values [][]byte) model.ProduceBatch {
	b := model.ProduceBatch{
		ProducerID: w.ID, Epoch: w.Epoch, BaseSequence: -1, Transactional: w.Transactional(),
		Values: values, Keys: w.Keys, Codec: w.Codec, Timestamp: w.Timestamp,
	}
	if w.ID >= 0 {
		b.BaseSequence = w.Sequence[p]
	}
	return b
}

// NewValues returns n unique record values.
func (w *Producer) NewValues(n int) [][]byte {
	out := make([][]byte, n)
	for i := range out {
		w.values = w.T.nextValue()
		out[i] = fmt.Appendf(nil, "%s/%d/%d/%d", w.TransactionalID, w.ID, w.txn, w.values)
		out[i] = append(out[i], bytes.Repeat([]byte{'.'}, w.Padding)...)
	}
	return out
}

// TrySend produces a batch unmodified and returns the response.
func (w *Producer) TrySend(p model.Partition, b model.ProduceBatch) Response {
	raw, err := b.Encode()
	if err != nil {
		w.T.Inconclusivef("encoding a batch: %v", err)
	}
	w.MarkTxnStarted()
	if w.Transactional() && w.TxnVersion >= TV2 {
		w.MarkPartitionsAdded(p) // the broker adds the partition even if the append fails
	}
	sent := time.Now()
	r, maybeWritten := w.produceWithRetry(p, b, raw)
	if r.OK() && maybeWritten && w.ID < 0 {
		w.T.requireNoDuplicate(p, b)
	}
	if r.OK() {
		w.recordProduced(p, raw, r.BaseOffset, len(b.Values))
	}
	if r.OK() && w.ID >= 0 {
		w.Sequence[p] = b.BaseSequence + int32(len(b.Values))
	}
	if r.OK() && w.Transactional() {
		w.Added[p] = true
		w.trackWrite(p, r.BaseOffset, sent)
	}
	return r
}

// produceWithRetry sends a batch until it succeeds or fails with a non-retriable error.
// maybeWritten reports that a failed attempt may have appended the batch; unless
// a retry succeeds, the write is then marked indeterminate. Brokers cannot
// deduplicate a batch without a producer ID, so the log is searched before such
// a batch is resent.
func (w *Producer) produceWithRetry(p model.Partition, b model.ProduceBatch, raw []byte) (r Response, maybeWritten bool) {
	from := w.T.knownEnd(p)
	defer func() {
		if maybeWritten && !r.OK() {
			w.T.MarkWriteIndeterminate(p)
		}
	}()
	r = w.T.Retry("Produce to "+p.String(), func() Response {
		if maybeWritten && w.ID < 0 {
			if bases := w.T.findCopies(p, b, from); len(bases) > 0 {
				r = Response{Exchange: r.Exchange, BaseOffset: bases[0]}
				return r
			}
		}
		r = w.produce(p, raw)
		maybeWritten = maybeWritten || r.HasError(indeterminateErrors)
		return r
	})
	return r, maybeWritten
}

// requireNoDuplicate stops the scenario if a retry duplicated a non-idempotent batch,
// which is legal broker behaviour.
func (t *T) requireNoDuplicate(p model.Partition, b model.ProduceBatch) {
	if len(t.findCopies(p, b, 0)) > 1 {
		t.Inconclusivef("produce to %s: a failed attempt was appended, so the retry duplicated the batch", p)
	}
}

// findCopies returns the base offset of each copy of a batch at or after from.
func (t *T) findCopies(p model.Partition, b model.ProduceBatch, from int64) (bases []int64) {
	for _, found := range t.ScanBatches(p) {
		records, err := found.Records()
		if err == nil && found.Base >= from &&
			slices.EqualFunc(records, b.Values, func(r model.Record, value []byte) bool { return bytes.Equal(r.Value, value) }) {
			bases = append(bases, found.Base)
		}
	}
	return bases
}

// produce sends one Produce request. A request without a response may be
// appended at any time, so the partition is never considered idle again.
func (w *Producer) produce(p model.Partition, raw []byte) Response {
	req := w.ProduceRequest(p, raw)
	w.T.BeginWrite(p)
	e := w.T.Do(w.T.Leader(p), "produce "+w.TransactionalID+w.LaneSuffix, req)
	w.T.EndWrite(p, e.Err)
	if e.Err != nil {
		if w.T.isExpectedOutage(e.Err) {
			w.T.RefreshLeader(p)
		}
		return Response{Exchange: e, Err: e.Err}
	}
	resp := e.Response.(*kmsg.ProduceResponse)
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		w.T.Inconclusivef("produce to %s: response omits the partition", p)
	}
	rp := resp.Topics[0].Partitions[0]
	if wire.IsRetriable(rp.ErrorCode) {
		w.T.RefreshLeader(p)
	}
	if rp.ErrorCode == 0 {
		w.T.advanceKnownEnd(p, rp.BaseOffset+1)
	}
	return Response{Exchange: e, Code: rp.ErrorCode, BaseOffset: rp.BaseOffset}
}

// ProduceRequest builds an acks=all Produce request for an encoded batch.
func (w *Producer) ProduceRequest(p model.Partition, raw []byte) *kmsg.ProduceRequest {
	req := kmsg.NewPtrProduceRequest()
	req.Version = w.T.APIVersion(kmsg.Produce, w.MaxProduceVersion())
	req.Acks = -1
	req.TimeoutMillis = 10_000
	if w.Transactional() {
		req.TransactionID = &w.TransactionalID
	}
	partition := kmsg.NewProduceRequestTopicPartition()
	partition.Partition = p.Index
	partition.Records = raw
	topic := kmsg.NewProduceRequestTopic()
	topic.Topic = p.Topic
	topic.Partitions = append(topic.Partitions, partition)
	req.Topics = append(req.Topics, topic)
	return req
}

// MaxProduceVersion returns the highest Produce version for the producer's
// transaction version. Versions above 12 require topic IDs.
func (w *Producer) MaxProduceVersion() int16 {
	if w.TxnVersion >= TV2 {
		return 12
	}
	return 11
}

// trackWrite records that the transaction holds back the LSO at base. It ignores
// duplicates of earlier batches.
func (w *Producer) trackWrite(p model.Partition, base int64, sent time.Time) {
	t := w.T
	t.mu.Lock()
	defer t.mu.Unlock()
	state := t.stateLocked(p)
	if newest, ok := state.written[w.ID]; base < 0 || ok && base <= newest {
		return
	}
	state.written[w.ID] = base
	if w.Written[p] {
		return
	}
	w.Written[p] = true
	txn := state.findOpenTxn(w.ID, sent)
	if txn == nil || !txn.empty {
		txn = w.newOpenTxn(state)
	}
	txn.empty = false
	txn.first = base
	txn.acked = time.Now()
}

// newOpenTxn tracks a transaction that has no records in the partition yet. Any
// request already sent to end the transaction applies to this partition too.
func (w *Producer) newOpenTxn(state *partitionState) *openTxn {
	txn := &openTxn{producerID: w.ID, transactionalID: w.TransactionalID, empty: true, expires: w.expiry(), timeoutReduced: w.timeoutReduced}
	txn.addedAt = state.knownEnd
	state.openTxns = append(state.openTxns, txn)
	if ended := w.T.endings[w.TransactionalID]; ended.After(w.TxnStart) {
		txn.ended = ended
		state.changes++
		state.pendingMarkers++
	}
	return txn
}

// MarkPartitionsAdded records that the partitions joined the transaction. It
// returns a function that undoes this.
func (w *Producer) MarkPartitionsAdded(ps ...model.Partition) (undo func()) {
	t := w.T
	t.mu.Lock()
	defer t.mu.Unlock()
	fresh := map[*openTxn]bool{}
	for _, p := range ps {
		if state := t.stateLocked(p); state.findOpenTxn(w.ID, w.TxnStart) == nil {
			fresh[w.newOpenTxn(state)] = true
		}
	}
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		for _, p := range ps {
			state := t.stateLocked(p)
			state.openTxns = slices.DeleteFunc(state.openTxns, func(txn *openTxn) bool { return fresh[txn] && txn.empty && txn.ended.IsZero() })
		}
	}
}

// MarkTxnStarted sets TxnStart unless it is already set.
func (w *Producer) MarkTxnStarted() {
	if w.TxnStart.IsZero() {
		w.TxnStart = time.Now()
	}
}

// expiry returns the earliest time at which the open transaction may time out.
// The coordinator's timer starts at the first request; a 10% margin allows for
// clock drift.
func (w *Producer) expiry() time.Time { return w.TxnStart.Add(w.TxnTimeout / 10 * 9) }

// MarkWriteIndeterminate records that the outcome of a write is unknown.
func (t *T) MarkWriteIndeterminate(p model.Partition) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stateLocked(p).indeterminate = true
}

// nextValue returns the scenario's next record number.
func (t *T) nextValue() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.values++
	return t.values
}

// BeginWrite records that a write to a partition is in flight.
func (t *T) BeginWrite(p model.Partition) {
	t.mu.Lock()
	defer t.mu.Unlock()
	state := t.stateLocked(p)
	state.changes++
	state.inFlight++
}

// EndWrite records the end of a write. Any error but [wire.ErrUnreachable] makes
// the write indeterminate.
func (t *T) EndWrite(p model.Partition, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	state := t.stateLocked(p)
	state.inFlight--
	state.indeterminate = state.indeterminate || err != nil && !errors.Is(err, wire.ErrUnreachable)
}
