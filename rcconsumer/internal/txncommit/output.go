package txncommit

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/notify"
)

// Partition is an output partition.
type Partition struct {
	topic string
	id    int32
}

// Purged reports whether kgo has forgotten the partition. EndTransaction may then
// return nil without committing.
func (p *Partition) Purged(cl *kgo.Client) bool {
	leader, _, err := cl.PartitionLeader(p.topic, p.id)
	return leader < 0 && err == nil
}

// Output is a kgo hook that tracks the records produced in a transaction.
type Output struct {
	pending atomic.Int64
	drained notify.Broadcaster
	written atomic.Pointer[Partition]
	failure atomic.Pointer[error]
}

// OnProduceRecordBuffered implements kgo.HookProduceRecordBuffered.
func (o *Output) OnProduceRecordBuffered(*kgo.Record) { o.pending.Add(1) }

// OnProduceRecordUnbuffered implements kgo.HookProduceRecordUnbuffered.
func (o *Output) OnProduceRecordUnbuffered(r *kgo.Record, err error) {
	switch {
	case err == nil && o.written.Load() == nil:
		o.written.Store(&Partition{r.Topic, r.Partition})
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

// Take returns and clears the first partition that was written, if any, and
// the first failure.
func (o *Output) Take() (written *Partition, failure error) {
	if first := o.failure.Swap(nil); first != nil {
		failure = *first
	}
	return o.written.Swap(nil), failure
}
