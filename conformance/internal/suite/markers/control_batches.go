package markers

import (
	"fmt"
	"slices"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// markerShape looks at one marker of each type. The producer has an epoch above
// 0, so that a marker can be below it.
func markerShape(t *harness.T) {
	p, w := t.NewPartition(), t.NewProducer()
	w.Init()
	w.Write(p, 1)
	w.Commit()
	w.Write(p, 1)
	w.Abort()
	l := t.ReadLog(p)
	t.Precondition(len(l.Transactions) == 2 && l.Transactions[0].Marker >= 0 && l.Transactions[1].Marker >= 0, "the log of %s is %s", p, l)
	for k, want := range []model.TxnOutcome{model.Committed, model.Aborted} {
		if k < len(l.Transactions) && l.Transactions[k].Marker >= 0 {
			t.ExpectAs(harness.Must, l.Transactions[k].Outcome == want, p, l.Transactions[k].Marker, "a marker of the "+want.String()+" transaction", l.Transactions[k].Outcome.String())
			wantMarkerShape(t, l, &l.Transactions[k])
		}
	}
}

// wantMarkerShape asserts everything that a marker's batch and its record say. A
// broker that stamps what is appended does so with markers too, a moment after
// these were made.
func wantMarkerShape(t *harness.T, l *model.Log, run *model.Transaction) {
	i, _ := l.Find(run.Marker)
	b := &l.Batches[i]
	for _, c := range []struct {
		class    harness.Class
		ok       bool
		expected string
		observed any
	}{
		{harness.Must, b.CRCValid, "a valid CRC", "another one"},
		{harness.Must, b.Transactional(), "the transactional bit", fmt.Sprintf("attributes %#x", b.Attributes)},
		{harness.Must, b.Count == 1 && b.Last == b.Base, "one record in one offset", fmt.Sprintf("%d records in %d..%d", b.Count, b.Base, b.Last)},
		{harness.Must, b.BaseSequence == -1, "base sequence -1", b.BaseSequence},
		{harness.Must, b.Epoch >= run.Epoch, fmt.Sprintf("epoch >= %d, which the data has", run.Epoch), b.Epoch},
		{harness.Should, b.Codec() == 0, "no compression", b.Codec()},
		{harness.Should, b.Marker.KeyVersion == 0, "key version 0", b.Marker.KeyVersion},
		{harness.Should, b.Marker.ValueLength >= 6, "a value of 6 bytes", b.Marker.ValueLength},
		{harness.Should, b.Marker.ValueVersion == 0, "value version 0", b.Marker.ValueVersion},
		{harness.Should, b.BaseTimestamp > 0 && (b.LogAppendTime() || b.BaseTimestamp == b.MaxTimestamp), "one timestamp", fmt.Sprintf("%d to %d", b.BaseTimestamp, b.MaxTimestamp)},
	} {
		t.ExpectAs(c.class, c.ok, l.Partition, b.Base, fmt.Sprintf("%s at %d: %s", b.Kind, b.Base, c.expected), fmt.Sprint(c.observed))
	}
	t.NoteOnce(fmt.Sprintf("%s: a marker's epoch is the data's + %d", t.TxnVersion, b.Epoch-run.Epoch))
}

// universalMarkers ends three transactions over the same partitions.
func universalMarkers(t *harness.T) {
	inside, outside := split(t.NewPartitions(12))
	w, bases := t.NewProducer(), map[model.Partition][]int64{}
	id := w.ID
	for _, commit := range []bool{true, false, true} {
		for _, p := range inside {
			bases[p] = append(bases[p], w.Write(p, 1))
		}
		w.Finish(commit)
	}
	for _, p := range inside {
		t.TryWaitStable(p)
		t.WantTxnOutcomes(p, id, model.Committed, model.Aborted, model.Committed)
		t.WantDelivered(p, 0, bases[p][0], bases[p][2])
	}
	for _, p := range outside {
		l := t.ReadLog(p)
		t.Expect(len(l.Batches) == 0, p, 0, "nothing in a partition that no transaction touched", l.String())
	}
}

// split leaves four partitions out, not all of one leader where leaders take
// turns.
func split(ps []model.Partition) (inside, outside []model.Partition) {
	for i, p := range ps {
		if slices.Contains([]int{2, 4, 7, 9}, i) {
			outside = append(outside, p)
		} else {
			inside = append(inside, p)
		}
	}
	return inside, outside
}

// markerOffsets writes after markers. A broker whose markers take no offset is
// none that clients cannot live with.
func markerOffsets(t *harness.T) {
	p, w := t.NewPartition(), t.NewProducer()
	for _, commit := range []bool{true, false} {
		w.Write(p, 2)
		id, before := w.ID, t.CountMarkers(p, w.ID)
		w.EndTxn(commit)
		if !t.TryWaitStable(p) {
			t.Inconclusivef("a transaction that was ended stays open in %s", p)
		}
		if t.CountMarkers(p, id) == before {
			t.Precondition(true, "")
			t.ExpectAs(harness.Should, false, p, -1, "a marker in the log", "a transaction that ended without one")
			return
		}
		t.WaitMarker(p, id, before+1)
		marker := lastMarker(t, p, id)
		base := w.Write(p, 1)
		wantNextTo(t, p, marker, base)
		w.Commit()
	}
}

// lastMarker is the offset of a producer's newest marker.
func lastMarker(t *harness.T, p model.Partition, id int64) int64 {
	l := t.ReadLog(p)
	all := l.Markers(id)
	t.Precondition(len(all) > 0, "the log of %s is %s", p, l)
	if len(all) == 0 {
		t.Inconclusivef("the marker in %s is gone", p)
	}
	return l.Batches[all[len(all)-1]].Base
}

// wantNextTo asserts that an acknowledged batch begins right after a marker, or
// after others that repeat it.
func wantNextTo(t *harness.T, p model.Partition, marker, base int64) {
	next := marker + 1
	if base > next {
		l := t.ReadLog(p)
		for i := l.Search(next); i < len(l.Batches) && l.Batches[i].Control() && l.Batches[i].Base < base; i++ {
			next = l.Batches[i].Last + 1
		}
	}
	t.Expect(base == next, p, base, fmt.Sprintf("a batch after the marker at %d acknowledged at %d", marker, next), fmt.Sprintf("acknowledged at %d", base))
}

// markerDelivery records if readers at read_committed are sent the markers.
func markerDelivery(t *harness.T) {
	l := t.WriteInterleavedLog()
	var got []int64
	for from := int64(0); from < 6; {
		a := t.FetchCommitted(l.Partition, from)
		for _, b := range a.Batches {
			if b.Control() {
				got = append(got, b.Base)
			}
		}
		if a.End() <= from {
			break // the rest are markers that it does not show
		}
		from = a.End()
	}
	if t.Expect(slices.Equal(got, []int64{4, 5}), l.Partition, -1, "the markers at 4 and 5 at read_committed", "those at "+model.FormatOffsets(got)) {
		t.Notef("answers at read_committed hold the markers")
	}
}
