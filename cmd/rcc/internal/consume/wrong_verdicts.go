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
// aborted, or skipped although they were committed. It also warns of those without a marker, whose
// verdict may be right, and so must not change the exit code.
//
// The consumer finds one when it fetches the marker. By then rcc may have printed the records, or it may never
// get to them. So each anomaly waits until the read has passed its marker or has ended, and only the offsets
// that the read has covered count. The zero value is ready to use.
type wrongVerdicts struct {
	mode markerMode

	mu              sync.Mutex
	reads           map[txns.TopicPartition]*partitionRead
	wrong, unmarked warnings
}

// warnings has a line for each of the first maxWrongVerdicts transactions of one kind.
type warnings struct {
	lines []string
	taken int
}

func (w *warnings) add(line string) {
	switch {
	case len(w.lines) < maxWrongVerdicts-1:
		w.lines = append(w.lines, line)
	case len(w.lines) < maxWrongVerdicts:
		w.lines = append(w.lines, "more such transactions are omitted")
	}
}

// take returns the lines that are new, each after a label. The advice follows the very first.
func (w *warnings) take(label, advice string) (lines []string) {
	for ; w.taken < len(w.lines); w.taken++ {
		lines = append(lines, label+": "+w.lines[w.taken])
		if w.taken == 0 {
			lines = append(lines, advice)
		}
	}
	return lines
}

// partitionRead is the read of a partition since its latest assignment or seek.
type partitionRead struct {
	from            int64
	printed, passed int64 // exclusive
	skipped         int64 // a start by time has printed nothing below it
	// The anomalies that wait for the read. The unmarked ones must not displace one that decides the exit code.
	wrong, unmarked []rcconsumer.Anomaly
}

// withAnomaly adds to a list of the first maxWrongVerdicts anomalies, by offset.
func withAnomaly(list []rcconsumer.Anomaly, a rcconsumer.Anomaly) []rcconsumer.Anomaly {
	list = append(list, a)
	slices.SortFunc(list, func(a, b rcconsumer.Anomaly) int { return cmp.Compare(a.Offset, b.Offset) })
	return list[:min(len(list), maxWrongVerdicts)]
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
	switch read := w.reads[txns.TopicPartition{Topic: a.Topic, Partition: a.Partition}]; {
	case read == nil:
	case a.MarkerOffset > 0:
		read.wrong = withAnomaly(read.wrong, a)
	case a.Kind == rcconsumer.AnomalyKindUnmarked:
		read.unmarked = withAnomaly(read.unmarked, a)
	}
}

// OnMissingMarker implements [rcconsumer.HookMissingMarker].
func (w *wrongVerdicts) OnMissingMarker(a rcconsumer.Anomaly) {
	a.Detail = "a transaction's marker is missing, so the broker's list of aborted transactions has decided it: " + a.Detail
	w.OnAnomaly(a)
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

// skip records that the offsets before end were read only to find the start.
func (w *wrongVerdicts) skip(topic string, partition int32, end int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if read := w.reads[txns.TopicPartition{Topic: topic, Partition: partition}]; read != nil {
		read.skipped = end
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
	waiting := read.wrong[:0]
	for _, a := range read.wrong {
		if !ended && read.passed < a.MarkerOffset {
			waiting = append(waiting, a)
		} else if line, covered := read.describe(a); covered {
			w.wrong.add(line)
		}
	}
	read.wrong = waiting

	for len(read.unmarked) > 0 && max(read.unmarked[0].Offset, read.from) < read.passed {
		a := read.unmarked[0]
		w.unmarked.add(fmt.Sprintf("%s/%d at offset %d, producer %d: %s", a.Topic, a.Partition, a.Offset, a.ProducerID, a.Detail))
		read.unmarked = read.unmarked[1:]
	}
}

func (read *partitionRead) describe(a rcconsumer.Anomaly) (line string, covered bool) {
	harm, marker, from, end := "skipped committed", "commit", read.from, read.passed
	if a.Kind == rcconsumer.AnomalyKindLeaked {
		harm = "printed aborted"
		marker = "abort"
		from = max(from, read.skipped)
		end = read.printed
	}
	first, last := max(a.Offset, from), min(a.MarkerOffset, end)-1
	return fmt.Sprintf("%s/%d: %s records of producer %d within offsets %d to %d; their %s marker is at offset %d",
		a.Topic, a.Partition, harm, a.ProducerID, first, last, marker, a.MarkerOffset), first <= last
}

// warn prints the lines that are new. It holds no lock meanwhile, because the hook must not wait for stderr.
func (w *wrongVerdicts) warn(a *cli.App) {
	w.mu.Lock()
	lines := slices.Concat(
		w.wrong.take("wrong output", w.wrongOutputAdvice()),
		w.unmarked.take("output may be wrong", "rcc check audit TOPIC --replicas looks for the cause; see docs/kafka-faults.md"))
	w.mu.Unlock()
	for _, line := range lines {
		a.Warnf("%s", line)
	}
}

func (w *wrongVerdicts) wrongOutputAdvice() string {
	const cause = "the broker's list of aborted transactions or its last stable offset was wrong"
	if w.mode == trustAbortedList {
		return cause + "; read these offsets again without --trust-aborted-list"
	}
	return cause + ", and rcc had stopped waiting for the marker (docs/markers.md#limits); read these offsets again with --require-markers"
}

// finish prints the remaining lines, and returns the error for the exit code. The consumer must be closed,
// because a poll can pass a marker before the hook has been called.
func (w *wrongVerdicts) finish(a *cli.App) error {
	w.mu.Lock()
	for _, read := range w.reads {
		w.settleLocked(read, true)
	}
	proven := len(w.wrong.lines) > 0
	w.mu.Unlock()
	w.warn(a)
	if !proven {
		return nil
	}
	return &cli.ExitCodeError{Code: cli.ExitFindings}
}

// recordCovered advances r.verdicts. Rebalances must still be blocked.
func (r *reader) recordCovered(partitions []*partitionState) {
	for _, p := range partitions {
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
