package model_test

import (
	"cmp"
	"encoding/binary"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/testseed"
)

// drawLog generates a small log. Its transactions overlap, commit, abort, stay
// open or are empty, and are mixed with non-transactional batches.
func drawLog(t *rapid.T) *model.Log {
	var log batchtest.Log
	next := int64(0)
	epoch, open := map[int64]int16{}, map[int64]bool{}
	bump := rapid.Bool().Draw(t, "markers bump the epoch")
	for range rapid.IntRange(1, 14).Draw(t, "steps") {
		id := int64(rapid.IntRange(7, 9).Draw(t, "producer"))
		last := next + int64(rapid.IntRange(0, 2).Draw(t, "extra records"))
		// LZ4Bare needs 64 KiB buffers per batch, where LZ4 needs 4 MiB.
		b := batchtest.Data(next, last).Codec(rapid.SampledFrom([]batchtest.Codec{batchtest.None, batchtest.LZ4Bare}).Draw(t, "codec"))
		switch rapid.IntRange(0, 5).Draw(t, "step") {
		case 0:
			log = append(log, b)
		case 1:
			log = append(log, b.Idempotent(id).Epoch(epoch[id]))
		case 2, 3:
			open[id] = true
			log = append(log, b.Txn(id).Epoch(epoch[id]))
		default:
			if bump {
				epoch[id]++
			}
			kind := rapid.SampledFrom([]int16{batchtest.TypeAbort, batchtest.TypeCommit}).Draw(t, "type")
			last = next
			open[id] = false
			log = append(log, batchtest.Marker(next, id, kind, 0).Epoch(epoch[id]))
		}
		next = last + 1
	}
	batches, tail, parseErr := model.Parse(log.Bytes())
	require.Nil(t, parseErr)
	require.Zero(t, tail)
	return model.NewLog(partition, 0, next, batches)
}

// drawValidResponse generates a correct broker's response, varying the number of
// batches and of optional abortedTransactions entries.
func drawValidResponse(t *rapid.T, l *model.Log, from int64, isolation int8) *model.FetchObservation {
	v := &model.FetchObservation{
		Partition: partition, Isolation: isolation, Version: 17, FetchOffset: from, Quiescent: true,
		LogStartOffset: l.Start, LastStableOffset: l.LSO(), HighWatermark: l.End,
	}
	bound := l.End
	if isolation == model.ReadCommitted {
		bound = l.LSO()
		for _, r := range l.Transactions {
			if r.Outcome == model.Open {
				v.OpenTxns = append(v.OpenTxns, model.OpenTxn{ProducerID: r.ProducerID, First: r.First})
			}
		}
	}
	for i := l.Search(from); i < len(l.Batches) && l.Batches[i].Last < bound; i++ {
		v.Batches = append(v.Batches, l.Batches[i])
	}
	v.Batches = v.Batches[:rapid.IntRange(0, len(v.Batches)).Draw(t, "batches")]
	if isolation == model.ReadUncommitted {
		v.AbortedTxnsNull = true
		return v
	}
	upTo := max(v.End(), int64(rapid.IntRange(0, int(l.End)).Draw(t, "listed up to")))
	var list []model.Transaction
	for _, r := range l.Transactions {
		if r.Outcome == model.Aborted && r.Marker >= from && r.First < upTo {
			list = append(list, r)
		}
	}
	if rapid.Bool().Draw(t, "marker order") {
		slices.SortFunc(list, func(a, b model.Transaction) int { return cmp.Compare(a.Marker, b.Marker) })
	}
	for _, r := range list {
		v.AbortedTxns = append(v.AbortedTxns, model.AbortedTxn{ProducerID: r.ProducerID, FirstOffset: r.First})
	}
	v.AbortedTxnsNull = len(list) == 0 && rapid.Bool().Draw(t, "null")
	return v
}

// trimmed returns the log after deleting the records below start.
func trimmed(l *model.Log, start int64) *model.Log {
	return model.NewLog(partition, start, l.End, l.Batches[l.Search(start):])
}

