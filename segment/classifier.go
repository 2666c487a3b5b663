package segment

import (
	"cmp"
	"maps"
	"slices"

	"example.com/readcommitted/abortset"
)

// Outcome is the result of a transaction.
type Outcome uint8

// The outcomes.
const (
	Undecided Outcome = iota // no marker yet
	Committed
	Aborted
	Unknown // the marker is missing, or may be in a corrupt or missing part of the log
)

// String returns "open", "committed", "aborted" or "unknown".
func (o Outcome) String() string {
	return [...]string{"open", "committed", "aborted", "unknown"}[min(o, Unknown)]
}

// Transaction is the part of a transaction that is in one partition.
type Transaction struct {
	ProducerID    int64
	ProducerEpoch int16 // of its first batch
	Outcome       Outcome

	// FirstOffset precedes the scanned data if a producer snapshot says so. It
	// equals MarkerOffset if the marker has no data.
	FirstOffset  int64
	LastOffset   int64 // of its last data batch, or -1
	MarkerOffset int64 // -1 without a marker
	// LastStableOffset is the LSO once the marker is replicated, or -1.
	LastStableOffset int64

	Records, Bytes int64 // of its data from the log start offset on

	// MarkerProblem is set if a later batch of the producer shows that the marker is missing.
	// The outcome is then [Unknown]. Fetched batches also look like that if the cleaner
	// overtakes the read, so confirm that the batch at LastOffset still has records.
	MarkerProblem *Problem

	lastEpoch    int16 // of its last data batch
	adopted      int64 // how far before FirstOffset it begins for the broker, which lacks a marker
	firstSeen    int64 // base offset of its first data batch that reaches the log start, or else of its last
	number       int   // in order of appearance
	older, newer *Transaction
}

// openSince returns the first offset in the broker's view.
func (t *Transaction) openSince() int64 { return t.FirstOffset - t.adopted }

// Visitor receives the contents of a log. Any field may be nil. An error stops the
// scan and is returned.
type Visitor struct {
	// Batch is called in offset order, also below the log start offset. b is valid
	// during the call. t is the transaction of a data batch or marker, or nil; its
	// outcome is set when it ends.
	Batch func(b *Batch, t *Transaction) error
	// Transaction is called when a transaction ends, and finally for the open ones.
	Transaction func(t *Transaction) error
	// Problem is called for each irregularity in a directory, and for a missing marker.
	Problem func(Problem)
}

// Summary accounts for the offsets from StartOffset to EndOffset, exclusive.
// NonTransactional, Committed, Aborted, Open, Unknown, Markers and Gaps add up to
// that range.
type Summary struct {
	StartOffset, EndOffset int64
	LastStableOffset       int64

	NonTransactional, Committed, Aborted, Open, Unknown int64 // records
	Markers                                             int64 // control records
	Gaps                                                int64 // offsets without a readable record

	Batches, Bytes, AbortedBytes int64
}

// Classifier derives transactions from a partition's batches, as a broker does, except
// that it detects a [MissingMarker]. It holds only the open transactions.
type Classifier struct {
	visitor   Visitor
	summary   Summary
	verifying bool // a missing marker counts as corruption

	open           map[int64]*Transaction // by producer ID
	oldest, newest *Transaction           // the same, linked in the order of openSince
	begun          int

	next       int64 // the offset after the last batch
	lastUnseen int64 // no offset above it was removed or skipped
	lastGap    int64 // the highest offset that compaction left in no batch, or -1
	inherited  bool  // an open transaction may be known only from a snapshot
}

// NewClassifier returns a classifier that counts records from startOffset on.
func NewClassifier(startOffset int64, v Visitor) *Classifier {
	return &Classifier{visitor: v, summary: Summary{StartOffset: startOffset}, open: make(map[int64]*Transaction), lastUnseen: -1, lastGap: -1}
}

// Add classifies the next batch. Offsets must increase, and only compaction may
// leave gaps.
func (c *Classifier) Add(b *Batch) error {
	if b.Compacted() {
		c.compactedThrough(b.LastOffset())
	} else if b.FirstOffset > c.next {
		c.compactedThrough(b.FirstOffset - 1)
	}
	if b.FirstOffset > c.next {
		c.lastGap = b.FirstOffset - 1
	}
	c.next = b.LastOffset() + 1
	if err := c.checkMarker(b); err != nil {
		return err
	}
	t := c.account(b)
	if c.visitor.Batch != nil {
		if err := c.visitor.Batch(b, t); err != nil {
			return err
		}
	}
	if t == nil || t.Outcome == Undecided {
		return nil
	}
	return c.emit(t)
}

func (c *Classifier) account(b *Batch) (t *Transaction) {
	records := b.countFrom(c.summary.StartOffset)
	size := int64(0)
	if c.next > c.summary.StartOffset {
		size = int64(len(b.Bytes()))
		c.summary.Batches++
		c.summary.Bytes += size
	}
	switch {
	case b.Count == 0: // compaction keeps a header, and may since have removed its marker
	case b.Kind == abortset.Commit, b.Kind == abortset.Abort:
		c.summary.Markers += records
		t = c.transactionOf(b.ProducerID(), b.ProducerEpoch(), b.FirstOffset)
		c.remove(t)
		t.Outcome = Committed
		t.MarkerOffset = b.FirstOffset
		t.LastStableOffset = c.stableOffset()
		if b.Kind == abortset.Abort {
			t.Outcome = Aborted
		}
	case b.IsControl():
		c.summary.Markers += records
	case b.Kind == abortset.Transactional && b.ProducerID() >= 0:
		t = c.transactionOf(b.ProducerID(), b.ProducerEpoch(), b.FirstOffset)
		if t.LastOffset < max(0, c.summary.StartOffset) {
			t.firstSeen = b.FirstOffset
		}
		t.LastOffset = b.LastOffset()
		t.lastEpoch = b.ProducerEpoch()
		t.Records += records
		t.Bytes += size
	default:
		c.summary.NonTransactional += records
	}
	return t
}

