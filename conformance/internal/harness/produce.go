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

// Write sends a batch of n records, as part of the transaction if the producer
// has them, and returns its base offset.
func (w *Producer) Write(p model.Partition, n int) int64 { return w.WriteValues(p, w.NewValues(n)) }

// WriteValues is write for records with these values.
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

// TryWrite is write without AddPartitionsToTxn, for answers that a script wants
// to see.
func (w *Producer) TryWrite(p model.Partition, n int) Response {
	return w.TrySend(p, w.NextBatch(p, w.NewValues(n)))
}

// NextBatch is the producer's next batch for a partition.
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

// NewValues are values that nobody wrote before.
func (w *Producer) NewValues(n int) [][]byte {
	out := make([][]byte, n)
	for i := range out {
		w.values = w.T.nextValue()
		out[i] = fmt.Appendf(nil, "%s/%d/%d/%d", w.TransactionalID, w.ID, w.txn, w.values)
		out[i] = append(out[i], bytes.Repeat([]byte{'.'}, w.Padding)...)
	}
	return out
}

// TrySend sends a batch as it stands.
func (w *Producer) TrySend(p model.Partition, b model.ProduceBatch) Response {
	raw, err := b.Encode()
	if err != nil {
		w.T.Inconclusivef("encoding a batch: %v", err)
	}
	w.MarkTxnStarted()
	if w.Transactional() && w.TxnVersion >= TV2 {
		w.MarkPartitionsAdded(p) // brokers add the partition, whatever becomes of the batch
	}
	sent := time.Now()
	r, repeated := w.attempts(p, b, raw)
	if r.OK() && repeated && w.ID < 0 {
		w.T.onlyOnce(p, b)
	}
	if r.OK() && w.ID >= 0 {
		w.Sequence[p] = b.BaseSequence + int32(len(b.Values))
	}
	if r.OK() && w.Transactional() {
		w.Added[p] = true
		w.pin(p, r.BaseOffset, sent)
	}
	return r
}

// attempts sends a batch until the cluster takes or refuses it. repeated says
// that an attempt was refused after which the batch may be in the log all the
// same; if it ends so, the partition is never quiet again. Without a producer
// ID the log is looked at first, as the broker would not know the batch again.
func (w *Producer) attempts(p model.Partition, b model.ProduceBatch, raw []byte) (r Response, repeated bool) {
	from := w.T.reached(p)
	defer func() {
		if repeated && !r.OK() {
			w.T.MarkWriteIndeterminate(p)
		}
	}()
	r = w.T.Retry("Produce to "+p.String(), func() Response {
		if repeated && w.ID < 0 {
			if bases := w.T.copies(p, b, from); len(bases) > 0 {
				r = Response{Exchange: r.Exchange, BaseOffset: bases[0]}
				return r
			}
		}
		r = w.produce(p, raw)
		repeated = repeated || r.HasError(perhapsWritten)
		return r
	})
	return r, repeated
}

// onlyOnce stops the script if a batch without a producer ID is in the log
// twice, for which no broker is to blame.
func (t *T) onlyOnce(p model.Partition, b model.ProduceBatch) {
	if len(t.copies(p, b, 0)) > 1 {
		t.Inconclusivef("produce to %s: an attempt that was refused was written all the same, so that the batch is there twice", p)
	}
}

// copies are the base offsets of a batch in the log, from an offset on.
func (t *T) copies(p model.Partition, b model.ProduceBatch, from int64) (bases []int64) {
	for _, found := range t.ScanBatches(p) {
		records, err := found.Records()
		if err == nil && found.Base >= from &&
			slices.EqualFunc(records, b.Values, func(r model.Record, value []byte) bool { return bytes.Equal(r.Value, value) }) {
			bases = append(bases, found.Base)
		}
	}
	return bases
}

// produce is one attempt. One that had no answer may have been written, and may
// still be: the partition is never quiet again.
func (w *Producer) produce(p model.Partition, raw []byte) Response {
	req := w.ProduceRequest(p, raw)
	w.T.BeginWrite(p)
	e := w.T.Do(w.T.Leader(p), "produce "+w.TransactionalID+w.LaneSuffix, req)
	w.T.EndWrite(p, e.Err)
	if e.Err != nil {
		if w.T.outage(e.Err) {
			w.T.RefreshLeader(p)
		}
		return Response{Exchange: e, Err: e.Err}
	}
	resp := e.Response.(*kmsg.ProduceResponse)
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		w.T.Inconclusivef("produce to %s: an answer without the partition", p)
	}
	rp := resp.Topics[0].Partitions[0]
	if wire.IsRetriable(rp.ErrorCode) {
		w.T.RefreshLeader(p)
	}
	if rp.ErrorCode == 0 {
		w.T.reaches(p, rp.BaseOffset+1)
	}
	return Response{Exchange: e, Code: rp.ErrorCode, BaseOffset: rp.BaseOffset}
}

