package inspect

// Some brokers begin each transaction with a fence: a batch that takes an offset, and that Fetch never returns. It
// looks like a lost batch, and only the later batches tell the two apart. So a scan assumes that its holes are fences
// while that is possible, and confirms it at its end. If that fails, the scan starts over without the assumption.

import (
	"context"
	"errors"
	"math"

	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/segment"
)

const (
	// fenceLookBack is the number of offsets before a scan whose transactions must have fences too. It grows
	// by lookBackGrowth while those offsets give no evidence either way.
	fenceLookBack, lookBackGrowth = 1000, 16
	// minFenceHoles is the number of separate holes that are evidence in a part of a log. Among long transactions,
	// a single loss often precedes the only one that begins in that part.
	minFenceHoles = 3
	// fenceLookAhead is the number of offsets after a scan in which its fences must find their transactions.
	fenceLookAhead = 100_000
)

var errNotFences = errors.New("the missing offsets are not fences")

// confirmFences prints the scan's assumption, or returns errNotFences.
func (s *liveScan) confirmFences(ctx context.Context) error {
	if !s.holes.assumedFences {
		return nil
	}
	l := s.source
	if !l.explainedByFences(ctx, s.holes.fences) {
		return errNotFences
	}
	l.hasFences = true
	l.noteFences.Do(func() {
		l.app.Warnf("%s: each transaction has one missing offset before it; assuming that those are fences, which this broker does not serve, and not lost records", l.at.Topic)
	})
	return nil
}

// explainedByFences takes the ledger of a finished scan.
func (l *live) explainedByFences(ctx context.Context, scanned *fenceLedger) bool {
	end := scanned.next
	switch {
	case scanned.refuted:
		return false
	case scanned.from == l.sampled.start && end >= l.sampled.hw:
		return (scanned.balanced() || l.balance(ctx, scanned, end)) && scanned.showsFences()
	}
	// In a few batches, a loss can pair up with a transaction by chance.
	for back := int64(fenceLookBack); ; back *= lookBackGrowth {
		wider := newFenceLedger(max(l.sampled.start, scanned.from-back))
		if !l.balance(ctx, wider, end) {
			return false
		}
		if wider.showsFences() && wider.holes >= minFenceHoles || wider.from == l.sampled.start {
			return wider.showsFences()
		}
	}
}

// balance reads on, and reports whether the ledger is balanced at some offset from end on.
func (l *live) balance(ctx context.Context, ledger *fenceLedger, end int64) bool {
	// On a busy partition, the sampled high watermark often lies between a fence and its transaction's first batch.
	p := new(*l.at)
	l.client.LoadOffsets(ctx, []*leader.Partition{p})
	cur := &leader.Cursor{Partition: p, Next: ledger.next, End: min(p.HW, end+fenceLookAhead), Size: minFetchBytes, Needed: end}
	balanced := false
	batches := batchReader{end: math.MaxInt64, epoch: l.epoch, add: func(b *segment.Batch) error {
		ledger.add(b)
		balanced = balanced || ledger.next >= end && ledger.balanced()
		return nil
	}}
	cur.Consume = func(f *leader.Fetched) (err error) {
		cur.Next, err = batches.read(f.RecordBatches, cur.Next) // the rest of the response can still refute it
		// With only a few holes, a later transaction may still show that this broker writes no fences.
		if balanced && ledger.holes >= minFenceHoles || ledger.refuted {
			cur.End = cur.Next
		}
		cur.Grow()
		return err
	}
	l.client.Read(ctx, broker.ReadUncommitted, []*leader.Cursor{cur})
	return balanced && !ledger.refuted // a failed read leaves the holes unexplained
}
