package history

import (
	"fmt"
	"slices"
	"sort"
	"time"
)

// txnState is the state of a transaction as its producer sees it.
type txnState int8

const (
	open       txnState = iota
	committing          // the commit was sent and its result is unknown
	committed           // the commit was acknowledged
	aborting            // no commit was or will be sent, so the records must stay invisible
)

// Transaction tracks a transaction or a single non-transactional batch.
type Transaction struct {
	c           *Checker
	producer    uint16
	incarnation uint16
	number      uint32
	ending      Ending
	state       txnState
	commitSent  time.Time // when the commit was first sent
	bitmap      uint64
	parts       []*part // ordered by partition
}

// part tracks a transaction's records in one partition, or a merged range of
// aborted transactions.
type part struct {
	txn         *Transaction
	partition   int
	first, last uint64 // sequence numbers, inclusive
	next        uint64 // sequence number of the next record to write
	batches     []batch
	inLog       int // number of records found in the log
	outcome     TxnOutcome
	skips       []readerOffset // readers that skipped all the records
	deliveries  []readerOffset // readers that received at least one record
	reported    []anomalyKey
}

// batch is one write of records with consecutive sequence numbers and offsets.
type batch struct {
	first  uint64 // sequence number of the first record
	n      int
	acked  int64 // acknowledged base offset, or -1
	seen   int64 // base offset observed by readers, or -1
	missed bool  // the log reader passed the batch without finding it
}

// readerOffset is the offset at which a reader received or skipped a part.
type readerOffset struct {
	reader string
	offset int64
}

type anomalyKey struct {
	kind   Kind
	reader string
}

// stream tracks one producer's records in one partition.
type stream struct {
	parts   []*part // ascending and contiguous
	next    uint64  // next sequence number to assign
	pruned  uint64  // highest pruned sequence number
	pruneAt int     // length of parts that triggers pruning
}

type streamKey struct {
	producer  uint16
	partition int
}

// find returns the part that contains seq, or nil if seq is pruned or unassigned.
func (st *stream) find(seq uint64) *part {
	if i := st.search(seq); i < len(st.parts) && st.parts[i].first <= seq {
		return st.parts[i]
	}
	return nil
}

// search returns the index of the first part that ends at or after seq.
func (st *stream) search(seq uint64) int {
	return sort.Search(len(st.parts), func(i int) bool { return st.parts[i].last >= seq })
}

// Begin records the start of a planned transaction or non-transactional batch.
// Each producer's transactions are numbered from 1.
func (c *Checker) Begin(producer, incarnation, number int, plan Txn) *Transaction {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := &Transaction{
		c: c, producer: uint16(producer), incarnation: uint16(incarnation), number: uint32(number), ending: plan.Ending,
	}
	if plan.Ending == NonTransactional {
		t.number = 0
	}
	counts := make([]int, c.partitions)
	for _, w := range plan.Writes {
		counts[w.Partition] += w.Records
		t.bitmap |= 1 << w.Partition
	}
	for partition, n := range counts {
		if n == 0 {
			continue
		}
		st := c.stream(streamKey{t.producer, partition})
		c.prune(streamKey{t.producer, partition}, st)
		p := &part{txn: t, partition: partition, first: st.next, last: st.next + uint64(n) - 1, next: st.next}
		st.next += uint64(n)
		st.parts = append(st.parts, p)
		t.parts = append(t.parts, p)
	}
	return t
}

func (c *Checker) stream(key streamKey) *stream {
	st := c.streams[key]
	if st == nil {
		st = &stream{next: 1, pruneAt: minPruneParts}
		c.streams[key] = st
	}
	return st
}

func (t *Transaction) part(partition int) *part {
	i := slices.IndexFunc(t.parts, func(p *part) bool { return p.partition == partition })
	return t.parts[i]
}

// Values registers the transaction's next write of n records and returns their
// values. Call it just before producing them.
func (t *Transaction) Values(partition, n, padding int) [][]byte {
	t.c.mu.Lock()
	defer t.c.mu.Unlock()
	p := t.part(partition)
	p.batches = append(p.batches, batch{first: p.next, n: n, acked: -1, seen: -1})
	out := make([][]byte, n)
	for i := range out {
		v := Value{
			Run: t.c.run, Producer: t.producer, Incarnation: t.incarnation, Txn: t.number, Ending: t.ending,
			Index: uint16(p.next - p.first), Count: uint16(p.last - p.first + 1), Partitions: t.bitmap, Sequence: p.next,
		}
		out[i] = v.Encode(padding)
		p.next++
	}
	return out
}

// Acknowledged records that the latest write to partition was acknowledged at
// offset base.
func (t *Transaction) Acknowledged(partition int, base int64) {
	c := t.c
	c.mu.Lock()
	defer c.mu.Unlock()
	p := t.part(partition)
	b := &p.batches[len(p.batches)-1]
	b.acked = base
	c.ackedEnds[partition] = max(c.ackedEnds[partition], base+int64(b.n))
	if b.seen >= 0 && b.seen != base {
		c.reportOnce(p, Moved, "", base, fmt.Sprintf("record %d at offset %d, where it was read", b.first, b.seen), fmt.Sprintf("acknowledged at offset %d", base))
	}
	if b.missed {
		c.checkMissing(p, b)
	}
}

// Committing records that the commit, or the non-transactional write, is about
// to be sent for the first time.
func (t *Transaction) Committing(at time.Time) { t.setState(committing, at) }

// Committed records that the commit or non-transactional write was acknowledged.
func (t *Transaction) Committed() { t.setState(committed, time.Time{}) }

// Aborting records that no commit was or will be sent.
func (t *Transaction) Aborting() { t.setState(aborting, time.Time{}) }

func (t *Transaction) setState(state txnState, at time.Time) {
	t.c.mu.Lock()
	defer t.c.mu.Unlock()
	t.state = state
	if !at.IsZero() {
		t.commitSent = at
	}
	for _, p := range t.parts {
		t.c.checkPart(p)
	}
}

// checkPart reports conflicts among the producer's state, the markers and the
// readers' observations of p.
func (c *Checker) checkPart(p *part) {
	t := p.txn
	switch {
	case t.state == committed && p.outcome == Aborted:
		c.reportOnce(p, LostCommit, "", -1, "a COMMIT marker, because the commit was acknowledged", "an ABORT marker")
	case t.state == aborting && p.outcome == Committed:
		c.reportOnce(p, SpuriousCommit, "", -1, "no COMMIT marker, because no commit was sent", "a COMMIT marker")
	}
	if t.state == committed || p.outcome == Committed && t.state != aborting {
		for _, s := range p.skips {
			c.reportOnce(p, Lost, s.reader, s.offset, "all records of the committed transaction", fmt.Sprintf("the consumer skipped them and reached offset %d", s.offset))
		}
	}
	if t.state == aborting || p.outcome == Aborted {
		for _, s := range p.deliveries {
			c.reportOnce(p, AbortedRead, s.reader, s.offset, "no records of the aborted transaction", fmt.Sprintf("the consumer received a record at offset %d", s.offset))
		}
	}
	for _, other := range t.parts {
		if p.outcome != Undecided && other.outcome != Undecided && p.outcome != other.outcome {
			c.reportOnce(p, Torn, "", -1, fmt.Sprintf("%s, as in partition %d", other.outcome, other.partition), p.outcome.String())
		}
	}
}

func (t *Transaction) String() string {
	if t.ending == NonTransactional {
		return fmt.Sprintf("non-transactional batch of producer %d", t.producer)
	}
	return fmt.Sprintf("transaction %d of producer %d (plan: %s)", t.number, t.producer, t.ending)
}
