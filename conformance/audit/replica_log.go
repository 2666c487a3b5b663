package audit

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/model"
)

// replicaLog reads the batches of one replica in order, for a comparison. It reads on after a
// leader change, which does not alter a log below the high watermark.
type replicaLog struct {
	source
	lsoTooHigh bool // by the replica's own audit, so others need not reach it

	batches []model.Batch // fetched, and not yet taken; none is an emptied data batch
	next    int64         // the offset after those
	taken   int64         // the offset after the latest batch that was taken
	// gapEnd is the end of the latest offsets without a record or marker that were passed.
	gapEnd int64

	// offsets are the records of batches[0], if [replicaLog.holds] has decoded it.
	offsets []int64
}

// replicaError is a failed read of one replica.
type replicaError struct {
	log *replicaLog
	err error
}

func (e *replicaError) Error() string { return fmt.Sprintf("broker %d: %v", e.log.replica, e.err) }
func (e *replicaError) Unwrap() error { return e.err }

// request runs a read. Its error is a [replicaError].
func (l *replicaLog) request(read func() error) error {
	if err := acrossElections(read); err != nil {
		return &replicaError{l, err}
	}
	return nil
}

// endOffsets is [source.fetchAtEnd] as a request.
func (l *replicaLog) endOffsets(ctx context.Context) (r *response, err error) {
	err = l.request(func() error {
		r, err = l.fetchAtEnd(ctx)
		return err
	})
	return r, err
}

// reread is [source.batchAt] as a request.
func (l *replicaLog) reread(ctx context.Context, base int64) (b *model.Batch, err error) {
	err = l.request(func() error {
		b, err = l.batchAt(ctx, base)
		return err
	})
	return b, err
}

// seek drops all that was fetched.
func (l *replicaLog) seek(offset int64) {
	l.ahead.discard()
	l.ahead.backlog = 0
	l.batches = nil
	l.offsets = nil
	l.next = offset
	l.taken = offset
}

// peek returns the next batch, or nil if none begins below end.
func (l *replicaLog) peek(ctx context.Context, end int64) (*model.Batch, error) {
	for len(l.batches) == 0 && l.next < end {
		if err := l.request(func() error { return l.fill(ctx, end) }); err != nil {
			return nil, err
		}
	}
	if len(l.batches) == 0 || l.batches[0].Base >= end {
		return nil, nil
	}
	return &l.batches[0], nil
}

// take passes the batch that peek has returned.
func (l *replicaLog) take() {
	b := &l.batches[0]
	if int64(b.Count) <= b.Last-b.Base {
		l.gapEnd = max(l.gapEnd, b.Last+1)
	} else if b.Base > l.taken {
		l.gapEnd = max(l.gapEnd, b.Base)
	}
	l.taken = b.Last + 1
	l.batches = l.batches[1:]
	l.offsets = nil
}

func (l *replicaLog) fill(ctx context.Context, end int64) error {
	spec := fetchSpec{model.ReadUncommitted, l.next, chunkLimits}
	spec.limits.sequential = true
	r, err := l.fetch(ctx, spec, needData)
	if err != nil {
		return err
	}
	if r.end <= l.next || len(model.CheckValidBatchesWith(r.FetchObservation, func(*model.Batch) error { return nil })) > 0 {
		return errCorrupt
	}
	l.ahead.estimateBacklog(r, end)
	l.batches = slices.DeleteFunc(r.Batches, func(b model.Batch) bool { return isEmptied(b) || b.Last < l.next })
	l.next = r.end
	return nil
}

// presence is the state of a record on a replica.
type presence int

const (
	absent presence = iota
	present
	expired // below the log start offset
)

// holds looks for a record. The offsets of the calls since a seek must not descend.
func (l *replicaLog) holds(ctx context.Context, offset int64) (presence, error) {
	for len(l.batches) > 0 && l.batches[0].Last < offset {
		l.take()
	}
	if offset < l.logStart {
		return expired, nil
	}
	if offset >= l.next {
		l.seek(offset)
	}
	b, err := l.peek(ctx, offset+1)
	if errors.Is(err, kerr.OffsetOutOfRange) {
		if _, endErr := l.endOffsets(ctx); endErr == nil && offset < l.logStart {
			return expired, nil
		}
	}
	if b != nil && l.offsets == nil {
		l.offsets, err = b.Offsets()
	}
	if _, found := slices.BinarySearch(l.offsets, offset); found {
		return present, err
	}
	return absent, err
}
