package rckafkago

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// A tail is the markers and aborted records after the last message of a log. kafka-go returns them,
// so a loop on Offset or Stats reaches the end by reading. Here the next read would wait without
// end, so these methods pass the tail themselves.

const (
	// tailTimeout is how long Offset and Stats wait for a partition that does not move. It exceeds
	// the longest wait of a Fetch.
	tailTimeout = 10 * time.Second
	// The pause between two checks is a tenth of the wait so far, within these limits.
	minTailPause = 50 * time.Microsecond
	maxTailPause = 20 * time.Millisecond
)

// tailWatch is the state of the waits for tails.
type tailWatch struct {
	// unseen is set if the program may not know that a tail follows its last message.
	unseen atomic.Bool

	mu      sync.Mutex
	awaited map[topicPartition]awaitedOffset // at the latest check
}

// awaitedOffset is a position, and the first time that a call waited there.
type awaitedOffset struct {
	next  int64
	since time.Time
}

// mayMove records the partitions that a call waits for, and reports whether one has time left.
// Calls share that time, so a stalled partition delays only one of them.
func (w *tailWatch) mayMove(lags []rcconsumer.PartitionLag, now time.Time) (may bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	previous := w.awaited
	w.awaited = map[topicPartition]awaitedOffset{}
	for i := range lags {
		k := topicPartition{lags[i].Topic, int(lags[i].Partition)}
		at, known := previous[k]
		if !known || at.next != lags[i].Next {
			at = awaitedOffset{next: lags[i].Next, since: now}
		}
		w.awaited[k] = at
		may = may || now.Sub(at.since) < tailTimeout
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

// awaitTails waits until FetchMessage would return at once, or every partition is done. It returns
// the lags of that moment. It does not wait while a FetchMessage is in progress.
func (r *Reader) awaitTails(done func(rcconsumer.Position) bool) []rcconsumer.PartitionLag {
	began := time.Now()
	for {
		lags, checked := r.checkTails()
		if r.hasResult() || r.fetches.Load() > 0 {
			return lags
		}
		awaited := slices.DeleteFunc(slices.Clone(lags), func(l rcconsumer.PartitionLag) bool { return checked && done(l.Position) })
		if r.monitor.dueError() != nil || !r.tails.mayMove(awaited, time.Now()) {
			if len(awaited) > 0 {
				r.tails.unseen.Store(true)
			}
			return lags
		}
		if !sleep(r.open, r.open, min(max(time.Since(began)/10, minTailPause), maxTailPause)) {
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
	// Only a poll tells whether the buffered records precede the start offset, or an error is next.
	// A peeked message would overtake an error of the monitor.
	if len(c.peeked) == 0 && r.open.Err() == nil && r.monitor.dueError() == nil {
		c.addPeeked(r.pollLocked(noWait))
	}
	lag.Position = r.position()
	r.passTailLocked(lag.Position)
	return []rcconsumer.PartitionLag{lag}, true
}

// startsAtEnd reports whether there is nothing to wait for at the start offset. The consumer learns
// the end offset from its first Fetch response, which at the end of the log is a long poll away.
func (r *Reader) startsAtEnd() bool {
	c := r.cursor
	offset := c.offset.Load()
	if offset == kafka.LastOffset || r.position().LastStableOffset >= 0 {
		return false
	}
	if c.listedEnd.Load() < 0 {
		ctx, cancel := context.WithTimeout(r.open, tailTimeout)
		defer cancel()
		end, err := r.listOffset(ctx, kafka.LastOffset)
		switch {
		case err == nil:
		case ctx.Err() != nil || isMissingTopic(err):
			end = 0
		default: // the consumer may get past the failure
			end = math.MaxInt64
		}
		c.listedEnd.Store(end)
	}
	return max(0, offset) >= c.listedEnd.Load() && r.position().LastStableOffset < 0
}

// hasResult reports whether a message or an error is ready for FetchMessage.
func (r *Reader) hasResult() bool {
	if r.cursor != nil {
		return r.cursor.peekedCount.Load() > 0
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
