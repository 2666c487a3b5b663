package protocol

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// uncommittedHasNoList implements P-02.
func uncommittedHasNoList(t *harness.T) {
	l := t.WriteInterleavedLog()
	responses := t.FetchRange(l.Partition, 0, l.Log.End, harness.FetchSpec{Isolation: model.ReadUncommitted})
	t.WantBatches(l.Log, l.Log.End, model.ReadUncommitted, "read", harness.BatchesOf(responses))
	for _, a := range responses {
		t.WantHighWatermark(a, l.Log.End)
		t.Expect(len(a.AbortedTxns) == 0, l.Partition, a.FetchOffset, a.DescribeRequest()+": no aborted transactions", "aborted "+model.FormatAbortedTxns(a.AbortedTxns))
		if !a.AbortedTxnsNull && len(a.AbortedTxns) == 0 {
			t.NoteOnce("the aborted transactions list at read_uncommitted is empty, not null")
		}
	}
}

// emptyList implements P-03.
func emptyList(t *harness.T) {
	p := t.NewPartition()
	end := t.WriteNonTransactional(p, 3) + 3
	t.TryWaitStable(p)
	a, _ := t.FetchNonEmpty(p, 0, harness.FetchSpec{Isolation: model.ReadCommitted})
	t.Precondition(a.End() == end, "the response ends at offset %d", a.End())
	t.ExpectAs(harness.Must, len(a.AbortedTxns) == 0, p, 0, a.DescribeRequest()+": no aborted transactions", "aborted "+model.FormatAbortedTxns(a.AbortedTxns))
	t.Expect(!a.AbortedTxnsNull, p, 0, a.DescribeRequest()+": an empty aborted transactions list", "null")
}

// midBatchOffset implements P-04.
func midBatchOffset(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	var bases [2]int64
	for i := range bases {
		bases[i] = w.Write(p, 10)
		w.Commit()
	}
	t.TryWaitStable(p)
	l := t.ReadLog(p)
	ok := len(l.Batches) == 4 && l.Batches[0].Last == bases[0]+9
	t.Precondition(ok, "the log of %s is %s", p, l)
	if !ok {
		t.Inconclusivef("the log of %s does not match the produced records: %s", p, l)
	}
	for _, isolation := range []int8{model.ReadCommitted, model.ReadUncommitted} {
		for _, from := range harness.OffsetRange(bases[0], bases[0]+10) {
			spec := harness.FetchSpec{Isolation: isolation}
			responses := t.FetchRangeMidBatch(p, bases[0], from, l.End, spec)
			a := responses[0]
			first := &a.Batches[0]
			expected := fmt.Sprintf("%s: begins with the batch that contains the fetch offset", a.DescribeRequest())
			t.Expect(first.Base <= from && from <= first.Last, p, from, expected, harness.FormatBatch(first))
			whole := &l.Batches[l.Search(from)]
			t.ExpectAs(harness.Should, harness.SameBatch(first, whole), p, from, a.DescribeRequest()+": begins with "+harness.FormatBatch(whole), harness.FormatBatch(first))
			want := append(harness.OffsetRange(from, bases[0]+10), harness.OffsetRange(bases[1], bases[1]+10)...)
			t.WantOffsets(p, fmt.Sprintf("delivered at isolation level %d from offset %d", isolation, from), deliveredOffsets(t, responses), want)
		}
	}
}

// boundaryOffsets implements P-05.
func boundaryOffsets(t *harness.T) {
	p := t.NewPartition()
	deleted := t.WriteNonTransactional(p, 1)
	kept := t.WriteNonTransactional(p, 1)
	stable := kept + 1
	w := t.NewProducer()
	end := w.Write(p, 3) + 3
	ok := wantNoData(t, t.FetchUncommitted(p, end))
	for offset := stable; offset <= end; offset++ {
		ok = wantNoData(t, t.FetchCommitted(p, offset)) && ok
	}
	if !ok {
		t.PreconditionMet() // the transaction is open; skip the slow remaining checks
		return
	}
	wantOutOfRange(t, t.FetchCommitted(p, end+1))
	wantOutOfRange(t, t.FetchUncommitted(p, end+1))
	t.DeleteRecords(p, kept)
	start := t.ListOffset(p, model.ReadUncommitted, harness.EarliestTimestamp)
	t.Precondition(start == kept, "the earliest offset of %s is %d", p, start)
	if start != kept {
		return
	}
	wantOutOfRange(t, t.FetchCommitted(p, deleted))
	wantOutOfRange(t, t.FetchUncommitted(p, deleted))
	for _, a := range t.FetchRange(p, kept, stable, harness.FetchSpec{Isolation: model.ReadCommitted}) {
		t.WantBatchesUpTo(a, stable)
	}
	w.Commit()
}

// wantNoData asserts that a response has no error and no batches.
func wantNoData(t *harness.T, a harness.FetchResult) bool {
	return t.WantNoError(a) && t.Expect(len(a.Batches) == 0, a.Partition, a.FetchOffset, a.DescribeRequest()+": no data", fmt.Sprintf("data up to %d", a.End()))
}