func TestValidResponsesHaveNoViolations(t *testing.T) {
	testseed.Rapid(t)
	rapid.Check(t, func(t *rapid.T) {
		l := drawLog(t)
		require.Empty(t, model.CheckMarkerEpoch(l), "%s", l)
		after := trimmed(l, int64(rapid.IntRange(0, int(l.End)).Draw(t, "log start")))
		for from := range l.End + 1 {
			for _, isolation := range []int8{model.ReadUncommitted, model.ReadCommitted} {
				v := drawValidResponse(t, l, from, isolation)
				require.Empty(t, violatedRules(v, l), "fetch at %d of %s: %s", from, l, explain(v, l))
				if from < after.Start {
					continue
				}
				v.LogStartOffset = after.Start
				v.LastStableOffset = after.LSO()
				require.Empty(t, violatedRules(v, after), "fetch at %d of %s, log start %d: %s", from, l, after.Start, explain(v, after))
			}
		}
	})
}

// faults lists ways to corrupt a read_committed response. inject reports whether
// the fault was applicable.
var faults = []struct {
	name   string
	want   []string // at least one must be reported
	inject func(*rapid.T, *model.FetchObservation, *model.Log) bool
}{
	{"required entry missing", []string{"U3"}, func(t *rapid.T, v *model.FetchObservation, l *model.Log) bool {
		i, ok := oneOf(t, v.AbortedTxns, func(e model.AbortedTxn) bool { return isRequired(e, v, l) })
		if ok {
			v.AbortedTxns = slices.Delete(v.AbortedTxns, i, i+1)
		}
		return ok
	}},
	{"duplicate entry", []string{"U5"}, func(t *rapid.T, v *model.FetchObservation, _ *model.Log) bool {
		i, ok := oneOf(t, v.AbortedTxns, func(model.AbortedTxn) bool { return true })
		if ok {
			v.AbortedTxns = append(v.AbortedTxns, v.AbortedTxns[i])
		}
		return ok
	}},
	{"entry aborted before the fetch offset", []string{"U4"}, func(t *rapid.T, v *model.FetchObservation, l *model.Log) bool {
		i, ok := oneOf(t, l.Transactions, func(r model.Transaction) bool { return r.Outcome == model.Aborted && r.Marker < v.FetchOffset })
		return ok && addAbortedTxn(v, l.Transactions[i].ProducerID, l.Transactions[i].First)
	}},
	{"committed transaction listed", []string{"U4"}, func(t *rapid.T, v *model.FetchObservation, l *model.Log) bool {
		i, ok := oneOf(t, l.Transactions, func(r model.Transaction) bool { return r.Outcome == model.Committed })
		return ok && addAbortedTxn(v, l.Transactions[i].ProducerID, l.Transactions[i].First)
	}},
	{"open transaction listed", []string{"U4"}, func(t *rapid.T, v *model.FetchObservation, l *model.Log) bool {
		i, ok := oneOf(t, l.Transactions, func(r model.Transaction) bool { return r.Outcome == model.Open })
		return ok && addAbortedTxn(v, l.Transactions[i].ProducerID, l.Transactions[i].First)
	}},
	{"unknown producer listed", []string{"U4"}, func(t *rapid.T, v *model.FetchObservation, l *model.Log) bool {
		return addAbortedTxn(v, 6, int64(rapid.IntRange(0, int(l.End)-1).Draw(t, "first")))
	}},
	{"first offset off by one", []string{"U4"}, func(t *rapid.T, v *model.FetchObservation, l *model.Log) bool {
		i, ok := oneOf(t, v.AbortedTxns, func(model.AbortedTxn) bool { return true })
		if ok {
			v.AbortedTxns[i].FirstOffset += rapid.SampledFrom([]int64{-1, 1}).Draw(t, "by")
		}
		if !ok {
			return false
		}
		shifted := v.AbortedTxns[i]
		// Inside an aborted transaction, an entry may begin as late as the response.
		raisedToStart := shifted.FirstOffset <= v.FetchOffset && slices.ContainsFunc(l.AllowedAborts(v.FetchOffset), func(e model.AbortedTxn) bool {
			return e.ProducerID == shifted.ProducerID && e.FirstOffset < shifted.FirstOffset
		})
		return shifted.FirstOffset < l.End && !raisedToStart
	}},
	{"committed batch omitted", []string{"U13"}, func(t *rapid.T, v *model.FetchObservation, l *model.Log) bool {
		i, ok := oneOf(t, v.Batches, func(b model.Batch) bool {
			at, _ := l.Find(b.Base)
			return (l.Outcome(at) == model.Committed || l.Outcome(at) == model.NonTransactional) && b.Last+1 < v.End() && b.Last >= v.FetchOffset
		})
		if ok {
			v.Batches = slices.Delete(v.Batches, i, i+1)
		}
		return ok
	}},
	{"duplicate batch", []string{"U7"}, func(t *rapid.T, v *model.FetchObservation, _ *model.Log) bool {
		i, ok := oneOf(t, v.Batches, func(model.Batch) bool { return true })
		if ok {
			v.Batches = slices.Insert(v.Batches, i, v.Batches[i])
		}
		return ok
	}},
	{"batches swapped", []string{"U7"}, func(t *rapid.T, v *model.FetchObservation, _ *model.Log) bool {
		if len(v.Batches) < 2 {
			return false
		}
		i := rapid.IntRange(1, len(v.Batches)-1).Draw(t, "which")
		v.Batches[i-1], v.Batches[i] = v.Batches[i], v.Batches[i-1]
		return true
	}},
	{"batch beyond the LSO", []string{"U2"}, func(_ *rapid.T, v *model.FetchObservation, l *model.Log) bool {
		at := l.Search(v.LastStableOffset)
		if at == len(l.Batches) || v.FetchOffset > v.LastStableOffset {
			return false
		}
		v.Batches = append(v.Batches, l.Batches[at])
		return true
	}},
	{"marker type flipped", []string{"U11"}, func(t *rapid.T, v *model.FetchObservation, _ *model.Log) bool {
		return rewrite(t, v, func(b model.Batch) bool { return b.Kind == model.CommitMarker || b.Kind == model.AbortMarker }, func(b *model.Batch) {
			entry := batchtest.Commit(b.Base, b.ProducerID)
			if b.Kind == model.CommitMarker {
				entry = batchtest.Abort(b.Base, b.ProducerID)
			}
			b.Raw = entry.Epoch(b.Epoch).Bytes()
		})
	}},
	{"corrupt record", []string{"U7", "U11", "U11 warning"}, func(t *rapid.T, v *model.FetchObservation, _ *model.Log) bool {
		return rewrite(t, v, func(b model.Batch) bool { return !b.Control() }, func(b *model.Batch) {
			b.Raw[rapid.IntRange(61, len(b.Raw)-1).Draw(t, "byte")] ^= 0x20
			if rapid.Bool().Draw(t, "recompute CRC") {
				model.Seal(b.Raw)
			}
		})
	}},
	{"corrupt header", []string{"U7"}, func(t *rapid.T, v *model.FetchObservation, _ *model.Log) bool {
		return rewrite(t, v, func(model.Batch) bool { return true }, func(b *model.Batch) {
			b.Raw[rapid.IntRange(17, 60).Draw(t, "byte")] ^= 1
		})
	}},
	{"wrong producer ID", []string{"U11"}, func(t *rapid.T, v *model.FetchObservation, _ *model.Log) bool {
		return rewrite(t, v, func(model.Batch) bool { return true }, func(b *model.Batch) {
			binary.BigEndian.PutUint64(b.Raw[43:], uint64(b.ProducerID+1))
			model.Seal(b.Raw)
		})
	}},
	{"LSO above the high watermark", []string{"U1"}, func(_ *rapid.T, v *model.FetchObservation, _ *model.Log) bool {
		v.LastStableOffset = v.HighWatermark + 1
		return true
	}},
	{"LSO one too high", []string{"U2b"}, func(_ *rapid.T, v *model.FetchObservation, _ *model.Log) bool {
		v.LastStableOffset++
		return len(v.OpenTxns) > 0
	}},
	{"high watermark reported as LSO", []string{"U2b"}, func(_ *rapid.T, v *model.FetchObservation, _ *model.Log) bool {
		v.LastStableOffset = v.HighWatermark
		return len(v.OpenTxns) > 0
	}},
	{"LSO below the log start offset", []string{"U1"}, func(_ *rapid.T, v *model.FetchObservation, _ *model.Log) bool {
		v.LastStableOffset = v.LogStartOffset - 1
		v.Batches = nil
		return true
	}},
	{"aborted transactions at read_uncommitted", []string{"U6"}, func(_ *rapid.T, v *model.FetchObservation, _ *model.Log) bool {
		v.Isolation = model.ReadUncommitted
		return len(v.AbortedTxns) > 0
	}},
}

