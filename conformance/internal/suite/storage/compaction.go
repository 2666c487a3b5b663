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

// Topic configs that set how long a marker is retained after its transaction's
// records are removed.
const (
	keepMarkers = "delete.retention.ms=86400000"
	dropMarkers = "delete.retention.ms=1"
)

// compactionSafe runs S-03.
func compactionSafe(t *harness.T) {
	c := newCompacted(t, keepMarkers)
	first := c.NewProducer()
	second := c.NewProducer()
	late := c.NewProducer()
	aborting := c.NewProducers(5)
	updateKeys(first, 1, 50)
	first.Commit()
	c.abortTogether(aborting)
	updateKeys(second, 1, 25)
	second.Commit()
	updateKeys(late, 20, 34)
	c.roll()
	late.Abort()
	c.abortTogether(aborting)
	updateKeys(first, 40, 44)
	first.Commit()
	updateKeys(second, 45, 50)
	second.Abort()
	c.roll()
	l := c.asWritten()
	if cleaned, correct := c.wantCleaned(harness.Must, l); !cleaned || !correct {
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

// abortTogether has each producer update ten keys, then aborts all the
// transactions so that their markers are adjacent.
func (c *compacted) abortTogether(producers []*harness.RecordingProducer) {
	for i, a := range producers {
		updateKeys(a, 10*i+1, 10*i+10)
	}
	for _, a := range producers {
		a.FinishNoWait(false)
	}
	for _, a := range producers {
		a.WaitMarkers()
	}
}

// expiryRounds is the maximum number of cleaning rounds that S-04 triggers.
// Apache Kafka removes the records in the first round, finds the marker obsolete
// in the second and removes it in the third.
const expiryRounds = 6

// markersExpire runs S-04.
func markersExpire(t *harness.T) {
	c := newCompacted(t, dropMarkers)
	w := c.NewProducer()
	aborting := c.NewProducers(5)
	removed := 0
	for range expiryRounds {
		updateKeys(w, 1, 50)
		w.Commit()
		c.abortTogether(aborting)
		for i, a := range aborting { // the cleaner retains each producer's last batch
			updateKeys(a, i+1, i+1)
			a.Commit()
		}
		c.roll()
		l := c.asWritten()
		if cleaned, correct := c.wantCleaned(harness.Must, l); !cleaned || !correct {
			return
		}
		removed = c.wantMarkersLast(l)
		if removed > 0 {
			break
		}
	}
	t.Precondition(removed > 0, "no abort marker was removed from %s in %d rounds", c.Partition, expiryRounds)
	t.Notef("%d abort markers were removed", removed)
}

// wantMarkersLast asserts that every remaining aborted batch still has its
// marker. It returns the number of abort markers removed.
func (c *compacted) wantMarkersLast(l *model.Log) (removed int) {
	check := func(records bool) func() []harness.Mismatch {
		return func() (mismatches []harness.Mismatch) {
			mismatches, removed = orphanedBatches(l, c.T.ReadLog(c.Partition), records)
			return mismatches
		}
	}
	if c.wantNoMismatch(harness.Must, "an abort marker after every aborted record", check(true)) {
		for _, f := range check(false)() {
			c.T.ReportAs(harness.Should, c.Partition, f.Offset, "an abort marker after every batch of an aborted transaction", f.Description)
		}
	}
	return removed
}

// orphanedBatches returns the aborted batches that remain after their marker was
// removed, and the total number of abort markers removed. It reports non-empty
// batches if records is true, and empty batches otherwise.
func orphanedBatches(written, left *model.Log, records bool) (mismatches []harness.Mismatch, removed int) {
	for _, r := range written.Transactions {
		m, ok := left.Find(r.Marker)
		if r.Outcome != model.Aborted || ok && left.Batches[m].Kind == model.AbortMarker {
			continue
		}
		removed++
		for i := left.Search(r.First); i < len(left.Batches) && left.Batches[i].Base <= r.Last; i++ {
			if b := &left.Batches[i]; b.ProducerID == r.ProducerID && (b.Count > 0) == records {
				description := fmt.Sprintf("batch %d..%d of pid %d with %d records, and no marker at %d", b.Base, b.Last, b.ProducerID, b.Count, r.Marker)
				mismatches = append(mismatches, harness.Mismatch{Offset: b.Base, Description: description, Kind: harness.ExtraRecord, Truncated: false})
			}
		}
	}
	return mismatches, removed
}

// compactWithOpen runs S-10.
func compactWithOpen(t *harness.T) {
	c := newCompacted(t, keepMarkers)
	w, keeps, drops := c.NewProducer(), c.NewProducer(), c.NewProducer()
	for range 2 {
		updateKeys(w, 1, 20)
		w.Commit()
	}
	c.roll()
	updateKeys(keeps, 1, 10)
	updateKeys(drops, 11, 20)
	for range 2 {
		updateKeys(w, 21, 40)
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

// wantUntouched asserts that no record at or after the given offset was removed.
func (c *compacted) wantUntouched(l *model.Log, from int64) {
	want, err := l.DataOffsets(from, l.End)
	if err != nil {
		c.T.Inconclusivef("reading the log of %s: %v", c.Partition, err)
	}
	got, err := c.T.ReadLog(c.Partition).DataOffsets(from, l.End)
	if err != nil {
		c.T.Inconclusivef("reading %s: %v", c.Partition, err)
	}
	c.T.WantOffsets(c.Partition, fmt.Sprintf("read_uncommitted from offset %d, where an open transaction starts", from), got, want)
}

// compacted is the expected log of a partition that is compacted during the
// scenario.
type compacted struct {
	*harness.ExpectedLog
	size   int                        // segment size in bytes
	filler *harness.RecordingProducer // writes padding to roll segments
}

func newCompacted(t *harness.T, configs ...string) *compacted {
	p, size := t.NewCompactedPartition(configs...)
	c := &compacted{ExpectedLog: &harness.ExpectedLog{T: t, Partition: p}, size: size}
	c.filler = c.NewProducer()
	for i := range harness.LargeBatchRecords {
		c.filler.Keys = append(c.filler.Keys, fmt.Appendf(nil, "fill-%d", i))
	}
	return c
}

// keyPrefix distinguishes the keys under test from filler keys.
const keyPrefix = "k"

// updateKeys writes a new value for the keys first through last, in batches of ten.
// It reads each batch back before the cleaner can remove it.
func updateKeys(a *harness.RecordingProducer, first, last int) {
	for ; first <= last; first += 10 {
		a.Keys = nil
		for k := first; k <= min(last, first+9); k++ {
			a.Keys = append(a.Keys, fmt.Appendf(nil, "%s%02d", keyPrefix, k))
		}
		a.Write(len(a.Keys))
		a.Log.T.ScanBatches(a.Log.Partition)
	}
}

// roll forces a new segment, which makes earlier records eligible for compaction.
func (c *compacted) roll() {
	c.filler.Fill(c.size, func() { c.T.ScanBatches(c.Partition) })
	c.filler.Commit()
}

// asWritten returns the log as it was before compaction, built from the batches
// read back after each write.
func (c *compacted) asWritten() *model.Log {
	batches := c.T.ScanBatches(c.Partition)
	l := model.NewLog(c.Partition, 0, c.T.HighWatermark(c.Partition), batches)
	description := c.Diff(l)
	c.T.Precondition(description == "", "the log of %s had %s", c.Partition, description)
	if description != "" {
		c.T.Inconclusivef("the log of %s does not match the produced records: %s", c.Partition, description)
	}
	if !c.T.WaitLSOCondition(harness.SettleTimeout, c.Partition, func() bool { return c.T.LSOReaches(c.Partition, l.LSO()) }) {
		c.T.Inconclusivef("the LSO of %s did not reach %d", c.Partition, l.LSO())
	}
	return l
}

// latestValues indexes the records visible at read_committed by offset and by
// key.
type latestValues struct {
	harness.ExpectedRecords
	at     map[int64]harness.Delivered
	latest map[string]int64 // offset of each key's last committed record
}

func (c *compacted) latestValues(l *model.Log) latestValues {
	v := latestValues{ExpectedRecords: harness.ExpectedRecords{Log: l, End: l.LSO()}, at: map[int64]harness.Delivered{}, latest: map[string]int64{}}
	offsets, err := l.VisibleOffsets(0, v.End)
	if err == nil {
		v.Records, err = harness.RecordsAt(l.Batches, offsets)
	}
	if err != nil {
		c.T.Inconclusivef("reading the log of %s: %v", c.Partition, err)
	}
	for _, d := range v.Records {
		v.at[d.Offset] = d
		v.latest[string(d.Key)] = d.Offset
	}
	return v
}

// mismatches returns the mismatches in the records consumed from a compacted log.
// The records must be committed and unmodified, and must include the last record
// of each key.
func (v latestValues) mismatches(got map[int64]harness.Delivered) (mismatches []harness.Mismatch) {
	for offset, d := range got {
		was, visible := v.at[offset]
		switch {
		case !visible:
			mismatches = append(mismatches, harness.Mismatch{Offset: offset, Description: fmt.Sprintf("offset %d of key %s, %s, was returned", offset, d.Key, v.DescribeOffset(offset)), Kind: harness.ExtraRecord, Truncated: false})
		case !harness.EqualNullable(d.Key, was.Key) || !harness.EqualNullable(d.Value, was.Value):
			mismatches = append(mismatches, harness.Mismatch{Offset: offset, Description: fmt.Sprintf("offset %d has a different key or value", offset), Kind: harness.OtherMismatch, Truncated: false})
		}
	}
	for key, offset := range v.latest {
		if _, ok := got[offset]; !ok {
			mismatches = append(mismatches, harness.Mismatch{Offset: offset, Description: fmt.Sprintf("offset %d, the last committed value of key %s, is missing", offset, key), Kind: harness.MissingRecord, Truncated: false})
		}
	}
	return mismatches
}

// superseded returns the number of superseded records that compaction removed
// and the number that remain in got. It ignores filler records.
func (v latestValues) superseded(got map[int64]harness.Delivered) (removed, left int) {
	for _, d := range v.Records {
		if v.latest[string(d.Key)] == d.Offset || !strings.HasPrefix(string(d.Key), keyPrefix) {
			continue
		}
		if _, ok := got[d.Offset]; ok {
			left++
		} else {
			removed++
		}
	}
	return removed, left
}

// lacks reports whether any committed record is missing from got.
func (v latestValues) lacks(got map[int64]harness.Delivered) bool {
	return slices.ContainsFunc(v.Records, func(d harness.Delivered) bool { _, ok := got[d.Offset]; return !ok })
}

// visibleRecords returns, by offset, the records that a read_committed consumer would
// deliver given the broker's Fetch responses.
func (c *compacted) visibleRecords() map[int64]harness.Delivered {
	out := map[int64]harness.Delivered{}
	start := c.T.ListOffset(c.Partition, model.ReadUncommitted, harness.EarliestTimestamp) // compaction may advance the log start offset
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

// wantCleaned checks the visible records repeatedly until the cleaner has
// removed all superseded records or the wait times out. It reports whether the
// cleaner ran, which is the scenario's precondition, and whether the records
// were correct.
func (c *compacted) wantCleaned(class harness.Class, l *model.Log) (cleaned, correct bool) {
	v := c.latestValues(l)
	got := map[int64]harness.Delivered{}
	begun := time.Now()
	for wait := 10 * harness.PollInterval; ; wait = min(2*wait, 5*time.Second) {
		correct = c.wantNoMismatch(class, "only committed records at read_committed, including the last record of each key", func() []harness.Mismatch {
			got = c.visibleRecords()
			return v.mismatches(got)
		})
		removed, left := v.superseded(got)
		cleaned = removed > 0 || !correct && v.lacks(got)
		if !correct || left == 0 {
			break
		}
		if time.Since(begun) > c.T.Scale(harness.CleanerTimeout) {
			c.T.Notef("%d superseded records were removed and %d remained after %v", removed, left, c.T.Scale(harness.CleanerTimeout))
			break
		}
		c.T.Sleep(wait, "the log cleaner")
	}
	c.T.Precondition(cleaned, "%s was not compacted within %v", c.Partition, time.Since(begun).Round(time.Second))
	return cleaned, correct
}

// wantNoMismatch asserts that check finds no mismatch. A mismatch that a second check
// confirms is reported with the given class. A transient mismatch is reported as
// Should, because the read may have started in a segment that the cleaner was
// replacing.
func (c *compacted) wantNoMismatch(class harness.Class, expected string, check func() []harness.Mismatch) bool {
	mismatches := check()
	if len(mismatches) == 0 {
		return true
	}
	first := map[int64]bool{}
	for _, f := range mismatches {
		first[f.Offset] = true
	}
	again := slices.DeleteFunc(check(), func(f harness.Mismatch) bool { return !first[f.Offset] })
	slices.SortFunc(again, func(a, b harness.Mismatch) int { return cmp.Compare(a.Offset, b.Offset) })
	for _, f := range again {
		c.T.ReportAs(class, c.Partition, f.Offset, expected, f.Description)
	}
	if len(again) == 0 {
		c.T.ReportAs(harness.Should, c.Partition, mismatches[0].Offset, expected+", even during compaction", mismatches[0].Description+" (transient)")
	}
	return len(again) == 0
}
