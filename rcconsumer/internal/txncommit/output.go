package txncommit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/notify"
)

type partition struct {
	topic string
	id    int32
}

// identity is a producer ID and its epoch.
type identity struct {
	id    int64
	epoch int16
}

// offsetRange holds the first and last offsets that the broker acknowledged.
type offsetRange struct{ first, last int64 }

// results summarizes the records of one transaction.
type results struct {
	written  map[partition]offsetRange
	producer identity // of the first acknowledged record
	failure  error    // of the first record that failed
	loss     error    // why an acknowledged record is not in the transaction
}

var (
	errEpochChanged = errors.New("the producer epoch changed during the transaction, which aborted its records")
	errPurged       = errors.New("the output topics were purged during the transaction")
)

// errDiscarded describes an acknowledgement that repeats an offset. A purge restarts
// kgo's sequence numbers, so the broker can mistake a batch for the retry of an earlier one.
func errDiscarded(p partition, offset int64) error {
	return fmt.Errorf("topic %s partition %d: a record is missing, because the broker acknowledged offset %d again; was the topic purged?", p.topic, p.id, offset)
}

// check returns an error if a commit by producer would omit an acknowledged record.
func (r results) check(producer identity) error {
	if r.loss == nil && len(r.written) > 0 && r.producer != producer {
		// A new epoch aborts the records of the old one. A commit under it would have the offsets, but no output.
		return errEpochChanged
	}
	return r.loss
}

// purged reports whether kgo has forgotten every partition that was written. Its
// EndTransaction then returns nil without committing.
func (r results) purged(cl *kgo.Client) bool {
	for p := range r.written {
		// kgo returns no leader and no error for a partition that it does not know. An error, as during an election,
		// shows that it still has the partition.
		if leader, _, err := cl.PartitionLeader(p.topic, p.id); leader >= 0 || err != nil {
			return false
		}
	}
	return len(r.written) > 0
}

// output is a kgo hook that tracks the records produced in a transaction.
type output struct {
	pending  atomic.Int64       // records that kgo has and whose result is not in current
	drained  notify.Broadcaster // when pending reaches 0
	rejected rejections

	mu      sync.Mutex
	current results // since the last take
}

// OnProduceRecordBuffered implements kgo.HookProduceRecordBuffered.
func (o *output) OnProduceRecordBuffered(*kgo.Record) { o.pending.Add(1) }

// OnProduceRecordUnbuffered implements kgo.HookProduceRecordUnbuffered.
func (o *output) OnProduceRecordUnbuffered(r *kgo.Record, err error) {
	if err == nil {
		o.acknowledge(r)
	} else {
		o.fail(r, cmp.Or(o.rejected.restoreTopic(r), err))
	}
	if o.pending.Add(-1) == 0 {
		o.drained.Broadcast()
	}
}

func (o *output) acknowledge(r *kgo.Record) {
	o.mu.Lock()
	defer o.mu.Unlock()
	p := partition{r.Topic, r.Partition}
	producer := identity{r.ProducerID, r.ProducerEpoch}
	if o.current.written == nil {
		o.current.written = make(map[partition]offsetRange)
		o.current.producer = producer
	}
	switch offsets, ok := o.current.written[p]; {
	case producer != o.current.producer:
		// The new epoch has aborted the earlier records, so a commit would have only a part of the output.
		o.current.loss = errEpochChanged
	case !ok:
		o.current.written[p] = offsetRange{r.Offset, r.Offset}
	case r.Offset > offsets.last:
		o.current.written[p] = offsetRange{offsets.first, r.Offset}
	case r.Offset >= 0:
		// A partition's offsets only grow, so the broker has taken this batch for a retry and not written it. An offset
		// of -1 is unknown, and proves nothing.
		o.current.loss = errDiscarded(p, r.Offset)
	}
}

func (o *output) fail(r *kgo.Record, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	// A full buffer is only back pressure: the caller of TryProduce is expected to produce the record again. Any other
	// failure leaves an input without its output.
	if o.current.failure == nil && !errors.Is(err, kgo.ErrMaxBuffered) {
		o.current.failure = fmt.Errorf("producing to topic %s: %w", r.Topic, err)
	}
}

// wait blocks until every record has a result. kgo's Flush does not wait for
// records that it rejected before buffering.
func (o *output) wait(ctx context.Context) error {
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

// take returns and clears the results.
func (o *output) take() results {
	o.mu.Lock()
	defer o.mu.Unlock()
	taken := o.current
	o.current = results{}
	return taken
}
