package rckafkago_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// diffTrace is what happened in one run.
type diffTrace struct {
	results    []*diffResult // for opening the reader, each step, and closing it
	outages    []diffPeriod
	closes     []diffClose
	joins      []time.Time // of the other member
	violations diffViolations
	covered    []string // kinds that depend on the state of the run
}

// diffResult is what happened in one step.
type diffResult struct {
	began    time.Time
	took     time.Duration
	ended    bool
	waited   bool // the application was still calling the reader when the step's outage ended
	failures []diffFailure
	logged   []diffLine
	acks     []diffAck

	committed map[diffPartition]int64 // afterwards
}

// lastAcks returns the highest acknowledgement of each partition.
func (r *diffResult) lastAcks() map[diffPartition]diffAck {
	last := map[diffPartition]diffAck{}
	for _, ack := range r.acks {
		if ack.offset > last[ack.partition].offset {
			last[ack.partition] = ack
		}
	}
	return last
}

type diffPeriod struct{ begin, end time.Time }

// diffLine is a line that ErrorLogger received.
type diffLine struct {
	at   time.Time
	text string
}

// diffFailure is an error that the reader returned.
type diffFailure struct {
	at  time.Time
	err error
}

// diffAck is a commit for which the reader returned nil.
type diffAck struct {
	at        time.Time
	partition diffPartition
	offset    int64 // after the message
	shared    bool  // the other member may have had partitions
}

type diffClose struct {
	at   time.Time
	step int
}

// step returns the number of the current step.
func (t *diffTrace) step() int { return len(t.results) - 1 }

// nearOutage reports whether a time is between lead before an outage and the recovery from it.
func (t *diffTrace) nearOutage(at time.Time, lead time.Duration) bool {
	return slices.ContainsFunc(t.outages, func(o diffPeriod) bool {
		return !at.Before(o.begin.Add(-lead)) && at.Before(o.end.Add(diffRecovery))
	})
}

// closeAfter returns the Close of the reader with which a step began.
func (t *diffTrace) closeAfter(step int) diffClose {
	return t.closes[slices.IndexFunc(t.closes, func(c diffClose) bool { return c.step >= step })]
}

// committedAtClose returns the offset of a partition after that Close.
func (t *diffTrace) committedAtClose(step int, p diffPartition) int64 {
	return t.results[t.closeAfter(step).step].committed[p]
}

func (t *diffTrace) String() string {
	var b strings.Builder
	for step, r := range t.results {
		fmt.Fprintf(&b, "  %2d. ended=%t after %v", step, r.ended, r.took)
		acked := map[diffPartition]int64{}
		for p, ack := range r.lastAcks() {
			acked[p] = ack.offset
		}
		if len(acked) > 0 {
			fmt.Fprintf(&b, "; acknowledged %v", acked)
		}
		if step > 0 && !maps.Equal(r.committed, t.results[step-1].committed) || step == 0 && len(r.committed) > 0 {
			fmt.Fprintf(&b, "; committed %v", r.committed)
		}
		if len(r.failures) > 0 {
			fmt.Fprintf(&b, "; %d errors, first after %v: %v", len(r.failures), r.failures[0].at.Sub(r.began), r.failures[0].err)
		}
		if len(r.logged) > 0 {
			fmt.Fprintf(&b, "; %d log lines, last: %.200s", len(r.logged), r.logged[len(r.logged)-1].text)
		}
		b.WriteByte('\n')
	}
	return b.String()
}
