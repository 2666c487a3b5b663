package storage

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// keepMarkers and dropMarkers say how long markers outlive what they ended.
const (
	keepMarkers = "delete.retention.ms=86400000"
	dropMarkers = "delete.retention.ms=1"
)

// compactionSafe is S-03.
func compactionSafe(t *harness.T) {
	c := newCompacted(t, keepMarkers)
	first, second, late, aborting := c.NewProducer(), c.NewProducer(), c.NewProducer(), c.NewProducers(5)
	change(first, 1, 50)
	first.Commit()
	c.abortTogether(aborting)
	change(second, 1, 25)
	second.Commit()
	change(late, 20, 34)
	c.roll()
	late.Abort()
	c.abortTogether(aborting)
	change(first, 40, 44)
	first.Commit()
	change(second, 45, 50)
	second.Abort()
	c.roll()
	l := c.asWritten()
	if cleaned, right := c.wantCleaned(harness.Must, l); !cleaned || !right {
		return
	}
	left := 0
	raw := t.ReadLog(c.Partition)
	for i := range raw.Batches {
		if at, ok := l.Find(raw.Batches[i].Base); ok && l.Outcome(at) == model.Aborted {
			left += int(raw.Batches[i].Count)
		}
	}
	t.Notef("%d aborted records are still in the log after compaction", left)
}

// abortTogether lets each author change ten keys, and aborts all of them one
// right after the other: their markers come back to back.
func (c *compacted) abortTogether(authors []*harness.RecordingProducer) {
	for i, a := range authors {
		change(a, 10*i+1, 10*i+10)
	}
	for _, a := range authors {
		a.FinishNoWait(false)
	}
	for _, a := range authors {
		a.WaitMarkers()
	}
}

// expiryRounds is how often S-04 gives the cleaner new work at most. Apache Kafka
// takes the records in the first round, notices in the second that the marker
// ends nothing any more, and takes it in the third.
const expiryRounds = 6

// markersExpire is S-04.
func markersExpire(t *harness.T) {
	c := newCompacted(t, dropMarkers)
	w, aborting := c.NewProducer(), c.NewProducers(5)
	gone := 0
	for range expiryRounds {
		change(w, 1, 50)
		w.Commit()
		c.abortTogether(aborting)
		for i, a := range aborting { // a producer's last batch keeps its place
			change(a, i+1, i+1)
			a.Commit()
		}
		c.roll()
		l := c.asWritten()
		if cleaned, right := c.wantCleaned(harness.Must, l); !cleaned || !right {
			return
		}
		if gone = c.wantMarkersLast(l); gone > 0 {
			break
		}
	}
	t.Precondition(gone > 0, "no abort marker of %s is gone after %d rounds", c.Partition, expiryRounds)
	t.Notef("%d abort markers are gone", gone)
}

// wantMarkersLast asserts that what is left of each aborted transaction still
// has its marker, and returns how many abort markers are gone.
func (c *compacted) wantMarkersLast(l *model.Log) (gone int) {
	look := func(records bool) func() []harness.Mismatch {
		return func() (faults []harness.Mismatch) {
			faults, gone = unmarked(l, c.T.ReadLog(c.Partition), records)
			return faults
		}
	}
	if c.wantNone(harness.Must, "an abort marker behind every aborted record", look(true)) {
		for _, f := range look(false)() {
			c.T.ReportAs(harness.Should, c.Partition, f.Offset, "an abort marker behind every batch of an aborted transaction", f.Description)
		}
	}
	return gone
}

// unmarked are the batches of aborted transactions, with or without records,
// that are still in a log while their marker is not, and how many abort markers
// are gone in all.
func unmarked(written, left *model.Log, records bool) (faults []harness.Mismatch, gone int) {
	for _, r := range written.Transactions {
		m, ok := left.Find(r.Marker)
		if r.Outcome != model.Aborted || ok && left.Batches[m].Kind == model.AbortMarker {
			continue
		}
		gone++
		for i := left.Search(r.First); i < len(left.Batches) && left.Batches[i].Base <= r.Last; i++ {
			if b := &left.Batches[i]; b.ProducerID == r.ProducerID && (b.Count > 0) == records {
				what := fmt.Sprintf("batch %d..%d of pid %d with %d records, and no marker at %d", b.Base, b.Last, b.ProducerID, b.Count, r.Marker)
				faults = append(faults, harness.Mismatch{Offset: b.Base, Description: what, Kind: harness.ExtraRecord, Truncated: false})
			}
		}
	}
	return faults, gone
}

