package consume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/rcconsumer"
)

// source is the part of [rcconsumer.Consumer] that a read needs.
type source interface {
	PollRecords(ctx context.Context, maxPollRecords int) kgo.Fetches
	PauseFetchPartitions(topicPartitions map[string][]int32) map[string][]int32
	Position(topic string, partition int32) (rcconsumer.Position, bool)
	Stats() map[string]map[int32]rcconsumer.PartitionStats
	Health() rcconsumer.Health
}

const (
	pollRecords = 10_000          // records per poll, so that output and progress move
	stallAfter  = 5 * time.Second // without any answer that moved a position
)

// progress is told how many offsets, markers and gaps included, are behind.
type progress interface{ set(offsets int64) }

// partitionState is the state of one window while it is read.
type partitionState struct {
	offsetRange
	printed, markers int64
	done             bool

	last *kgo.Record // the last one that is out; a member takes it to commit it
	assignmentState
}

// reader prints records until every window is read, the count is reached, or
// something ends it early.
type reader struct {
	source     source
	partitions []*partitionState
	byName     map[string]map[int32]*partitionState
	out        printer
	member     *membership  // nil without a group
	auth       *authWatcher // nil: nobody listens for them
	// uncommitted says that the source reads to the high watermark.
	uncommitted   bool
	remaining     int64 // records still to print; -1 without a limit
	progress      progress
	onStall       func(*partitionState, rcconsumer.Position)
	stallAfter    time.Duration
	stallReported bool // stalled was called since a position moved

	// outputFailed means that positions may be past records that were not printed.
	outputFailed bool

	onNoData      func(rcconsumer.Reason) // reports empty responses below the end
	lastNoData    string                  // text of the last report
	healthChecked time.Time
}

// newReader prepares a read; a count of 0 means no limit.
func newReader(src source, ranges []offsetRange, format appendRecord, out io.Writer, count int64) *reader {
	if count == 0 {
		count = -1
	}
	r := &reader{
		source:    src,
		byName:    make(map[string]map[int32]*partitionState),
		out:       printer{out: out, format: format},
		remaining: count,

		stallAfter: stallAfter,
	}
	for _, rng := range ranges {
		r.add(rng)
	}
	return r
}

// add takes up one more window.
func (r *reader) add(rng offsetRange) *partitionState {
	p := &partitionState{offsetRange: rng, done: rng.empty()}
	r.partitions = append(r.partitions, p)
	if r.byName[rng.topic] == nil {
		r.byName[rng.topic] = make(map[int32]*partitionState)
	}
	r.byName[rng.topic][rng.partition] = p
	return p
}

// run reads to the end. Records that arrived before an error are printed
// before it is returned. A canceled context gives [errInterrupted].
func (r *reader) run(ctx context.Context) error {
	for !r.finished() {
		fetches := r.poll(ctx)
		r.applyGroupEvents()
		if err := r.printAll(fetches); err != nil {
			r.outputFailed = true
			return err
		}
		r.markPrinted()
		if ctx.Err() != nil {
			return cli.ErrInterrupted
		}
		if err := r.fetchError(fetches); err != nil {
			return err
		}
		if err := r.auth.err(); err != nil {
			return err
		}
		r.updateProgress()
	}
	return nil
}

// printAll prints fetches; when it returns without an error all of it is out.
func (r *reader) printAll(fetches kgo.Fetches) error {
	var failed error
	fetches.EachPartition(func(p kgo.FetchTopicPartition) {
		if failed == nil {
			failed = r.print(p)
		}
	})
	if failed != nil {
		return failed
	}
	return r.out.flush()
}

// poll waits for records or for moved positions. If neither comes it tells
// the user what the read waits for, once per stall.
func (r *reader) poll(ctx context.Context) kgo.Fetches {
	limit := pollRecords
	if r.remaining >= 0 {
		limit = int(min(r.remaining, pollRecords))
	}
	pollCtx, cancel := context.WithTimeout(ctx, r.stallAfter)
	defer cancel()
	defer r.member.setWakeup(cancel)()
	defer r.auth.setWakeup(cancel)()
	fetches := r.source.PollRecords(pollCtx, limit)
	if pollCtx.Err() == nil || fetches.NumRecords() > 0 {
		r.stallReported = false
	} else if ctx.Err() == nil && !r.stallReported && errors.Is(pollCtx.Err(), context.DeadlineExceeded) {
		r.stallReported = true
		r.reportStall()
	}
	r.reportNoData()
	return fetches
}

