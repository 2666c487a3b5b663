package consume

import (
	"cmp"
	"fmt"
	"slices"
	"sync"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/txns"
	"example.com/readcommitted/rcconsumer"
)

// maxWrongVerdicts is the number of transactions that are named, and one that shows that there are more.
const maxWrongVerdicts = maxSummaryLines + 1

// wrongVerdicts is a consumer hook that reports the transactions that rcc has printed although they were
// aborted, or skipped although they were committed.
//
// The consumer finds one when it fetches the marker. By then rcc may have printed the records, or it may never
// get to them. So each anomaly waits until the read has passed its marker or has ended, and only the offsets
// that the read has covered count. The zero value is ready to use.
type wrongVerdicts struct {
	mu    sync.Mutex
	reads map[txns.TopicPartition]*partitionRead
	lines []string // at most maxWrongVerdicts

	warned int // the lines that are printed; only the reader uses it
}

// partitionRead is the read of a partition since its latest assignment or seek.
type partitionRead struct {
	from            int64
	printed, passed int64                // exclusive
	pending         []rcconsumer.Anomaly // the first maxWrongVerdicts, by offset
}

// begin must precede the first Fetch of the ranges. It ends their earlier reads, whose prefetched data
// the consumer discards.
func (w *wrongVerdicts) begin(ranges ...offsetRange) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.reads == nil {
		w.reads = make(map[txns.TopicPartition]*partitionRead)
	}
	for _, rng := range ranges {
		tp := txns.TopicPartition{Topic: rng.topic, Partition: rng.partition}
		if earlier := w.reads[tp]; earlier != nil {
			w.settleLocked(earlier, true)
		}
		w.reads[tp] = &partitionRead{from: rng.from}
	}
}

// OnAnomaly implements [rcconsumer.HookAnomaly].
func (w *wrongVerdicts) OnAnomaly(a rcconsumer.Anomaly) {
	w.mu.Lock()
	defer w.mu.Unlock()
	read := w.reads[txns.TopicPartition{Topic: a.Topic, Partition: a.Partition}]
	if read == nil || a.MarkerOffset == 0 {
		return
	}
	read.pending = append(read.pending, a)
	slices.SortFunc(read.pending, func(a, b rcconsumer.Anomaly) int { return cmp.Compare(a.Offset, b.Offset) })
	read.pending = read.pending[:min(len(read.pending), maxWrongVerdicts)]
}

// advance records how far a partition has been printed and passed.
func (w *wrongVerdicts) advance(topic string, partition int32, printed, passed int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if read := w.reads[txns.TopicPartition{Topic: topic, Partition: partition}]; read != nil {
		read.printed = max(read.printed, printed)
		read.passed = max(read.passed, printed, passed)
		w.settleLocked(read, false)
	}
}

// revoke ends the read of a partition at its last commit.
func (w *wrongVerdicts) revoke(topic string, partition int32, committed int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if read := w.reads[txns.TopicPartition{Topic: topic, Partition: partition}]; read != nil {
		read.passed = max(read.passed, committed)
		w.settleLocked(read, true)
	}
}

func (w *wrongVerdicts) settleLocked(read *partitionRead, ended bool) {
	waiting := read.pending[:0]
	for _, a := range read.pending {
		if !ended && read.passed < a.MarkerOffset {
			waiting = append(waiting, a)
		} else if line, covered := read.describe(a); covered && len(w.lines) < maxWrongVerdicts {
			w.lines = append(w.lines, line)
		}
	}
	read.pending = waiting
}

func (read *partitionRead) describe(a rcconsumer.Anomaly) (line string, covered bool) {
	harm, marker, end := "skipped committed", "commit", read.passed
	if a.Kind == rcconsumer.AnomalyKindLeaked {
		harm = "printed aborted"
		marker = "abort"
		end = read.printed
	}
	first, last := max(a.Offset, read.from), min(a.MarkerOffset, end)-1
	return fmt.Sprintf("%s/%d: %s records of producer %d within offsets %d to %d; their %s marker is at offset %d",
		a.Topic, a.Partition, harm, a.ProducerID, first, last, marker, a.MarkerOffset), first <= last
}

// warn prints the lines that are new. It holds no lock meanwhile, because the hook must not wait for stderr.
func (w *wrongVerdicts) warn(a *cli.App) {
	w.mu.Lock()
	lines := w.lines[w.warned:]
	w.mu.Unlock()
	for _, line := range lines {
		w.warned++
		if w.warned == maxWrongVerdicts {
			line = "more such transactions are omitted"
		}
		a.Warnf("wrong output: %s", line)
		if w.warned == 1 {
			a.Warnf("the broker's list of aborted transactions or its last stable offset was wrong; read these offsets again with --require-markers")
		}
	}
}

// finish prints the remaining lines, and returns the error for the exit code. The consumer must be closed,
// because a poll can pass a marker before the hook has been called.
func (w *wrongVerdicts) finish(a *cli.App) error {
	w.mu.Lock()
	for _, read := range w.reads {
		w.settleLocked(read, true)
	}
	w.mu.Unlock()
	w.warn(a)
	if w.warned == 0 {
		return nil
	}
	return &cli.ExitCodeError{Code: cli.ExitFindings}
}

// recordCovered advances r.verdicts. Rebalances must still be blocked.
func (r *reader) recordCovered() {
	for _, p := range r.partitions {
		pos, _ := r.position(p) // an unknown one passes nothing
		r.recordPassed(p, pos)
	}
}

func (r *reader) recordPassed(p *partitionState, pos rcconsumer.Position) {
	if p.unassigned || p.awaitsEnd || p.failed {
		return
	}
	passed := p.next(pos)
	if r.remaining == 0 || r.outputFailed { // only a commit can pass the offsets after the last printed record
		passed = p.written
	}
	r.verdicts.advance(p.topic, p.partition, p.written, passed)
}
