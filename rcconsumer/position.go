package rcconsumer

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// Position is where the consumer stands in one partition. Offsets are -1 where
// they are not known.
type Position struct {
	// Next is the next offset to read: one past the last record handed out,
	// extended over markers, aborted data, empty batches and holes that follow
	// it and have been fetched. It begins at the start offset.
	Next int64
	// NextEpoch is the leader epoch of the last batch that Next passed, or -1.
	NextEpoch int32

	LogStartOffset   int64 // first offset of the log, inclusive
	LastStableOffset int64 // bound of what a read_committed reader may see, exclusive
	HighWatermark    int64 // bound of what is replicated, exclusive
	Committed        int64 // the group's committed offset

	// UpdatedAt is the age of LastStableOffset and HighWatermark: when the last
	// Fetch answer came, or ListOffsets was asked. While the leader answers it
	// is at most [StableOffsetInterval] ago.
	UpdatedAt time.Time
	// StableSince is when LastStableOffset was first seen at its value, zero
	// while it is not known. While HeldBack is positive that is how long an
	// open transaction has held everybody back; an idle partition's stands
	// still as well.
	StableSince time.Time

	readTo          int64 // nothing is left below this offset, although Next is smaller
	readUncommitted bool
	resetPending    bool // Next may be outside the log
}

// end is the bound of what this reader may see, exclusive.
func (p Position) end() int64 {
	if p.readUncommitted {
		return p.HighWatermark
	}
	return p.LastStableOffset
}

// ReadableLag is how many offsets are left that may be read now: up to the last
// stable offset, or to the high watermark at read_uncommitted. It counts
// offsets, not records; markers and aborted data ahead count too.
func (p Position) ReadableLag() int64 {
	return max(0, p.end()-max(p.Next, p.readTo))
}

// HeldBack is how many offsets are withheld by transactions that have not
// ended: max(0, HighWatermark - LastStableOffset).
func (p Position) HeldBack() int64 {
	if p.LastStableOffset < 0 {
		return 0
	}
	return max(0, p.HighWatermark-p.LastStableOffset)
}

// CaughtUp reports whether nothing readable is left: the end is known and Next
// has reached it, or compaction has removed everything between them. It is false
// while Next is outside the log and an offset reset is pending.
func (p Position) CaughtUp() bool {
	return !p.resetPending && p.end() >= 0 && max(p.Next, p.readTo) >= p.end()
}

// Position returns where the consumer stands in a partition; false if the
// partition is not being read.
func (c *Consumer) Position(topic string, partition int32) (Position, bool) {
	p := c.partition(topic, partition)
	if p == nil {
		return Position{Next: -1, NextEpoch: -1, LogStartOffset: -1, LastStableOffset: -1, HighWatermark: -1, Committed: -1}, false
	}
	return p.position(), true
}

// Positions returns where the consumer stands in all partitions it reads.
func (c *Consumer) Positions() map[string]map[int32]Position {
	return collect(c, (*partition).position)
}

// collect asks every partition one question.
func collect[T any](c *Consumer, get func(*partition) T) map[string]map[int32]T {
	all := make(map[string]map[int32]T)
	for _, p := range c.allPartitions() {
		if all[p.topic] == nil {
			all[p.topic] = make(map[int32]T)
		}
		all[p.topic][p.id] = get(p)
	}
	return all
}

// SetOffsets moves partitions to other offsets. What is buffered of them is
// dropped and an answer that is on its way changes nothing. A partition that is
// not being read and a negative offset are skipped, as in kgo. It ends the rest
// of a partition that an error has stopped.
//
// An epoch above 0 is the leader epoch of the record before the offset. The leader
// validates it, and a poll returns a *kgo.ErrDataLoss if the log was truncated
// (KIP-320). Epoch -1 skips the validation. Epoch 0, the value of an omitted
// field, counts as -1 unless the consumer knows it to be right.
func (c *Consumer) SetOffsets(offsets map[string]map[int32]kgo.EpochOffset) {
	for topic, ps := range offsets {
		for id, eo := range ps {
			p := c.partition(topic, id)
			if p == nil || eo.Offset < 0 {
				continue
			}
			p.mu.Lock()
			p.userSeekLocked(eo)
			p.mu.Unlock()
			c.fetchNow(p)
			c.resetter.wakeup()
		}
	}
}

// userSeekLocked moves the partition where the caller wants it.
func (p *partition) userSeekLocked(to kgo.EpochOffset) {
	if p.state == stateInitializing {
		p.pendingSeek = &to
		return
	}
	if to.Epoch == 0 && p.leaderEpoch != 0 && to != p.positionOffsetLocked() {
		to.Epoch = -1
	}
	p.start = kgoopt.Offset{At: to.Offset, Epoch: -1, Stored: true}
	if !p.continuesAtLocked(to) {
		p.seekLocked(to.Offset, to.Epoch)
		p.requireValidationLocked()
	}
	p.tracker.Move(to, true)
}