func TestInjectedFaultsAreDetected(t *testing.T) {
	testseed.Rapid(t)
	for _, d := range faults {
		t.Run(d.name, func(t *testing.T) {
			seen := 0
			rapid.Check(t, func(t *rapid.T) {
				// Some faults apply to few logs, so each case tries several.
				for range 6 {
					l := drawLog(t)
					v := drawValidResponse(t, l, int64(rapid.IntRange(0, int(l.End)).Draw(t, "fetch offset")), model.ReadCommitted)
					if !d.inject(t, v, l) {
						continue
					}
					seen++
					got := violatedRules(v, l)
					for _, name := range got {
						if slices.Contains(d.want, name) {
							return
						}
					}
					t.Fatalf("want one of %v, got %v: fetch at %d of %s, list %s", d.want, got, v.FetchOffset, l, model.FormatAbortedTxns(v.AbortedTxns))
				}
			})
			require.NotZero(t, seen, "the fault applied to no generated log")
		})
	}
}

func isRequired(e model.AbortedTxn, v *model.FetchObservation, l *model.Log) bool {
	if len(v.Batches) == 0 {
		return false
	}
	return slices.Contains(l.RequiredAborts(v.FetchOffset, v.End()), e)
}

// addAbortedTxn lists a transaction and reports whether it was absent before.
func addAbortedTxn(v *model.FetchObservation, producerID, first int64) bool {
	e := model.AbortedTxn{ProducerID: producerID, FirstOffset: first}
	if slices.Contains(v.AbortedTxns, e) {
		return false
	}
	v.AbortedTxns = append(v.AbortedTxns, e)
	v.AbortedTxnsNull = false
	return true
}

// rewrite modifies the bytes of one matching batch and parses it again.
func rewrite(t *rapid.T, v *model.FetchObservation, match func(model.Batch) bool, change func(*model.Batch)) bool {
	i, ok := oneOf(t, v.Batches, match)
	if !ok {
		return false
	}
	changed := v.Batches[i]
	changed.Raw = slices.Clone(changed.Raw)
	change(&changed)
	reparsed, tail, parseErr := model.Parse(changed.Raw)
	if parseErr != nil || tail > 0 {
		v.ParseErr = &model.FormatError{Offset: changed.Base, Reason: "does not parse"}
		v.Batches = v.Batches[:i]
		return true
	}
	v.Batches[i] = reparsed[0]
	return true
}

func oneOf[T any](t *rapid.T, from []T, match func(T) bool) (int, bool) {
	var matches []int
	for i, x := range from {
		if match(x) {
			matches = append(matches, i)
		}
	}
	if len(matches) == 0 {
		return 0, false
	}
	return rapid.SampledFrom(matches).Draw(t, "which"), true
}
