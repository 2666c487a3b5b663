package rckafkago

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/rcconsumer"
)

// A tail is the markers and aborted records after the last message of a log. kafka-go returns them,
// so a loop on Offset or Stats reaches the end by reading. Here the next read would wait without
// end, so these methods pass the tail themselves.

const (
	// tailTimeout is how long Offset and Stats wait for a response that is due. Giving up on a
	// distant or busy broker would make a loop wait for a message that never comes.
	tailTimeout = 10 * time.Second
	// failingTimeout applies instead once a request has failed. It allows for one retry.
	failingTimeout = 80 * time.Millisecond
	// The pause between two checks is a tenth of the wait so far, within these limits.
	minTailPause = 50 * time.Microsecond
	maxTailPause = 10 * time.Millisecond
)

// tailWatch is the state of the waits for tails.
type tailWatch struct {
	// unseen is set if the program may not know that a tail follows its last message.
	unseen atomic.Bool

	mu      sync.Mutex
	awaited map[topicPartition]awaitedOffset // the latest of each partition
}

// awaitedOffset is a position, and the first time that a call waited there.
type awaitedOffset struct {
	next  int64
	since time.Time
}

// mayMove records the partitions that a call waits for, and reports whether one has time left.
// Calls share that time, so a stalled partition delays only one of them.
func (w *tailWatch) mayMove(lags []rcconsumer.PartitionLag, failing *atomic.Bool, now time.Time) (may bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.awaited == nil {
		w.awaited = map[topicPartition]awaitedOffset{}
	}
	for i := range lags {
		k := topicPartition{lags[i].Topic, int(lags[i].Partition)}
		at, known := w.awaited[k]
		moved := known && at.next != lags[i].Next
		if moved {
			failing.Store(false)
		}
		if moved || !known {
			at = awaitedOffset{next: lags[i].Next, since: now}
			w.awaited[k] = at
		}
		waited := now.Sub(at.since)
		may = may || waited < failingTimeout || waited < tailTimeout && !failing.Load()
	}
	return may
}

// reset is for a seek.
func (w *tailWatch) reset() {
	w.unseen.Store(false)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.awaited = nil
}

// awaitTails waits until FetchMessage would return at once, or every partition is done or held. It returns
// the lags of that moment. It does not wait while a FetchMessage is in progress.
func (r *Reader) awaitTails(done func(rcconsumer.Position) bool) []rcconsumer.PartitionLag {
	began := time.Now()
	for {
		lags, checked := r.checkTails()
		if r.hasResult() || r.fetches.Load() > 0 {
			return lags
		}
		awaited := slices.DeleteFunc(slices.Clone(lags), func(l rcconsumer.PartitionLag) bool { return checked && (done(l.Position) || l.Hold != nil) })
		if r.monitor.dueError() != nil || !r.tails.mayMove(awaited, &r.monitor.failing, r.monitor.clock.now()) {
			if len(awaited) > 0 {
				r.tails.unseen.Store(true)
			}
			return lags
		}
		if !contexts.Sleep(r.open, min(max(time.Since(began)/10, minTailPause), maxTailPause)) {
			return lags
		}
	}
}

// checkTails returns the positions, and moves the cursor past a tail. checked is false if another
// call has the cursor.
func (r *Reader) checkTails() (lags []rcconsumer.PartitionLag, checked bool) {
	c := r.cursor
	if c == nil || !c.started.Load() {
		return r.consumer.Lag(), true
	}
	// The consumer lists the partition only once it has the metadata.
	lag := rcconsumer.PartitionLag{Topic: r.config.Topic, Partition: int32(r.config.Partition)}
	if !r.polling.tryLock() {
		lag.Position = r.position()
		return []rcconsumer.PartitionLag{lag}, false
	}
	defer r.polling.unlock()
	pos := r.position()
	c.checkFloor(pos)
	belowFloor := c.floor.Load() > 0 && pos.HighWatermark >= 0 // the first response may yet clear the floor
	// A peeked error would overtake one of the monitor.
	if belowFloor && len(c.peeked) == 0 && r.open.Err() == nil && r.monitor.dueError() == nil {
		r.dropBelowFloorLocked()
	}
	lag.Position = r.position()
	r.passTailLocked(lag.Position)
	return []rcconsumer.PartitionLag{lag}, true
}

// dropBelowFloorLocked drops the buffered records before the start offset, which only a poll can
// tell from messages. It puts a message back, so that the consumer's lag includes it.
func (r *Reader) dropBelowFloorLocked() {
	next := r.pollLocked(noWait)
	if !next.ok {
		r.cursor.addPeeked(next)
		return
	}
	r.setConsumerOffset(next.message.Offset)
}

// hasResult reports whether a message or an error is ready for FetchMessage.
func (r *Reader) hasResult() bool {
	if c := r.cursor; c != nil {
		return c.peekedCount.Load() > 0 || c.floor.Load() <= 0 && r.consumer.BufferedFetchRecords() > 0
	}
	return r.consumer.BufferedFetchRecords() > 0 || r.group.hasReturned()
}

// passTailLocked moves the cursor to an end offset below which no message remains: the current one,
// or else that of the last message's response. Elsewhere the cursor stays after the last message.
func (r *Reader) passTailLocked(pos rcconsumer.Position) {
	c := r.cursor
	next := c.peekedOffset.Load()
	end := r.horizons.end(topicPartition{r.config.Topic, r.config.Partition})
	switch {
	case next < 0 && pos.CaughtUp():
		end = pos.LastStableOffset
	case next < 0 && pos.Next < end, next >= 0 && next < end:
		return
	}
	offset := c.offset.Load()
	symbolic := offset == kafka.FirstOffset || offset == kafka.LastOffset
	if end <= max(0, offset) || symbolic && !r.hasSkipped() {
		return
	}
	c.offset.Store(end)
	r.monitor.offset.Store(end)
	r.tails.unseen.Store(true)
}

// hasSkipped reports whether the consumer has dropped a record that kafka-go would have returned.
func (r *Reader) hasSkipped() bool {
	stats := r.consumer.Stats()[r.config.Topic][int32(r.config.Partition)]
	return stats.ControlBatches+stats.AbortedBatches > 0
}

// waitsAfterTail reports whether a FetchMessage waits at the end of the logs, after a tail that
// the program may be waiting for.
func (r *Reader) waitsAfterTail() bool {
	return r.tails.unseen.Load() && r.fetches.Load() > 0 &&
		!slices.ContainsFunc(r.consumer.Lag(), func(l rcconsumer.PartitionLag) bool { return !l.CaughtUp() })
}

// warnOfTail is for a loop that the reader cannot end: one that compares the offset of a message,
// or has begun its next read before the tail was known.
func (r *Reader) warnOfTail() {
	remedy := "Lag() is 0"
	if r.group != nil {
		remedy = "Stats().Lag is 0"
	}
	r.monitor.logger.Log(kgo.LogLevelWarn, "a read is waiting at the end of the log, whose last offsets are transaction markers or "+
		"aborted records and are never returned. A program that should stop there must read with a timeout, and stop when "+remedy)
}
