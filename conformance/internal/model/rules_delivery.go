package model

import (
	"cmp"
	"fmt"
	"slices"
)

// CheckJavaClientResult filters the response as the Java consumer would and compares the result
// with the committed records in the log.
func CheckJavaClientResult(v *FetchObservation, l *Log) []Violation {
	if v.Isolation != ReadCommitted || len(v.Batches) == 0 || v.ParseErr != nil || v.FetchOffset < l.Start {
		return nil
	}
	end := min(v.End(), l.End)
	got, err := DeliveredOffsets(v.AbortedTxns, v.Batches, v.FetchOffset)
	want, wantErr := l.VisibleOffsets(v.FetchOffset, end)
	if err != nil || wantErr != nil {
		return nil // U7 and U11 report corrupt records
	}
	got = slices.DeleteFunc(got, func(o int64) bool { return o >= end })
	if slices.Equal(got, want) {
		return nil
	}
	extra, lost := Difference(got, want)
	b := Violation{
		Invariant: RuleJavaClientResult, Severity: Failure, Offset: firstOf(extra, lost),
		Requirement: "a client that filters by abortedTransactions delivers exactly the committed records",
		Consequence: "clients deliver aborted records or lose committed records",
		Expected:    fmt.Sprintf("fetch at %d: offsets %s", v.FetchOffset, FormatOffsets(want)),
		Observed:    fmt.Sprintf("offsets %s after filtering by %s", FormatOffsets(got), listOrNull(v)),
	}
	if len(extra) > 0 {
		b.Observed += "; not committed: " + FormatOffsets(extra)
	}
	if len(lost) > 0 {
		b.Observed += "; lost: " + FormatOffsets(lost)
	}
	return []Violation{b}
}

// Difference returns the elements unique to each of two ascending slices.
func Difference(a, b []int64) (onlyA, onlyB []int64) {
	i, k := 0, 0
	for i < len(a) || k < len(b) {
		switch {
		case k == len(b) || i < len(a) && a[i] < b[k]:
			onlyA = append(onlyA, a[i])
			i++
		case i == len(a) || b[k] < a[i]:
			onlyB = append(onlyB, b[k])
			k++
		default:
			i++
			k++
		}
	}
	return onlyA, onlyB
}

// maxRangesShown limits the offset ranges in a violation message.
const maxRangesShown = 12

// FormatOffsets formats ascending offsets as ranges, for example "0..2 5 7..9".
func FormatOffsets(offsets []int64) string {
	if len(offsets) == 0 {
		return "none"
	}
	var out []byte
	shown := 0
	for i := 0; i < len(offsets); {
		k := i
		for k+1 < len(offsets) && offsets[k+1] == offsets[k]+1 {
			k++
		}
		if shown == maxRangesShown {
			return string(fmt.Appendf(out, " and %d more", len(offsets)-i))
		}
		if shown > 0 {
			out = append(out, ' ')
		}
		out = fmt.Append(out, offsets[i])
		if k > i {
			out = fmt.Appendf(out, "..%d", offsets[k])
		}
		shown++
		i = k + 1
	}
	return string(out)
}

func firstOf(a, b []int64) int64 {
	switch {
	case len(a) == 0 && len(b) == 0:
		return -1
	case len(a) == 0:
		return b[0]
	case len(b) == 0:
		return a[0]
	}
	return min(a[0], b[0])
}

// Delivered reports for each batch of a read_committed response whether the Java
// consumer would deliver it. It follows Kafka's CompletedFetch.
func Delivered(list []AbortedTxn, batches []Batch) []bool {
	waiting := slices.SortedFunc(slices.Values(list), func(x, y AbortedTxn) int { return cmp.Compare(x.FirstOffset, y.FirstOffset) })
	aborted := map[int64]bool{}
	out := make([]bool, len(batches))
	for i := range batches {
		b := &batches[i]
		for len(waiting) > 0 && waiting[0].FirstOffset <= b.Last {
			aborted[waiting[0].ProducerID] = true
			waiting = waiting[1:]
		}
		if b.Kind == AbortMarker {
			delete(aborted, b.ProducerID)
		}
		out[i] = !b.Control() && (!b.Transactional() || !aborted[b.ProducerID])
	}
	return out
}

// DeliveredByQueue is like [Delivered] for kgo and librdkafka. They queue each
// producer's entries, compare the first with a batch's base offset, and remove one
// per abort marker. The two filters agree on a correct list. Exact duplicates, which
// [CheckUniqueEntries] reports, count once.
func DeliveredByQueue(list []AbortedTxn, batches []Batch) []bool {
	queues := map[int64][]int64{}
	for _, e := range list {
		queues[e.ProducerID] = append(queues[e.ProducerID], e.FirstOffset)
	}
	for id, queue := range queues {
		slices.Sort(queue)
		queues[id] = slices.Compact(queue)
	}
	out := make([]bool, len(batches))
	for i := range batches {
		b := &batches[i]
		queue := queues[b.ProducerID]
		aborted := b.Transactional() && len(queue) > 0 && queue[0] <= b.Base
		if aborted && b.Kind == AbortMarker {
			queues[b.ProducerID] = queue[1:]
		}
		out[i] = !b.Control() && !aborted
	}
	return out
}

// DeliveredOffsets returns the offsets of the [Delivered] records at or after
// fetchOffset.
func DeliveredOffsets(list []AbortedTxn, batches []Batch, fetchOffset int64) ([]int64, error) {
	var out []int64
	for i, delivered := range Delivered(list, batches) {
		if !delivered {
			continue
		}
		offsets, err := batches[i].Offsets()
		if err != nil {
			return out, err
		}
		for _, o := range offsets {
			if o >= fetchOffset {
				out = append(out, o)
			}
		}
	}
	return out, nil
}