// Finish reports the open transactions. The summary ends at endOffset or after the
// last batch, whichever is higher.
func (c *Classifier) Finish(endOffset int64) (Summary, error) {
	s := &c.summary
	c.next = max(c.next, endOffset, s.StartOffset)
	s.EndOffset = c.next
	s.LastStableOffset = max(c.stableOffset(), s.StartOffset)
	for t := c.oldest; t != nil; t = t.newer {
		if err := c.emit(t); err != nil {
			return *s, err
		}
	}
	s.Gaps = s.EndOffset - s.StartOffset - s.NonTransactional - s.Committed - s.Aborted - s.Open - s.Unknown - s.Markers
	return *s, nil
}

func (c *Classifier) emit(t *Transaction) error {
	if t.MarkerProblem != nil {
		t.Outcome = Unknown
		c.visitor.report(*t.MarkerProblem)
	}
	switch t.Outcome {
	case Committed:
		c.summary.Committed += t.Records
	case Aborted:
		c.summary.Aborted += t.Records
		c.summary.AbortedBytes += t.Bytes
	case Undecided:
		c.summary.Open += t.Records
	case Unknown:
		c.summary.Unknown += t.Records
	}
	if c.visitor.Transaction == nil {
		return nil
	}
	return c.visitor.Transaction(t)
}

// Skip continues at offset after a gap that compaction does not explain. The open
// transactions become [Unknown].
func (c *Classifier) Skip(offset int64) error { return c.resume(offset, nil) }

// resume continues at offset after unread data. Only the transactions that a
// snapshot at that offset confirms stay open, because pairing any other with its
// producer's next marker could deliver aborted records.
func (c *Classifier) resume(offset int64, s snapshot) error {
	c.next = offset
	c.lastUnseen = offset - 1
	c.inherited = len(s) > 0
	for t := c.oldest; t != nil; {
		lost := t
		t = t.newer
		if s.has(lost) {
			continue
		}
		c.remove(lost)
		lost.Outcome = Unknown
		if err := c.emit(lost); err != nil {
			return err
		}
	}
	for _, id := range slices.Sorted(maps.Keys(s)) {
		c.transactionOf(id, s[id].epoch, s[id].firstOffset)
	}
	c.oldest = nil
	c.newest = nil
	for _, t := range slices.SortedFunc(maps.Values(c.open), func(a, b *Transaction) int { return cmp.Compare(a.openSince(), b.openSince()) }) {
		c.linkAfter(c.newest, t)
	}
	return nil
}

// contradicts reports whether a later snapshot shows that an open transaction with
// data has ended.
func (c *Classifier) contradicts(s snapshot) bool {
	for _, t := range c.open {
		if s != nil && t.LastOffset >= 0 && !s.has(t) {
			return true
		}
	}
	return false
}

// compactedThrough drops the transactions without data. The cleaner stays below the
// LSO, so they have ended, and it may have removed their markers.
func (c *Classifier) compactedThrough(offset int64) {
	c.lastUnseen = offset
	if !c.inherited {
		return
	}
	c.inherited = false
	for _, t := range c.open {
		if t.LastOffset < 0 {
			c.remove(t)
		}
	}
}

func (c *Classifier) stableOffset() int64 {
	if c.oldest == nil {
		return c.next
	}
	return c.oldest.openSince()
}

// transactionOf returns the producer's open transaction, or begins one at offset.
func (c *Classifier) transactionOf(producerID int64, epoch int16, offset int64) *Transaction {
	t := c.open[producerID]
	if t == nil {
		t = c.begin(producerID, epoch, offset)
		c.linkAfter(c.newest, t)
	}
	return t
}

// begin returns the producer's new open transaction, which is not yet linked.
func (c *Classifier) begin(producerID int64, epoch int16, offset int64) *Transaction {
	t := &Transaction{
		ProducerID: producerID, ProducerEpoch: epoch, FirstOffset: offset, LastOffset: -1, MarkerOffset: -1, LastStableOffset: -1, number: c.begun,
	}
	c.open[producerID] = t
	c.begun++
	return t
}

// linkAfter inserts t after older, which is nil only if the list is empty.
func (c *Classifier) linkAfter(older, t *Transaction) {
	t.older = older
	if older == nil {
		t.newer = nil
		c.oldest = t
	} else {
		t.newer = older.newer
		older.newer = t
	}
	if t.newer == nil {
		c.newest = t
	} else {
		t.newer.older = t
	}
}

func (c *Classifier) remove(t *Transaction) {
	delete(c.open, t.ProducerID)
	c.unlink(t)
}

func (c *Classifier) unlink(t *Transaction) {
	if t.older == nil {
		c.oldest = t.newer
	} else {
		t.older.newer = t.newer
	}
	if t.newer == nil {
		c.newest = t.older
	} else {
		t.newer.older = t.older
	}
	t.older = nil
	t.newer = nil
}
