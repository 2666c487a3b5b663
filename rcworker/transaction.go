package rcworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker/internal/outbox"
)

// This file writes one transaction.

// transaction is one attempt to commit some prefixes.
type transaction struct {
	prefixes []outbox.Prefix
	records  []kgo.Record   // their outputs, from write until the next one
	groups   [][]kgo.Record // of records; each is flushed before the next
	bytes    int64
	cut      bool // a size limit has left out finished inputs

	// failed is the first output that kgo has failed, with failure.
	mu      sync.Mutex
	failed  *kgo.Record
	failure error
}

// take returns nil after a failure.
func (t *transactor) take(now time.Time) *transaction {
	t.w.mu.Lock()
	defer t.w.mu.Unlock()
	if t.failed {
		return nil
	}
	txn := new(transaction)
	t.backlogBytes = t.rate.bound(now)
	txn.prefixes, txn.bytes = t.outbox.Take(min(t.maxBytes, t.backlogBytes))
	txn.cut = txn.bytes < t.outbox.ReadyBytes()
	t.writingBytes = txn.bytes
	t.holdLocked()
	t.w.useRoomLocked()
	if len(txn.prefixes) > 0 {
		// A retry keeps the time of the first attempt, or Health would never notice transactions that keep aborting.
		t.writingSince = cmp.Or(t.writingSince, now)
	}
	return txn
}

// write runs a transaction. When it returns, kgo has none of its records.
func (t *transactor) write(ctx context.Context, txn *transaction) (committed bool, err error) {
	err = t.session.Begin()
	if err == nil {
		t.began.Store(true)
	}
	if t.isStopping() {
		// A stop does not wait for the first Begin, and ends ctx at once. That is no failure of a transaction.
		return false, nil
	}
	if err != nil {
		return false, err
	}

	var pending sync.WaitGroup
	promise := func(r *kgo.Record, err error) {
		defer pending.Done()
		if err != nil {
			txn.recordFailure(r, err)
		} else {
			t.pending.acknowledge(r)
		}
	}

	last := t.unpack(txn)
	t.pending.track(txn.records)

	ended := make(chan struct{})
	defer close(ended)
	go t.failIfStuck(time.Now(), ended)
	pending.Add(len(txn.records))
	txn.groups = t.flushGroups(txn.records)
	for n, group := range txn.groups {
		for i := range group {
			group[i].Context = outputContext(group[i].Context)
			t.session.Produce(ctx, &group[i], promise)
		}
		if n < len(txn.groups)-1 {
			// kgo would otherwise merge the groups into one batch, which may exceed the topic's size limit.
			_ = t.session.Client().Flush(ctx) // EndAfter reports the end of ctx
		}
	}

	committed, err = t.session.EndAfter(ctx, last...)
	if !committed && ctx.Err() != nil {
		// A stop has cancelled the abort too. The open transaction would hold back the output's consumers until it
		// times out. Begin does not use ctx, and completes the abort if it can.
		_ = t.session.Begin()
	}

	// The next transaction reuses the records' memory, and settle needs every failure.
	pending.Wait()
	return committed, err
}

// flushGroups splits records by flushBytes, or else so that the dead letters of a group fit in a batch.
func (t *transactor) flushGroups(records []kgo.Record) [][]kgo.Record {
	switch d := t.w.deadLetters; {
	case t.flushBytes > 0:
		// A batch was too large, and narrow is looking for a size that the topic accepts.
		return splitBySize(records, t.flushBytes, encodedSize)
	case d != nil:
		// kgo does not limit the batches of dead letters; see deadLetterOptions. The broker could reject a batch of
		// letters that each fit.
		return splitBySize(records, d.batchBytes, func(r *kgo.Record) int64 {
			if r.Topic != d.topic {
				return 0
			}
			return encodedSize(r)
		})
	default:
		return [][]kgo.Record{records}
	}
}

// unpack sets txn.records, and returns the last input of each prefix.
func (t *transactor) unpack(txn *transaction) (last []*kgo.Record) {
	now := time.Now()
	t.pending.track(nil)
	clear(t.records)
	txn.records = t.records[:0]
	for _, p := range txn.prefixes {
		last = append(last, p.Last())
		for i := range p.Inputs {
			txn.records = p.Inputs[i].Unpack(txn.records, now)
		}
	}
	t.records = txn.records
	if len(txn.prefixes) == 0 {
		t.records = nil // an idle worker needs no storage
	}
	return last
}

func (txn *transaction) recordFailure(r *kgo.Record, err error) {
	txn.mu.Lock()
	defer txn.mu.Unlock()

	// An abort fails all buffered records. They are not its cause, so no error may blame their inputs.
	if txn.failed == nil && !errors.Is(err, kgo.ErrAborting) {
		txn.failed = r
		txn.failure = err
	}
}

// failedInput returns the input of the failed output, and an error that names it.
func (txn *transaction) failedInput() (*outbox.Input, *OutputError) {
	records := txn.records
	for _, p := range txn.prefixes {
		for i := range p.Inputs {
			in := &p.Inputs[i]
			for k := range records[:in.Count] {
				if &records[k] == txn.failed {
					return in, &OutputError{p.Partition().Topic, p.Partition().Partition, in.Offset, fmt.Errorf("topic %s: %w", txn.failed.Topic, txn.failure)}
				}
			}
			records = records[in.Count:]
		}
	}
	return nil, nil // not for a transaction with a failure
}

func (txn *transaction) failedAlone() bool {
	return slices.ContainsFunc(txn.groups, func(group []kgo.Record) bool { return len(group) == 1 && &group[0] == txn.failed })
}
