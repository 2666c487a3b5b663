package kgocompare

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

const (
	// Writes begin once both clients have found their start offsets, and end before the window.
	writesFrom  = 2 * time.Second
	writesUntil = 7 * time.Second

	maxBacklogBytes = 6 << 20
	maxLiveBytes    = 4 << 20
	maxBatchBytes   = 900_000
	retainedFrom    = 50 // the log start offset of every partition
)

func oneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

// transactions is the kind of transactions in a log. A third of them abort.
type transactions string

const (
	noTransactions    transactions = "none"
	shortTransactions transactions = "short" // one batch each
	longTransactions  transactions = "long"  // new ones stay open for a second
	stuckTransaction  transactions = "stuck" // like short, but one in partition 0 never ends
)

// workload describes a topic and its producers.
type workload struct {
	Brokers, Partitions int
	RecordBytes         int
	Backlog             int // records, spread over the first BacklogPartitions
	BacklogPartitions   int
	Rate                int           // new records per second
	Burst               time.Duration // they come at multiples of this, if it is not 0
	Hot                 bool          // the last partition gets four in five
	Transactions        transactions
}

func drawWorkload(r *rand.Rand) workload {
	w := workload{
		Brokers:      oneOf(r, 1, 1, 3),
		Partitions:   oneOf(r, 1, 2, 2, 3, 6, 6, 48, 96, 1+r.IntN(200)),
		RecordBytes:  oneOf(r, 20, 200, 1000, 1000, 20_000),
		Burst:        oneOf(r, 0, 0, 700*time.Millisecond),
		Hot:          oneOf(r, false, false, true),
		Transactions: oneOf(r, noTransactions, noTransactions, shortTransactions, longTransactions, stuckTransaction),
	}
	w.Backlog = min(oneOf(r, 0, 500, 2000, 12_000), maxBacklogBytes/w.RecordBytes)
	w.BacklogPartitions = min(w.Partitions, oneOf(r, 1, 2, 4, w.Partitions))
	w.Rate = min(oneOf(r, 0, 0, 5, 200, 200, 600), maxLiveBytes/w.RecordBytes/int((writesUntil-writesFrom).Seconds()))
	return w
}

// record is a committed record.
type record struct {
	offset    int64
	visibleAt time.Duration // 0 in the backlog
}

// endOffsets are those of a partition from a time on.
type endOffsets struct {
	at        time.Duration
	partition int32
	lso, hw   int64
}

// partitionLog is the whole history of a partition.
type partitionLog struct {
	id           int32
	codec        batchtest.Codec
	batchRecords int64

	entries batchtest.Log
	aborted []int64 // pairs of producer ID and first offset
	ends    []endOffsets
	hw      int64
	visible []record // the committed records below the last LSO
	open    *transaction
}

type transaction struct {
	producer, first int64
	records         []record // committed if it commits
	aborts          bool
	endsAt          time.Duration
}

// history holds the logs of a workload.
type history []*partitionLog

func (w workload) history(r *rand.Rand) history {
	h := make(history, w.Partitions)
	for p := range h {
		l := &partitionLog{id: int32(p), hw: retainedFrom, batchRecords: min(oneOf[int64](r, 1, 1, 20, 900), int64(maxBatchBytes/w.RecordBytes))}
		if l.batchRecords > 1 { // kgo cannot decompress zstd on virtual time
			l.codec = oneOf(r, batchtest.None, batchtest.None, batchtest.Snappy, batchtest.LZ4)
		}
		l.publish(0)
		h[p] = l
	}
	for _, l := range h[:w.BacklogPartitions] {
		for left := int64(w.Backlog / w.BacklogPartitions); left > 0; left -= l.batchRecords {
			l.write(w, r, 0, min(left, l.batchRecords))
		}
	}
	if w.Transactions == stuckTransaction {
		h[0].begin(false, time.Hour)
		h[0].write(w, r, 0, 1)
	}
	for at := writesFrom; w.Rate > 0 && at < writesUntil; at += time.Second / time.Duration(w.Rate) {
		l := oneOf(r, h...)
		if w.Hot && r.IntN(5) > 0 {
			l = h[len(h)-1]
		}
		l.write(w, r, max(writesFrom, at.Truncate(w.Burst)), 1)
	}
	for _, l := range h {
		l.endIfDue(writesUntil + time.Second)
	}
	return h
}

// write appends a batch of n records.
func (l *partitionLog) write(w workload, r *rand.Rand, at time.Duration, n int64) {
	l.endIfDue(at)
	if l.open == nil && w.Transactions != noTransactions {
		endsAt := at
		if w.Transactions == longTransactions && at > 0 {
			endsAt += time.Second
		}
		l.begin(r.IntN(3) == 0, endsAt)
	}
	batch := batchtest.Data(l.hw, l.hw+n-1).Size(w.RecordBytes)
	if n > 1 {
		batch = batch.Codec(l.codec)
	}
	records := &l.visible
	if l.open != nil {
		batch = batch.Txn(l.open.producer)
		records = &l.open.records
	}
	l.entries = append(l.entries, batch)
	for range n {
		*records = append(*records, record{l.hw, at})
		l.hw++
	}
	l.publish(at)
	l.endIfDue(at)
}

// begin uses a new producer ID, because a stub lists all aborted transactions in each response.
func (l *partitionLog) begin(aborts bool, endsAt time.Duration) {
	l.open = &transaction{producer: l.hw, first: l.hw, aborts: aborts, endsAt: endsAt}
}

func (l *partitionLog) endIfDue(now time.Duration) {
	txn := l.open
	if txn == nil || now < txn.endsAt {
		return
	}
	if txn.aborts {
		l.entries = append(l.entries, batchtest.Abort(l.hw, txn.producer))
		l.aborted = append(l.aborted, txn.producer, txn.first)
	} else {
		l.entries = append(l.entries, batchtest.Commit(l.hw, txn.producer))
		for _, r := range txn.records {
			l.visible = append(l.visible, record{r.offset, txn.endsAt})
		}
	}
	l.hw++
	l.open = nil
	l.publish(txn.endsAt)
}

func (l *partitionLog) publish(at time.Duration) {
	ends := endOffsets{at, l.id, l.hw, l.hw}
	if l.open != nil {
		ends.lso = l.open.first
	}
	l.ends = append(l.ends, ends)
}

// serve stubs the logs, and moves their end offsets until the test ends.
func (h history) serve(env *rctest.Env) {
	var all []endOffsets
	for _, l := range h {
		stub := env.Stub(l.id, l.entries...)
		stub.Start = retainedFrom
		stub.Aborted = batchtest.Aborted(l.aborted...)
		all = append(all, l.ends...)
	}
	slices.SortStableFunc(all, func(a, b endOffsets) int { return cmp.Compare(a.at, b.at) })
	applyDue := func() {
		for ; len(all) > 0 && all[0].at <= env.Elapsed(); all = all[1:] {
			env.Stubs[all[0].partition].LSO = all[0].lso
			env.Stubs[all[0].partition].HW = all[0].hw
		}
	}
	env.UpdateOffsets(applyDue)
	go func() {
		for len(all) > 0 {
			select {
			case <-time.After(all[0].at - env.Elapsed()):
				env.UpdateOffsets(applyDue)
			case <-env.Done():
				return
			}
		}
	}()
}