// reportNoData reports partitions for which the broker returns no data below the
// end, even while other partitions make progress.
func (r *reader) reportNoData() {
	if r.onNoData == nil || time.Since(r.healthChecked) < r.stallAfter {
		return
	}
	r.healthChecked = time.Now()
	for _, reason := range r.source.Health().Details {
		if reason.Cause == rcconsumer.CauseNoData && reason.Text != r.lastNoData {
			r.lastNoData = reason.Text
			r.onNoData(reason)
		}
	}
}

func (r *reader) reportStall() {
	if r.onStall == nil {
		return
	}
	for _, p := range r.partitions {
		if pos, ok := r.source.Position(p.topic, p.partition); ok && !p.done {
			r.onStall(p, pos)
		}
	}
	r.member.reportNoAssignment(r)
}

// print writes the records of one partition that lie in its window.
func (r *reader) print(f kgo.FetchTopicPartition) error {
	p := r.byName[f.Topic][f.Partition]
	if p == nil {
		return nil
	}
	for _, record := range f.Records {
		if r.remaining == 0 || p.until != noEnd && record.Offset >= p.until {
			break
		}
		if err := r.out.add(p, &f.FetchPartition, record); err != nil {
			return err
		}
		if r.remaining > 0 {
			r.remaining--
		}
	}
	return nil
}

// fetchError returns the first error among the fetches with its place. The
// end of our own waiting is none.
func (r *reader) fetchError(fetches kgo.Fetches) error {
	for _, e := range fetches.Errors() {
		if e.Partition < 0 && (errors.Is(e.Err, context.DeadlineExceeded) || errors.Is(e.Err, context.Canceled)) {
			continue
		}
		if r.member.recovers(e.Err) {
			continue
		}
		if e.Topic == "" || strings.Contains(e.Err.Error(), e.Topic) {
			return r.member.wrapError(e.Err) // the consumer's own errors say where
		}
		if pos, ok := r.source.Position(e.Topic, e.Partition); ok {
			return fmt.Errorf("%s/%d at offset %d: %w", e.Topic, e.Partition, pos.Next, e.Err)
		}
		return fmt.Errorf("%s/%d: %w", e.Topic, e.Partition, e.Err)
	}
	return nil
}

// updateProgress finds the windows that are read. What counts is the position: the
// last offsets of a window may be markers, aborted data or compacted away, and
// no record will ever come from there.
func (r *reader) updateProgress() {
	pause := make(map[string][]int32)
	var consumed int64
	for _, p := range r.partitions {
		pos, ok := r.source.Position(p.topic, p.partition)
		if ok && !p.done && p.until != noEnd && !p.commitBeyond(max(p.highWatermark, pos.HighWatermark)) {
			p.done = pos.Next >= p.until || pos.CaughtUp() && r.endOffset(pos) >= p.until
			if p.done {
				pause[p.topic] = append(pause[p.topic], p.partition)
			}
		}
		switch {
		case p.until == noEnd:
		case p.done:
			consumed += max(0, p.until-p.from)
		case ok:
			consumed += max(0, pos.Next-p.from)
		}
	}
	if len(pause) > 0 {
		r.source.PauseFetchPartitions(pause)
	}
	if r.progress != nil {
		r.progress.set(consumed)
	}
}

// endOffset is the offset up to which the isolation level shows the log.
func (r *reader) endOffset(pos rcconsumer.Position) int64 {
	if r.uncommitted {
		return pos.HighWatermark
	}
	return pos.LastStableOffset
}

func (r *reader) finished() bool {
	if r.remaining == 0 {
		return true
	}
	read := 0
	for _, p := range r.partitions {
		if p.unassigned {
			continue
		}
		if !p.done {
			return false
		}
		read++
	}
	return read > 0 || r.member == nil // a member without partitions waits for some
}
