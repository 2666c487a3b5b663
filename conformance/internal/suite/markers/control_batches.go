package markers

import (
	"fmt"
	"slices"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// markerShape checks the format of a commit marker and an abort marker. It
// raises the producer epoch above 0 so that a marker with too low an epoch is
// detectable.
func markerShape(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	w.Init()
	w.Write(p, 1)
	w.Commit()
	w.Write(p, 1)
	w.Abort()
	l := t.ReadLog(p)
	t.Precondition(len(l.Transactions) == 2 && l.Transactions[0].Marker >= 0 && l.Transactions[1].Marker >= 0, "the log of %s is %s", p, l)
	for k, want := range []model.TxnOutcome{model.Committed, model.Aborted} {
		if k < len(l.Transactions) && l.Transactions[k].Marker >= 0 {
			t.ExpectAs(harness.Must, l.Transactions[k].Outcome == want, p, l.Transactions[k].Marker, "a marker for the "+want.String()+" transaction", l.Transactions[k].Outcome.String())
			wantMarkerShape(t, l, &l.Transactions[k])
		}
	}
}

// wantMarkerShape checks the fields of a marker's control batch and record. With
// LogAppendTime, the broker stamps a marker shortly after creating it, so the
// base and max timestamps may differ.
func wantMarkerShape(t *harness.T, l *model.Log, txn *model.Transaction) {
	i, _ := l.Find(txn.Marker)
	b := &l.Batches[i]
	for _, c := range []struct {
		class    harness.Class
		ok       bool
		expected string
		observed any
	}{
		{harness.Must, b.CRCValid, "a valid CRC", "a CRC mismatch"},
		{harness.Must, b.Transactional(), "the transactional bit", fmt.Sprintf("attributes %#x", b.Attributes)},
		{harness.Must, b.Count == 1 && b.Last == b.Base, "one record at one offset", fmt.Sprintf("%d records in %d..%d", b.Count, b.Base, b.Last)},
		{harness.Must, b.BaseSequence == -1, "base sequence -1", b.BaseSequence},
		{harness.Must, b.Epoch >= txn.Epoch, fmt.Sprintf("epoch >= the data epoch %d", txn.Epoch), b.Epoch},
		{harness.Should, b.Codec() == 0, "no compression", b.Codec()},
		{harness.Should, b.Marker.KeyVersion == 0, "key version 0", b.Marker.KeyVersion},
		{harness.Should, b.Marker.ValueLength >= 6, "a value of 6 bytes", b.Marker.ValueLength},
		{harness.Should, b.Marker.ValueVersion == 0, "value version 0", b.Marker.ValueVersion},
		{harness.Should, b.BaseTimestamp > 0 && (b.LogAppendTime() || b.BaseTimestamp == b.MaxTimestamp), "equal, positive base and max timestamps", fmt.Sprintf("%d to %d", b.BaseTimestamp, b.MaxTimestamp)},
	} {
		t.ExpectAs(c.class, c.ok, l.Partition, b.Base, fmt.Sprintf("%s at %d: %s", b.Kind, b.Base, c.expected), fmt.Sprint(c.observed))
	}
	t.NoteOnce(fmt.Sprintf("%s: marker epoch = data epoch + %d", t.TxnVersion, b.Epoch-txn.Epoch))
}

// universalMarkers runs three transactions over the same partitions and checks
// that only those partitions receive markers.
func universalMarkers(t *harness.T) {
	inside, outside := split(t.NewPartitions(12))
	w := t.NewProducer()
	bases := map[model.Partition][]int64{}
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
		t.Expect(len(l.Batches) == 0, p, 0, "no batches in a partition that was in no transaction", l.String())
	}
}

// split excludes four partitions, chosen so that they do not all share a leader
// under round-robin assignment.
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

// markerOffsets checks the offset of the first write after a marker. Clients can
// tolerate a broker whose markers occupy no offset, so that is only a SHOULD
// violation.
func markerOffsets(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	for _, commit := range []bool{true, false} {
		w.Write(p, 2)
		id := w.ID
		before := t.CountMarkers(p, w.ID)
		w.EndTxn(commit)
		if !t.TryWaitStable(p) {
			t.Inconclusivef("a transaction is still open in %s after EndTxn", p)
		}
		if t.CountMarkers(p, id) == before {
			t.PreconditionMet()
			t.ExpectAs(harness.Should, false, p, -1, "a marker in the log", "the transaction ended without a marker")
			return
		}
		t.WaitMarker(p, id, before+1)
		marker := lastMarker(t, p, id)
		base := w.Write(p, 1)
		w.Commit()
		wantBatchAfterMarker(t, p, marker, base)
	}
}

// lastMarker returns the offset of a producer's latest marker.
func lastMarker(t *harness.T, p model.Partition, id int64) int64 {
	l := t.ReadLog(p)
	all := l.Markers(id)
	t.Precondition(len(all) > 0, "the log of %s is %s", p, l)
	if len(all) == 0 {
		t.Inconclusivef("the marker is no longer in %s", p)
	}
	return l.Batches[all[len(all)-1]].Base
}

// wantBatchAfterMarker asserts that the first data batch after a marker is at its acknowledged
// offset. A fence or duplicates of the marker may lie in between.
func wantBatchAfterMarker(t *harness.T, p model.Partition, marker, base int64) {
	l := t.ReadLog(p)
	after := l.Batches[l.Search(marker+1):]
	i := slices.IndexFunc(after, func(b model.Batch) bool { return !b.Control() })
	if t.Expect(i >= 0, p, base, fmt.Sprintf("a batch after the marker at %d", marker), "none") {
		t.Expect(base == after[i].Base, p, base, fmt.Sprintf("a batch after the marker at %d acknowledged at %d", marker, after[i].Base), fmt.Sprintf("acknowledged at %d", base))
	}
}

// markerDelivery records whether read_committed Fetch responses include markers.
func markerDelivery(t *harness.T) {
	l := t.WriteInterleavedLog()
	want := []int64{l.Log.Transactions[1].Marker, l.Log.Transactions[0].Marker}
	var got []int64
	for from := int64(0); from < l.Log.End; {
		a := t.FetchCommitted(l.Partition, from)
		for _, b := range a.Batches {
			if b.Control() {
				got = append(got, b.Base)
			}
		}
		if a.End() <= from {
			break // the broker omits the remaining markers
		}
		from = a.End()
	}
	if t.Expect(slices.Equal(got, want), l.Partition, -1, "the markers at "+model.FormatOffsets(want)+" at read_committed", "markers at "+model.FormatOffsets(got)) {
		t.Notef("read_committed Fetch responses include the markers")
	}
}
