package mutant

import (
	"bytes"
	"maps"
	"slices"

	"example.com/readcommitted/conformance/internal/model"
)

// latestLogs rebuilds each partition's log from Fetch responses, so that a fault
// can map batches to transactions. It keeps the latest version of each batch.
type latestLogs map[model.Partition]map[int64]model.Batch

// observe adds the batches of f and returns the log seen so far.
func (s latestLogs) observe(f fetchPartition) *model.Log {
	known := s[f.partition]
	if known == nil {
		known = map[int64]model.Batch{}
		s[f.partition] = known
	}
	for _, b := range f.batches() {
		b.Raw = bytes.Clone(b.Raw)
		known[b.Base] = b
	}
	var batches []model.Batch
	for _, base := range slices.Sorted(maps.Keys(known)) {
		batches = append(batches, known[base])
	}
	return model.NewLog(f.partition, 0, f.HighWatermark, batches)
}

// onFetchWithLog is like onFetch but also passes the log seen so far.
func onFetchWithLog(mutate func(fetchPartition, *model.Log)) Damage {
	seen := latestLogs{}
	return onFetch(func(f fetchPartition) { mutate(f, seen.observe(f)) })
}

// dropMarkers replaces markers of the given kinds in faultyPartition with empty
// control batches, so their transactions stay open.
func dropMarkers(kinds ...model.Kind) Damage {
	missing := func(b model.Batch) bool { return slices.Contains(kinds, b.Kind) }
	return onFetchWithLog(func(f fetchPartition, l *model.Log) {
		if f.partition.Index != faultyPartition {
			return
		}
		left := slices.Clone(l.Batches)
		for i := range left {
			if missing(left[i]) {
				left[i].Kind = model.EmptyControl
			}
		}
		open := model.NewLog(l.Partition, 0, l.End, left).LSO()
		f.LastStableOffset = min(f.LastStableOffset, open)
		f.replaceBatches(missing, emptied)
		if f.readCommitted {
			f.removeBatches(func(b model.Batch) bool { return b.Last >= open })
		}
	})
}

// flipMarkers swaps COMMIT and ABORT in matching markers and updates
// abortedTransactions accordingly.
func flipMarkers(match func(l *model.Log, marker int) bool) Damage {
	return onFetchWithLog(func(f fetchPartition, l *model.Log) {
		f.replaceBatches(isMarker, func(b model.Batch) []byte {
			if i, ok := l.Find(b.Base); ok && match(l, i) {
				return flipped(b)
			}
			return b.Raw
		})
		if f.readCommitted {
			f.relistFlipped(l, match)
		}
	})
}

// relistFlipped updates abortedTransactions for the flipped markers that match
// selects.
func (f fetchPartition) relistFlipped(l *model.Log, match func(l *model.Log, marker int) bool) {
	for _, r := range l.Runs {
		i, ok := l.Find(r.Marker)
		if !ok || r.Marker < f.fetchOffset || !match(l, i) {
			continue
		}
		entry := newEntry(r)
		f.AbortedTransactions = slices.DeleteFunc(f.AbortedTransactions, func(e abortedTransaction) bool {
			return e.ProducerID == r.ProducerID && e.FirstOffset == r.First
		})
		if r.Fate == model.Committed {
			f.AbortedTransactions = append(f.AbortedTransactions, entry)
		}
	}
}