func (w *Producer) ProduceRequest(p model.Partition, raw []byte) *kmsg.ProduceRequest {
	req := kmsg.NewPtrProduceRequest()
	req.Version = w.T.APIVersion(kmsg.Produce, w.MaxProduceVersion())
	req.Acks, req.TimeoutMillis = -1, 10_000
	if w.Transactional() {
		req.TransactionID = &w.TransactionalID
	}
	partition := kmsg.NewProduceRequestTopicPartition()
	partition.Partition, partition.Records = p.Index, raw
	topic := kmsg.NewProduceRequestTopic()
	topic.Topic = p.Topic
	topic.Partitions = append(topic.Partitions, partition)
	req.Topics = append(req.Topics, topic)
	return req
}

// MaxProduceVersion is the newest version of the producer's level; above 12 a topic
// ID stands for the name.
func (w *Producer) MaxProduceVersion() int16 {
	if w.TxnVersion >= TV2 {
		return 12
	}
	return 11
}

// pin notes that the transaction holds the last stable offset from here on,
// unless the batch, sent at a moment, is an older one that was sent again.
func (w *Producer) pin(p model.Partition, base int64, sent time.Time) {
	t := w.T
	t.mu.Lock()
	defer t.mu.Unlock()
	at := t.stateLocked(p)
	if newest, any := at.written[w.ID]; base < 0 || any && base <= newest {
		return
	}
	at.written[w.ID] = base
	if w.Written[p] {
		return
	}
	w.Written[p] = true
	pin := at.inside(w.ID, sent)
	if pin == nil || !pin.empty {
		pin = w.newPin(at)
	}
	pin.empty, pin.first, pin.acked = false, base, time.Now()
}

// newPin adds a pin that holds nothing yet. If something was sent already that
// may end the transaction, it may end this part of it too.
func (w *Producer) newPin(at *partitionState) *openTxn {
	pin := &openTxn{producerID: w.ID, name: w.TransactionalID, empty: true, expires: w.expiry(), cut: w.cut}
	at.openTxns = append(at.openTxns, pin)
	if ended := w.T.endings[w.TransactionalID]; ended.After(w.TxnStart) {
		pin.ended = ended
		at.changes++
		at.unended++
	}
	return pin
}

// MarkPartitionsAdded notes that partitions are part of the transaction from here on, and
// returns how to take that back.
func (w *Producer) MarkPartitionsAdded(ps ...model.Partition) (leave func()) {
	t := w.T
	t.mu.Lock()
	defer t.mu.Unlock()
	fresh := map[*openTxn]bool{}
	for _, p := range ps {
		if at := t.stateLocked(p); at.inside(w.ID, w.TxnStart) == nil {
			fresh[w.newPin(at)] = true
		}
	}
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		for _, p := range ps {
			at := t.stateLocked(p)
			at.openTxns = slices.DeleteFunc(at.openTxns, func(pin *openTxn) bool { return fresh[pin] && pin.empty && pin.ended.IsZero() })
		}
	}
}

// MarkTxnStarted notes when the open transaction began, at the latest.
func (w *Producer) MarkTxnStarted() {
	if w.TxnStart.IsZero() {
		w.TxnStart = time.Now()
	}
}

// expiry is when the broker may end the open transaction by itself: its clock
// began when it got the first request of the transaction, and need not go as
// this one does.
func (w *Producer) expiry() time.Time { return w.TxnStart.Add(w.TxnTimeout / 10 * 9) }

// MarkWriteIndeterminate notes that nobody can tell whether something was written.
func (t *T) MarkWriteIndeterminate(p model.Partition) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stateLocked(p).unknown = true
}

// nextValue numbers the values of the trial.
func (t *T) nextValue() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.values++
	return t.values
}

// BeginWrite notes that something is being written to a partition.
func (t *T) BeginWrite(p model.Partition) {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := t.stateLocked(p)
	at.changes++
	at.inFlight++
}

// EndWrite notes that it is over.
func (t *T) EndWrite(p model.Partition, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := t.stateLocked(p)
	at.inFlight--
	at.unknown = at.unknown || err != nil && !errors.Is(err, wire.ErrUnreachable)
}