// compactWithOpen is S-10.
func compactWithOpen(t *harness.T) {
	c := newCompacted(t, keepMarkers)
	w, keeps, drops := c.NewProducer(), c.NewProducer(), c.NewProducer()
	for range 2 {
		change(w, 1, 20)
		w.Commit()
	}
	c.roll()
	change(keeps, 1, 10)
	change(drops, 11, 20)
	for range 2 {
		change(w, 21, 40)
		w.Commit()
	}
	c.roll()
	l := c.asWritten()
	if cleaned, _ := c.wantCleaned(harness.Should, l); !cleaned {
		return
	}
	c.wantUntouched(l, l.LSO())
	keeps.Commit()
	drops.Abort()
	c.roll()
	c.wantCleaned(harness.Must, c.asWritten())
}

// wantUntouched asserts that all records from an offset on are still there.
func (c *compacted) wantUntouched(l *model.Log, from int64) {
	want, err := l.DataOffsets(from, l.End)
	if err != nil {
		c.T.Inconclusivef("reading the log of %s: %v", c.Partition, err)
	}
	got, err := c.T.ReadLog(c.Partition).DataOffsets(from, l.End)
	if err != nil {
		c.T.Inconclusivef("reading %s: %v", c.Partition, err)
	}
	c.T.WantOffsets(c.Partition, fmt.Sprintf("at read_uncommitted from %d on, where a transaction is open", from), got, want)
}

// compacted is the book of a partition that the cluster compacts while it is
// being written and read.
type compacted struct {
	*harness.ExpectedLog
	size   int                        // of a segment
	filler *harness.RecordingProducer // whose records make segments full
}

// untilCleaned bounds how long the script waits for a cleaner, which sleeps 15 s
// between its rounds in Apache Kafka.
const untilCleaned = 2 * time.Minute

// newCompacted makes a partition that is compacted soon. A cluster that does not
// compact is skipped.
func newCompacted(t *harness.T, configs ...string) *compacted {
	p, size := smallSegments(t, append(configs, "cleanup.policy=compact", "min.cleanable.dirty.ratio=0.01")...)
	if policy := t.TopicConfig(p.Topic, "cleanup.policy"); !strings.Contains(policy, "compact") {
		t.SkipConfigMismatch("cleanup.policy", policy, "compact")
	}
	t.MarkCompacted()
	c := &compacted{ExpectedLog: &harness.ExpectedLog{T: t, Partition: p}, size: size}
	c.filler = c.NewProducer()
	for i := range harness.LargeBatchRecords {
		c.filler.Keys = append(c.filler.Keys, fmt.Appendf(nil, "fill-%d", i))
	}
	return c
}

// keyPrefix begins the keys of which compaction must leave the right values.
const keyPrefix = "k"

// change writes a new value for each of the keys first to last, in batches of
// ten. It reads each of them back, before a cleaner can take it.
func change(a *harness.RecordingProducer, first, last int) {
	for ; first <= last; first += 10 {
		a.Keys = nil
		for k := first; k <= min(last, first+9); k++ {
			a.Keys = append(a.Keys, fmt.Appendf(nil, "%s%02d", keyPrefix, k))
		}
		a.Write(len(a.Keys))
		a.Log.T.ScanBatches(a.Log.Partition)
	}
}

// roll begins a new segment, and leaves what was written before to the cleaner.
func (c *compacted) roll() {
	fill(c.filler, c.size, func() { c.T.ScanBatches(c.Partition) })
	c.filler.Commit()
}

// asWritten is the log as it was before any of it was cleaned. All of it was
// read when it was new.
func (c *compacted) asWritten() *model.Log {
	batches := c.T.ScanBatches(c.Partition)
	l := model.NewLog(c.Partition, 0, c.T.HighWatermark(c.Partition), batches)
	what := c.Diff(l)
	c.T.Precondition(what == "", "the log of %s had %s", c.Partition, what)
	if what != "" {
		c.T.Inconclusivef("the log of %s was not as it was written: %s", c.Partition, what)
	}
	if !c.T.WaitLSOCondition(harness.SettleTimeout, c.Partition, func() bool { return c.T.LSO(c.Partition) >= l.LSO() }) {
		c.T.Inconclusivef("the last stable offset of %s does not get to %d", c.Partition, l.LSO())
	}
	return l
}

// latestValues are the records of a log that readers at read_committed get, and
// which of them are the last of their key.
type latestValues struct {
	harness.ExpectedRecords
	at     map[int64]harness.Record
	latest map[string]int64 // by key
}

func (c *compacted) latestValues(l *model.Log) latestValues {
	v := latestValues{ExpectedRecords: harness.ExpectedRecords{Log: l, End: l.LSO()}, at: map[int64]harness.Record{}, latest: map[string]int64{}}
	offsets, err := l.VisibleOffsets(0, v.End)
	if err == nil {
		v.Records, err = harness.RecordsAt(l.Batches, offsets)
	}
	if err != nil {
		c.T.Inconclusivef("reading the log of %s: %v", c.Partition, err)
	}
	for _, d := range v.Records {
		v.at[d.Offset], v.latest[string(d.Key)] = d, d.Offset
	}
	return v
}