// continuesAtLocked reports whether a seek would only fetch the buffered records again.
func (p *partition) continuesAtLocked(to kgo.EpochOffset) bool {
	return p.state == stateFetching && to == p.positionOffsetLocked() && p.deliverableLocked() &&
		!slices.ContainsFunc(p.queue, func(cf *fetchbuf.CompletedFetch) bool { return cf.Err != nil || cf.Reset })
}

// PartitionLag is how far the consumer is behind in one partition.
type PartitionLag struct {
	Topic     string
	Partition int32
	// Position has the lag in offsets: ReadableLag is what this reader is
	// behind, HeldBack what open transactions withhold from every reader.
	// They are two things; their sum is the distance to the high watermark.
	Position
	// OldestUnread is the age of the oldest record that was not handed out:
	// now less its timestamp, or that of its batch's header while the batch is
	// not decoded, which may be that of a record in front of it.
	//
	//   - 0: nothing readable is left ([Position.CaughtUp]).
	//   - -1: not known, because the record is not in the buffer (not fetched
	//     yet, or evicted during a pause) or has no timestamp.
	//
	// Of an unread record it is at least 1 ns, also where its timestamp lies
	// in the future. It is the producer's clock against this machine's, or the
	// broker's on topics with LogAppendTime.
	OldestUnread time.Duration
}

// unknownAge is the age of a record that is not known.
const unknownAge time.Duration = -1

// Lag returns how far the consumer is behind in each partition that it reads,
// sorted by topic and partition. Each partition's numbers are of one moment.
func (c *Consumer) Lag() []PartitionLag {
	all := c.allPartitions()
	lags := make([]PartitionLag, 0, len(all))
	for _, p := range all {
		lags = append(lags, p.lag(time.Now()))
	}
	slices.SortFunc(lags, func(a, b PartitionLag) int {
		return cmp.Or(strings.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return lags
}

func (p *partition) lag(now time.Time) PartitionLag {
	p.mu.Lock()
	defer p.mu.Unlock()
	l := PartitionLag{Topic: p.topic, Partition: p.id, Position: p.positionLocked()}
	ms, buffered := p.oldestTimestampLocked()
	switch {
	case buffered && ms >= 0:
		l.OldestUnread = max(1, now.Sub(time.UnixMilli(ms)))
	case buffered || !l.CaughtUp():
		l.OldestUnread = unknownAge
	}
	return l
}

// oldestTimestampLocked is the timestamp of the oldest buffered record in milliseconds,
// negative if it has none; false if no record is buffered.
func (p *partition) oldestTimestampLocked() (ms int64, buffered bool) {
	for _, cf := range p.queue {
		switch {
		case cf.Decoded.HasRecords():
			return cf.Decoded.Records[0].Timestamp.UnixMilli(), true
		case len(cf.Batches) > 0:
			return firstTimestamp(cf.Batches[0]), true
		}
	}
	return -1, false
}

// firstTimestamp is that of the first record of a batch, in milliseconds, as
// its header has it. A message set of format v0 or v1 has that of its last one.
func firstTimestamp(k pass.Kept) int64 {
	if k.Batch.IsLogAppendTime() {
		return k.Batch.MaxTimestamp()
	}
	return k.Batch.BaseTimestamp()
}

// PartitionStats are counts since a partition was first read. Delivered* count
// when records are handed out, the rest when headers are scanned; a part of the
// log that is fetched twice counts twice. Bytes are bytes on the wire.
type PartitionStats struct {
	DeliveredBatches, DeliveredRecords, DeliveredBytes int64
	AbortedBatches, AbortedRecords, AbortedBytes       int64 // dropped; records as the headers claim
	ControlBatches                                     int64 // markers and other control batches
	FetchedBytes                                       int64 // record bytes of all answers, cut tails included
	Anomalies                                          int64
}

func (s *PartitionStats) addScan(c pass.Counts, fetched int) {
	s.AbortedBatches += c.AbortedBatches
	s.AbortedRecords += c.AbortedRecords
	s.AbortedBytes += c.AbortedBytes
	s.ControlBatches += c.ControlBatches
	s.FetchedBytes += int64(fetched)
}

// addDelivered books records handed out of a batch. The batch and its bytes
// count with its first records.
func (s *PartitionStats) addDelivered(k pass.Kept, records int, first bool) {
	if k.Control || records == 0 {
		return
	}
	s.DeliveredRecords += int64(records)
	if first {
		s.DeliveredBatches++
		s.DeliveredBytes += int64(len(k.Batch.Bytes()))
	}
}

// Stats returns the counts of all partitions being read.
func (c *Consumer) Stats() map[string]map[int32]PartitionStats {
	return collect(c, (*partition).statistics)
}
