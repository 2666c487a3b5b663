package rcworker

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/rcworker/internal/tracker"
)

// When Run stops at a record, an operator moves the group past the offset in its error. That also skips each
// earlier record that is not finished. So the error names the lowest failed record of its partition, and calls
// the skip safe only if the partition's last commit proves it.

// skipVerdict says whether a commit just after the failed record would skip any other.
type skipVerdict uint8

const (
	skipUnproven skipVerdict = iota
	skipAwaitsCommit
	skipSafe
)

// stopCause is the error that has stopped Run. It is guarded by Worker.mu.
type stopCause struct {
	err    error
	record *failedRecord // nil unless err names one
}

type failedRecord struct {
	key    tracker.Key
	offset int64
	// isFirst is set if the assignment began with the record, so no commit needs to have reached it.
	isFirst bool
	skip    skipVerdict
}

// failedRecordOf returns nil if err names no record.
func failedRecordOf(err error) *failedRecord {
	if e, ok := errors.AsType[*HandlerError](err); ok {
		return &failedRecord{key: tracker.Key{Topic: e.Topic, Partition: e.Partition}, offset: e.Offset}
	}
	if e, ok := errors.AsType[*OutputError](err); ok {
		return &failedRecord{key: tracker.Key{Topic: e.Topic, Partition: e.Partition}, offset: e.Offset}
	}
	return nil
}

// add keeps the first cause, unless next is a lower record of the same partition. It returns the other error, or nil.
func (c *stopCause) add(next stopCause) (dropped error) {
	isLower := c.record != nil && next.record != nil && next.record.key == c.record.key && next.record.offset < c.record.offset
	if c.err != nil && !isLower {
		return next.err
	}
	dropped = c.err
	*c = next
	return dropped
}

// awaitingCommit returns the failed record if it is in one of the partitions, and has no verdict yet.
func (c *stopCause) awaitingCommit(partitions map[string][]int32) *failedRecord {
	if r := c.record; r != nil && r.skip == skipAwaitsCommit && slices.Contains(partitions[r.key.Topic], r.key.Partition) {
		return r
	}
	return nil
}

// advice returns the line that follows err in Run's result, or nil.
func (c *stopCause) advice() error {
	switch {
	case c.record == nil:
		return nil
	case wraps(c.err, kerr.UnknownTopicID): // kgo keeps a topic's first ID
		return errors.New("do not skip the record: a topic that it is written to was deleted or recreated, and a restart uses the new one")
	case wraps(c.err, kerr.UnknownTopicOrPartition): // the name may also come from a bad record
		return fmt.Errorf("if the missing topic should exist, do not skip the record: create the topic, and restart. If the record names a wrong topic: %w", c.record.verdict())
	default:
		return c.record.verdict()
	}
}

func (r *failedRecord) verdict() error {
	if r.skip == skipSafe {
		return fmt.Errorf("all earlier records of its partition are committed, so a skip is safe: moving the stopped group to %d there gives up only this record", r.offset+1)
	}
	return errors.New("do not move the group past that offset: other records may be unfinished, so a skip can lose records")
}

// fail stops Run, unless err is nil.
func (w *Worker) fail(err error) {
	if err != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.failLocked(err)
	}
}

// failLocked stops Run. Only one error is returned, so it logs the others.
func (w *Worker) failLocked(err error) {
	r := failedRecordOf(err)
	if r != nil && w.skipsSingleRecords {
		pc, assigned := w.contexts[w.tracker.Partition(r.key)]
		if assigned && r.offset >= pc.reusedBelow {
			r.isFirst = r.offset == pc.firstOffset
			r.skip = skipAwaitsCommit
		}
	}
	if dropped := w.stop.cause.add(stopCause{err, r}); dropped != nil {
		line := &logLine{context.Background(), []any{"err", dropped}}
		if failure, ok := errors.AsType[*HandlerError](dropped); ok {
			line.ctx = failure.logContext()
		}
		w.log.laterFailures.add(line)
	}
	w.stop.endPolls()
}

// truncationHook sees the truncations that no poll returns, as during a drain or while the worker has no room.
type truncationHook struct{ w *Worker }

func (h truncationHook) OnOffsetReset(topic string, partition int32, from, to int64) {
	if to < from {
		h.w.mu.Lock()
		defer h.w.mu.Unlock()
		h.w.recordTruncationLocked(tracker.Key{Topic: topic, Partition: partition}, from)
	}
}

// recordTruncationLocked notes that the offsets below consumedTo may now belong to other records.
func (w *Worker) recordTruncationLocked(key tracker.Key, consumedTo int64) {
	p := w.tracker.Partition(key)
	if pc, ok := w.contexts[p]; ok {
		pc.reusedBelow = max(pc.reusedBelow, consumedTo)
		w.contexts[p] = pc
	}
	if r := w.stop.cause.record; r != nil && r.key == key {
		r.skip = skipUnproven
	}
}

// judgeSkip follows the last commit of revoked partitions, while the consumer still knows it.
func (w *Worker) judgeSkip(revoked map[string][]int32) {
	w.mu.Lock()
	defer w.mu.Unlock()
	r := w.stop.cause.awaitingCommit(revoked)
	if r == nil {
		return
	}
	r.skip = skipUnproven
	// The position is unknown after the topic's recreation, and below the record after a truncation.
	pos, _ := w.consumer.Position(r.key.Topic, r.key.Partition)
	if pos.Next > r.offset && (r.isFirst || pos.Committed == r.offset) {
		r.skip = skipSafe
	}
}