// faults are the differences between what a reader got and what it may get of a
// log that is compacted: only committed records, as they were written, and the
// last one of each key among them.
func (v latestValues) faults(got map[int64]harness.Record) (faults []harness.Mismatch) {
	for offset, d := range got {
		was, visible := v.at[offset]
		switch {
		case !visible:
			faults = append(faults, harness.Mismatch{Offset: offset, Description: fmt.Sprintf("offset %d of key %s, %s, is handed out", offset, d.Key, v.DescribeOffset(offset)), Kind: harness.ExtraRecord, Truncated: false})
		case !harness.EqualNullable(d.Key, was.Key) || !harness.EqualNullable(d.Value, was.Value):
			faults = append(faults, harness.Mismatch{Offset: offset, Description: fmt.Sprintf("offset %d has another key or value", offset), Kind: harness.OtherMismatch, Truncated: false})
		}
	}
	for key, offset := range v.latest {
		if _, ok := got[offset]; !ok {
			faults = append(faults, harness.Mismatch{Offset: offset, Description: fmt.Sprintf("offset %d, the last committed value of key %s, is missing", offset, key), Kind: harness.MissingRecord, Truncated: false})
		}
	}
	return faults
}

// superseded counts the records of keys that were followed by newer ones: those
// that a reader did not get any more, and those that it still got.
func (v latestValues) superseded(got map[int64]harness.Record) (gone, left int) {
	for _, d := range v.Records {
		if v.latest[string(d.Key)] == d.Offset || !strings.HasPrefix(string(d.Key), keyPrefix) {
			continue
		}
		if _, ok := got[d.Offset]; ok {
			left++
		} else {
			gone++
		}
	}
	return gone, left
}

// lacks reports whether a reader did not get everything that it may get.
func (v latestValues) lacks(got map[int64]harness.Record) bool {
	return slices.ContainsFunc(v.Records, func(d harness.Record) bool { _, ok := got[d.Offset]; return !ok })
}

// handedOut is what a reader gets at read_committed that believes the answers.
func (c *compacted) handedOut() map[int64]harness.Record {
	out := map[int64]harness.Record{}
	start := c.T.ListOffset(c.Partition, model.ReadUncommitted, harness.EarliestTimestamp) // compaction may move it
	c.T.ForEachStableFetch(c.Partition, start, harness.FetchSpec{Isolation: model.ReadCommitted}, func(a harness.FetchResult) {
		records, err := harness.VisibleRecords(a.FetchObservation)
		if err != nil {
			c.T.Inconclusivef("reading %s at %d: %v", c.Partition, a.FetchOffset, err)
		}
		for _, d := range records {
			out[d.Offset] = d
		}
	})
	return out
}

// wantCleaned asserts, again and again until the cleaner has taken all that is
// superseded, that a reader gets what it has to. cleaned says that the cleaner
// was there, which is the witness, and right that nothing was wrong.
func (c *compacted) wantCleaned(class harness.Class, l *model.Log) (cleaned, right bool) {
	v, got, begun := c.latestValues(l), map[int64]harness.Record{}, time.Now()
	for wait := 10 * harness.PollInterval; ; wait = min(2*wait, 5*time.Second) {
		right = c.wantNone(class, "at read_committed only committed records, and the last one of each key", func() []harness.Mismatch {
			got = c.handedOut()
			return v.faults(got)
		})
		gone, left := v.superseded(got)
		cleaned = gone > 0 || !right && v.lacks(got)
		if !right || left == 0 {
			break
		}
		if time.Since(begun) > c.T.Scale(untilCleaned) {
			c.T.Notef("%d superseded records were taken and %d left within %v", gone, left, c.T.Scale(untilCleaned))
			break
		}
		c.T.Sleep(wait, "the cleaner")
	}
	c.T.Precondition(cleaned, "nothing of %s was compacted within %v", c.Partition, time.Since(begun).Round(time.Second))
	return cleaned, right
}

// wantNone asserts that a look shows no fault. One that is there in a second
// look too weighs as a class says. One that is gone then weighs less: a reader
// may have begun in a segment that the cleaner was replacing.
func (c *compacted) wantNone(class harness.Class, expected string, look func() []harness.Mismatch) bool {
	faults := look()
	if len(faults) == 0 {
		return true
	}
	first := map[int64]bool{}
	for _, f := range faults {
		first[f.Offset] = true
	}
	again := slices.DeleteFunc(look(), func(f harness.Mismatch) bool { return !first[f.Offset] })
	slices.SortFunc(again, func(a, b harness.Mismatch) int { return cmp.Compare(a.Offset, b.Offset) })
	for _, f := range again {
		c.T.ReportAs(class, c.Partition, f.Offset, expected, f.Description)
	}
	if len(again) == 0 {
		c.T.ReportAs(harness.Should, c.Partition, faults[0].Offset, expected+", also while it is being compacted", faults[0].Description+", once")
	}
	return len(again) == 0
}
