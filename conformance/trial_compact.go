package conformance

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"example.com/readcommitted/conformance/internal/model"
)

// compacted is the book of a partition that the cluster compacts while it is
// being written and read.
type compacted struct {
	*ExpectedLog
	size   int                // of a segment
	filler *RecordingProducer // whose records make segments full
}

// untilCleaned bounds how long the script waits for a cleaner, which sleeps 15 s
// between its rounds in Apache Kafka.
const untilCleaned = 2 * time.Minute

// compacted makes a partition that is compacted soon. A cluster that does not
// compact is skipped.
func (t *T) compacted(configs ...string) *compacted {
	p, size := t.smallSegments(append(configs, "cleanup.policy=compact", "min.cleanable.dirty.ratio=0.01")...)
	if policy := t.TopicConfig(p.Topic, "cleanup.policy"); !strings.Contains(policy, "compact") {
		t.SkipConfigMismatch("cleanup.policy", policy, "compact")
	}
	t.MarkCompacted()
	c := &compacted{ExpectedLog: &ExpectedLog{T: t, Partition: p}, size: size}
	c.filler = c.NewProducer()
	for i := range LargeBatchRecords {
		c.filler.Keys = append(c.filler.Keys, fmt.Appendf(nil, "fill-%d", i))
	}
	return c
}

// keyPrefix begins the keys of which compaction must leave the right values.
const keyPrefix = "k"

// change writes a new value for each of the keys first to last, in batches of
// ten. It reads each of them back, before a cleaner can take it.
func (a *RecordingProducer) change(first, last int) {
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
	c.filler.fill(c.size, func() { c.T.ScanBatches(c.Partition) })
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
	if !c.T.WaitLSOCondition(SettleTimeout, c.Partition, func() bool { return c.T.LSO(c.Partition) >= l.LSO() }) {
		c.T.Inconclusivef("the last stable offset of %s does not get to %d", c.Partition, l.LSO())
	}
	return l
}

// latestValues are the records of a log that readers at read_committed get, and
// which of them are the last of their key.
type latestValues struct {
	ExpectedRecords
	at     map[int64]Delivered
	latest map[string]int64 // by key
}

func (c *compacted) latestValues(l *model.Log) latestValues {
	v := latestValues{ExpectedRecords: ExpectedRecords{Log: l, End: l.LSO()}, at: map[int64]Delivered{}, latest: map[string]int64{}}
	offsets, err := l.Visible(0, v.End)
	if err == nil {
		v.Records, err = RecordsAt(l.Batches, offsets)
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
func (v latestValues) faults(got map[int64]Delivered) (faults []Mismatch) {
	for offset, d := range got {
		was, visible := v.at[offset]
		switch {
		case !visible:
			faults = append(faults, Mismatch{offset, fmt.Sprintf("offset %d of key %s, %s, is handed out", offset, d.Key, v.DescribeOffset(offset)), ExtraRecord, false})
		case !EqualNullable(d.Key, was.Key) || !EqualNullable(d.Value, was.Value):
			faults = append(faults, Mismatch{offset, fmt.Sprintf("offset %d has another key or value", offset), OtherMismatch, false})
		}
	}
	for key, offset := range v.latest {
		if _, ok := got[offset]; !ok {
			faults = append(faults, Mismatch{offset, fmt.Sprintf("offset %d, the last committed value of key %s, is missing", offset, key), MissingRecord, false})
		}
	}
	return faults
}

// superseded counts the records of keys that were followed by newer ones: those
// that a reader did not get any more, and those that it still got.
func (v latestValues) superseded(got map[int64]Delivered) (gone, left int) {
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
func (v latestValues) lacks(got map[int64]Delivered) bool {
	return slices.ContainsFunc(v.Records, func(d Delivered) bool { _, ok := got[d.Offset]; return !ok })
}

// handedOut is what a reader gets at read_committed that believes the answers.
func (c *compacted) handedOut() map[int64]Delivered {
	out := map[int64]Delivered{}
	start := c.T.ListOffset(c.Partition, model.ReadUncommitted, EarliestTimestamp) // compaction may move it
	c.T.ForEachStableFetch(c.Partition, start, FetchSpec{Isolation: model.ReadCommitted}, func(a FetchResult) {
		records, err := VisibleRecords(a.View)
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
func (c *compacted) wantCleaned(class Class, l *model.Log) (cleaned, right bool) {
	v, got, begun := c.latestValues(l), map[int64]Delivered{}, time.Now()
	for wait := 10 * PollInterval; ; wait = min(2*wait, 5*time.Second) {
		right = c.wantNone(class, "at read_committed only committed records, and the last one of each key", func() []Mismatch {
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
func (c *compacted) wantNone(class Class, expected string, look func() []Mismatch) bool {
	faults := look()
	if len(faults) == 0 {
		return true
	}
	first := map[int64]bool{}
	for _, f := range faults {
		first[f.Offset] = true
	}
	again := slices.DeleteFunc(look(), func(f Mismatch) bool { return !first[f.Offset] })
	slices.SortFunc(again, func(a, b Mismatch) int { return cmp.Compare(a.Offset, b.Offset) })
	for _, f := range again {
		c.T.ReportAs(class, c.Partition, f.Offset, expected, f.Description)
	}
	if len(again) == 0 {
		c.T.ReportAs(Should, c.Partition, faults[0].Offset, expected+", also while it is being compacted", faults[0].Description+", once")
	}
	return len(again) == 0
}
