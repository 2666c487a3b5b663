package rcconsumer

import (
	"context"
	"fmt"
	"strings"
	"time"

	"example.com/readcommitted/internal/txns"
	"example.com/readcommitted/rcconsumer/internal/notify"
	"example.com/readcommitted/rcconsumer/internal/partition"
)

// This file says what keeps a call of RecordsToEnd from its ends, for its warning and for the error of its context.

// blockedOffset identifies an open transaction by its first offset.
type blockedOffset struct {
	key partition.Key
	lso int64
}

// A load logs what has kept it from its end for slowEndWarning, and then at each slowEndRepeat.
const slowEndWarning, slowEndRepeat = 10 * time.Second, time.Minute

// blocker describes the transaction at an LSO in parentheses, or returns "".
func (w *endWatch) blocker(p *partition.State, lso int64) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.blockers[blockedOffset{p.Key(), lso}]
}

// describe says where a partition is, and what keeps it from its end.
func (w *endWatch) describe(e partitionEnd) string {
	progress := e.progress()
	pos := progress.Position
	s := fmt.Sprintf("topic %s partition %d is at offset %d of %d", e.p.Key().Topic, e.p.Key().Partition, pos.Next, progress.End)
	if progress.End > e.offset {
		s += fmt.Sprintf(", because compaction may have overtaken the read, whose end was %d", e.offset)
		if w.c.markers.hidden.Load() { // their gaps look like compaction
			s += " (if the topic is not compacted, grant DESCRIBE_CONFIGS)"
		}
	}
	if e.isBlockedAt(pos) {
		s += fmt.Sprintf(", and an open transaction begins at offset %d%s", pos.LastStableOffset, w.blocker(e.p, pos.LastStableOffset))
	}
	return s
}

// warnOfDelays logs the reasons for a delay until stop is called. It has a timer of its own, because the watch's goroutine
// may be waiting for a silent broker.
func (w *endWatch) warnOfDelays() (stop func()) {
	var warnedAt time.Time
	undelayedAt := time.Now()
	return notify.Repeat(time.Second, time.Second, func() {
		switch reason := w.reasonForDelay(); {
		case reason == "":
			undelayedAt = time.Now()
		case time.Since(undelayedAt) >= slowEndWarning && time.Since(warnedAt) >= slowEndRepeat:
			warnedAt = time.Now()
			reasons := append([]string{reason}, w.c.Health().Reasons...) // only those say why a Fetch fails
			w.c.report.warnAlways("end", "a read to the end is delayed", "reason", strings.Join(reasons, "; "))
		}
	})
}

const endsUnknown = "the end offsets are not known yet"

// reasonForDelay returns "" during an ordinary backlog.
func (w *endWatch) reasonForDelay() string {
	if err := w.retriedError(); err != nil { // such as a wrong TLS setting, which looks like an outage
		return err.Error()
	}
	ends, _ := w.result()
	if ends == nil {
		return endsUnknown
	}
	for _, e := range ends {
		progress := e.progress()
		if isOvertaken := progress.Position.Next >= e.offset; !e.reachedBy(&progress) && (isOvertaken || !progress.Readable) {
			return w.describe(e)
		}
	}
	return ""
}

// describeBlockers looks each blocking transaction up once, while there is still time to.
func (w *endWatch) describeBlockers(ctx context.Context, left []partitionEnd) {
	var scope []txns.TopicPartition
	lsos := make(map[partition.Key]int64)
	for _, e := range left[:min(len(left), maxPartitionsInError)] {
		if pos := e.progress().Position; e.isBlockedAt(pos) && w.blocker(e.p, pos.LastStableOffset) == "" {
			scope = append(scope, txns.TopicPartition(e.p.Key()))
			lsos[e.p.Key()] = pos.LastStableOffset
		}
	}
	if len(scope) == 0 {
		return
	}
	inspector := txns.Inspector{Client: w.c.cl}
	found, _ := inspector.Blocked(ctx, scope) // the error names the offset in any case
	w.update(func() {
		for _, f := range found {
			k := partition.Key{Topic: f.Topic, Partition: f.Partition}
			w.blockers[blockedOffset{k, lsos[k]}] = fmt.Sprintf(" (%s)", f.Line())
		}
	})
}
