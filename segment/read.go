package segment

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/pass"
)

// ErrChanged means that a broker truncated or rewrote a segment during [Log.Read].
var ErrChanged = errors.New("the log changed during the read; discard the records and read a copy")

var errStable = errors.New("reached the last stable offset")

// Read passes the committed and non-transactional records from the log start offset
// to the last stable offset to deliver. Each is valid only during the call.
//
// It first scans the log with v, and keeps two bits for each transaction. Index
// problems are reported as by [Log.Verify], but not as corrupt, because they do not
// affect the result.
func (l *Log) Read(ctx context.Context, v Visitor, deliver func(*kgo.Record) error) (Summary, error) {
	r := &recordReader{visitor: v, deliver: deliver, decoder: pass.Decoder{Topic: l.Topic, Partition: l.Partition, Arena: new(pass.Arena)}}
	first := l.newVerifyingScan(v.withTransaction(r.remember), false)
	var err error
	if r.summary, err = first.run(ctx); err != nil {
		return r.summary, err
	}
	second := l.newScan(Visitor{Batch: r.readBatch})
	second.snapshots = first.snapshots
	again, err := second.run(ctx)
	if errors.Is(err, errStable) {
		err = nil
	} else if err == nil && again != r.summary {
		err = ErrChanged
	}
	return r.summary, err
}

// withTransaction returns v with another observer of transactions.
func (v Visitor) withTransaction(observe func(*Transaction)) Visitor {
	next := v.Transaction
	v.Transaction = func(t *Transaction) error {
		observe(t)
		if next == nil {
			return nil
		}
		return next(t)
	}
	return v
}

// recordReader applies the outcomes of a first scan to a second one.
type recordReader struct {
	visitor  Visitor
	deliver  func(*kgo.Record) error
	summary  Summary
	outcomes []Outcome // four in each element, by Transaction.number
	decoder  pass.Decoder
	records  []*kgo.Record
}

func (r *recordReader) remember(t *Transaction) {
	for len(r.outcomes) <= t.number/4 {
		r.outcomes = append(r.outcomes, 0)
	}
	r.outcomes[t.number/4] |= t.Outcome << (t.number % 4 * 2)
}

func (r *recordReader) outcome(t *Transaction) Outcome {
	if t.number/4 >= len(r.outcomes) {
		return Undecided
	}
	return r.outcomes[t.number/4] >> (t.number % 4 * 2) & 3
}

func (r *recordReader) readBatch(b *Batch, t *Transaction) (err error) {
	switch {
	case b.LastOffset() >= r.summary.LastStableOffset:
		return errStable
	case t != nil && t.Outcome != Undecided && t.Outcome != r.outcome(t):
		return ErrChanged
	case b.IsControl(), b.Count == 0, b.LastOffset() < r.summary.StartOffset, t != nil && r.outcome(t) != Committed:
		return nil
	}
	defer r.decoder.Arena.Reset()
	if r.records, err = r.decoder.Append(r.records[:0], pass.Kept{Batch: b.Batch, From: r.summary.StartOffset}); err != nil {
		r.visitor.report(Problem{File: b.File, Position: b.Position, Corrupt: true, Kind: KindCorruptBatch, Reason: err.Error()})
	}
	for _, record := range r.records {
		if err := r.deliver(record); err != nil {
			return err
		}
	}
	return nil
}