// wantOutOfRange asserts that a response has the error OFFSET_OUT_OF_RANGE.
func wantOutOfRange(t *harness.T, a harness.FetchResult) {
	class := t.Case.Class
	if a.ErrorCode != 0 {
		class = harness.Should // a different error code is only a warning
	}
	t.ExpectAs(class, a.ErrorCode == kerr.OffsetOutOfRange.Code, a.Partition, a.FetchOffset,
		a.DescribeRequest()+": "+kerr.OffsetOutOfRange.Message, wire.ErrorName(a.ErrorCode))
}

// uncommittedShowsAll implements P-12. It must not wait for the marker, which a
// broker that filters at read_uncommitted would never return.
func uncommittedShowsAll(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	t.WriteNonTransactional(p, 1)
	first := w.Write(p, 2)
	id := w.ID
	w.EndTxn(false)
	stable := t.TryWaitStable(p)
	high := t.HighWatermark(p)
	t.Precondition(stable && high > first+2, "the LSO of %s reached the high watermark: %v; the high watermark is %d", p, stable, high)
	if !stable || high < first+2 {
		return
	}
	records, markers := 0, 0
	for from := int64(0); from < high; {
		a := t.FetchUncommitted(p, from)
		for i := range a.Batches {
			switch b := &a.Batches[i]; {
			case b.ProducerID == id && b.Control():
				markers++
			case b.ProducerID == id:
				records += int(b.Count)
			}
		}
		if a.End() <= from {
			break
		}
		from = a.End()
	}
	t.Expect(records == 2, p, first, "2 aborted records at read_uncommitted", fmt.Sprintf("%d: aborted records are not visible in the log", records))
	t.Expect(markers == 1, p, first+2, "a marker at read_uncommitted", fmt.Sprintf("%d: transaction outcomes are not visible in the log", markers))
}

// smallLimit implements P-13.
func smallLimit(t *harness.T) {
	p := t.NewPartition()
	var offsets []int64
	for range 3 {
		base := t.WriteNonTransactional(p, 2)
		offsets = append(offsets, base, base+1)
	}
	t.TryWaitStable(p)
	for _, isolation := range []int8{model.ReadCommitted, model.ReadUncommitted} {
		for _, offset := range offsets {
			wide, _ := t.FetchNonEmpty(p, offset, harness.FetchSpec{Isolation: isolation})
			t.Precondition(len(wide.Batches) > 0, "no data at offset %d of %s", offset, p)
			a, ok := t.FetchNonEmpty(p, offset, harness.FetchSpec{Isolation: isolation, PartitionMaxBytes: 1})
			expected := a.DescribeRequest() + " with a limit of one byte: begins with the complete batch that contains the fetch offset"
			if !t.Expect(ok, p, offset, expected, a.DescribeEmpty()) {
				return
			}
			first := &a.Batches[0]
			t.Expect(first.Base <= offset && offset <= first.Last, p, offset, expected, harness.FormatBatch(first))
		}
	}
}

// controlBatchCRC implements P-14.
func controlBatchCRC(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	w.Write(p, 1)
	w.Commit()
	w.Write(p, 1)
	w.Abort()
	t.TryWaitStable(p)
	end := t.HighWatermark(p)
	seen := map[model.Kind]bool{}
	for _, isolation := range []int8{model.ReadUncommitted, model.ReadCommitted} {
		for _, b := range harness.BatchesOf(t.FetchRange(p, 0, end, harness.FetchSpec{Isolation: isolation})) {
			if !b.Control() {
				continue
			}
			seen[b.Kind] = true
			t.Expect(b.CRCValid, p, b.Base, "a valid CRC", fmt.Sprintf("an invalid CRC in the %s at offset %d, isolation level %d", b.Kind, b.Base, isolation))
		}
	}
	t.Precondition(seen[model.CommitMarker] && seen[model.AbortMarker], "the log of %s is %s", p, t.ReadLog(p))
}

// zeroWaits is the maximum number of fetches with a MaxWait of 0 in P-15.
const zeroWaits = 5

// zeroWait implements P-15.
func zeroWait(t *harness.T) {
	p := t.NewPartition()
	end := t.WriteNonTransactional(p, 3) + 3
	t.TryWaitStable(p)
	a, _ := t.FetchNonEmpty(p, 0, harness.FetchSpec{Isolation: model.ReadCommitted})
	t.Precondition(a.End() == end, "the response ends at offset %d", a.End())
	observed := ""
	for tries := 0; tries < zeroWaits; {
		req := t.FetchRequest(p, 0, harness.FetchSpec{Isolation: model.ReadCommitted, ZeroWait: true})
		resp := t.DoUnthrottled(t.Leader(p), "fetch", req).Response.(*kmsg.FetchResponse)
		switch rp := model.FindPartition(resp, p.Index); {
		case rp != nil && wire.IsRetriable(rp.ErrorCode):
			t.RefreshLeader(p)
			t.WaitHighWatermark(p, end)
			continue
		case rp == nil:
			observed = "a response without the topic"
		case len(rp.RecordBatches) > 0:
			return
		default:
			observed = "no data, " + wire.ErrorName(rp.ErrorCode)
		}
		tries++
	}
	t.Expect(false, p, 0, "fetch with a MaxWait of 0: the available records", observed)
}
