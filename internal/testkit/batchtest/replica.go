package batchtest

import (
	"slices"
	"sort"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Replica models one log segment of Apache Kafka 4.4, with its offset index and its transaction
// index. Write the log, end all transactions, and call Replicate. Fetch is then safe for concurrent use.
//
// Source: UnifiedLog.append, LogSegment.append, ProducerStateManager.lastStableOffset,
// LocalLog.addAbortedTransactions and TransactionIndex.collectAbortedTxns.
type Replica struct {
	LeaderEpoch int32 // of the batches that are written next

	end       int64
	raw       []byte
	batches   []replicaBatch
	open      map[int64]*replicaTxn
	fences    map[int64]int64 // of the open transactions, by producer
	committed []int64         // record offsets; sorted by Replicate

	offsetIndex []replicaBatch
	txnIndex    []*replicaTxn
}

type replicaBatch struct {
	last           int64
	position, size int
	begins, ends   *replicaTxn
}

type replicaTxn struct {
	producer, marker int64
	first            int64 // its first record, or its fence
	offsets          []int64
	aborted          bool
	indexedLSO       int64
}

// indexInterval is the default of index.interval.bytes.
const indexInterval = 4096

// NoTxn is the producer of a batch outside transactions.
const NoTxn = -1

// End returns the log end offset.
func (r *Replica) End() int64 { return r.end }

// Skip leaves a gap of n offsets, as compaction does. A batch must follow.
func (r *Replica) Skip(n int64) { r.end += n }

// Fence begins a transaction as Redpanda does, with an offset that is never served. The list names that offset.
func (r *Replica) Fence(producer int64) {
	if r.fences == nil {
		r.fences = make(map[int64]int64)
	}
	r.fences[producer] = r.end
	r.Skip(1)
}

// BytesFrom returns the size of the batches that reach an offset.
func (r *Replica) BytesFrom(offset int64) int {
	if i := r.find(offset); i < len(r.batches) {
		return len(r.raw) - r.batches[i].position
	}
	return 0
}

func (r *Replica) find(offset int64) int {
	return sort.Search(len(r.batches), func(i int) bool { return r.batches[i].last >= offset })
}

// Committed returns the offsets of the visible records, from an offset on.
func (r *Replica) Committed(from int64) []int64 {
	i, _ := slices.BinarySearch(r.committed, from)
	return r.committed[i:]
}

// Write appends a data batch.
func (r *Replica) Write(producer int64, records, valueBytes int) {
	base := r.End()
	b, entry := Data(base, base+int64(records)-1).Size(valueBytes), replicaBatch{last: base + int64(records) - 1}
	offsets := &r.committed
	if producer != NoTxn {
		b = b.Txn(producer)
		if r.open == nil {
			r.open = make(map[int64]*replicaTxn)
		}
		if r.open[producer] == nil {
			entry.begins = &replicaTxn{producer: producer, first: base}
			if fence, fenced := r.fences[producer]; fenced {
				entry.begins.first = fence
			}
			r.open[producer] = entry.begins
		}
		offsets = &r.open[producer].offsets
	}
	for offset := base; offset <= entry.last; offset++ {
		*offsets = append(*offsets, offset)
	}
	r.add(b, entry)
}

// EndTxn appends a marker, also if the producer has written no data.
func (r *Replica) EndTxn(producer int64, commit bool) {
	offset, txn := r.End(), r.open[producer]
	delete(r.fences, producer)
	marker := Abort(offset, producer)
	if commit {
		marker = Commit(offset, producer)
	}
	r.add(marker, replicaBatch{last: offset, ends: txn})
	if txn == nil {
		return
	}
	delete(r.open, producer)
	txn.marker = offset
	txn.aborted = !commit
	if commit {
		r.committed = append(r.committed, txn.offsets...)
	}
}

// WriteTxn appends a whole transaction of equal batches.
func (r *Replica) WriteTxn(producer int64, commit bool, batches, records, valueBytes int) {
	for range batches {
		r.Write(producer, records, valueBytes)
	}
	r.EndTxn(producer, commit)
}

func (r *Replica) add(b Batch, entry replicaBatch) {
	entry.position = len(r.raw)
	raw := b.LeaderEpoch(r.LeaderEpoch).Bytes()
	if len(r.raw)+len(raw) > cap(r.raw) {
		r.raw = slices.Grow(r.raw, len(r.raw)+len(raw)) // append adds only a quarter, and would copy a large log five times
	}
	r.raw = append(r.raw, raw...)
	entry.size = len(r.raw) - entry.position
	r.batches = append(r.batches, entry)
	r.end = entry.last + 1
}

// Replicate builds the indexes as a follower does. Each append has the whole batches in the bytes
// that appendBytes returns, or one batch. A leader's indexes are those of appends of 0 bytes.
func (r *Replica) Replicate(appendBytes func() int) {
	slices.Sort(r.committed)
	r.offsetIndex = nil
	r.txnIndex = nil
	indexed := 0
	for _, b := range r.batches {
		if b.position-indexed > indexInterval {
			r.offsetIndex = append(r.offsetIndex, b)
			indexed = b.position
		}
	}
	var ongoing []*replicaTxn // by first offset
	for rest := r.batches; len(rest) > 0; {
		limit := rest[0].position + appendBytes()
		n := max(1, sort.Search(len(rest), func(i int) bool { return rest[i].position+rest[i].size > limit }))
		ongoing = r.indexAppend(rest[:n], ongoing)
		rest = rest[n:]
	}
}

// indexAppend registers all transactions that begin in an append before it completes any, as Kafka does.
func (r *Replica) indexAppend(batches []replicaBatch, ongoing []*replicaTxn) []*replicaTxn {
	for _, b := range batches {
		if b.begins != nil {
			ongoing = append(ongoing, b.begins)
		}
	}
	for _, b := range batches {
		txn := b.ends
		if txn == nil {
			continue
		}
		txn.indexedLSO = txn.marker + 1
		if i := slices.IndexFunc(ongoing, func(other *replicaTxn) bool { return other.producer != txn.producer }); i >= 0 {
			txn.indexedLSO = ongoing[i].offsets[0]
		}
		if txn.aborted {
			r.txnIndex = append(r.txnIndex, txn)
		}
		i := slices.Index(ongoing, txn)
		ongoing = slices.Delete(ongoing, i, i+1)
	}
	return ongoing
}

// Fetch returns the response at an offset, whose last batch may be truncated. If first is set, it has
// a whole batch whatever its size. hides reports that the response has data of an aborted
// transaction, but neither its entry nor its marker.
func (r *Replica) Fetch(offset int64, maxBytes int, first bool) (p *kmsg.FetchResponseTopicPartition, hides bool) {
	p = Log{}.Partition(Aborted())
	p.HighWatermark = r.End()
	p.LastStableOffset = r.End()
	i := r.find(offset)
	if i == len(r.batches) || r.batches[i].size > maxBytes && !first {
		return p, false
	}
	from := r.batches[i].position
	to := min(len(r.raw), from+max(maxBytes, r.batches[i].size))
	p.RecordBatches = r.raw[from:to:to]

	upperBound := r.End()
	if j := sort.Search(len(r.offsetIndex), func(j int) bool { return r.offsetIndex[j].position >= to }); j < len(r.offsetIndex) {
		upperBound = r.offsetIndex[j].last
	}
	last := r.batches[sort.Search(len(r.batches), func(j int) bool { return r.batches[j].position+r.batches[j].size > to })-1].last
	searching := true
	for _, txn := range r.txnIndex {
		switch {
		case txn.marker < offset || txn.offsets[0] >= upperBound:
		case searching:
			p.AbortedTransactions = append(p.AbortedTransactions, Aborted(txn.producer, txn.first)...)
		default:
			hides = hides || txn.offsets[0] <= last && txn.marker > last
		}
		searching = searching && txn.indexedLSO < upperBound
	}
	return p, hides
}
