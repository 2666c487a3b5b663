package txncommit

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/notify"
)

// Output is a kgo hook that tracks the records produced in a transaction.
type Output struct {
	pending  atomic.Int64
	drained  notify.Broadcaster
	produced atomic.Bool
	failure  atomic.Pointer[error]
}

// OnProduceRecordBuffered implements kgo.HookProduceRecordBuffered.
func (o *Output) OnProduceRecordBuffered(*kgo.Record) { o.pending.Add(1) }

// OnProduceRecordUnbuffered implements kgo.HookProduceRecordUnbuffered.
func (o *Output) OnProduceRecordUnbuffered(r *kgo.Record, err error) {
	switch {
	case err == nil && !o.produced.Load():
		o.produced.Store(true)
	case err != nil && o.failure.Load() == nil && !errors.Is(err, kgo.ErrMaxBuffered): // a full buffer is backpressure
		o.failure.Store(new(fmt.Errorf("producing to topic %s: %w", r.Topic, err)))
	}
	if o.pending.Add(-1) == 0 {
		o.drained.Broadcast()
	}
}

// Wait blocks until every record has a result. kgo's Flush does not wait for
// records that it rejected before buffering.
func (o *Output) Wait(ctx context.Context) error {
	for {
		drained := o.drained.Wait()
		if o.pending.Load() <= 0 {
			return nil
		}
		select {
		case <-drained:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Take returns and clears whether a record was written, and the first failure.
func (o *Output) Take() (produced bool, failure error) {
	if first := o.failure.Swap(nil); first != nil {
		failure = *first
	}
	return o.produced.Swap(false), failure
}
