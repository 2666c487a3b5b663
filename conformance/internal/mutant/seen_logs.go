package mutant

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"example.com/readcommitted/conformance/internal/model"
)

// firstSeenLogs rebuilds each partition's log from Fetch responses at either
// isolation level. It keeps the first version of each batch, so it is unaffected
// by later compaction.
type firstSeenLogs map[model.Partition]*seenLog

type seenLog struct {
	batches []model.Batch // in offset order
	log     *model.Log    // built from batches on demand; nil if stale
}

// observe adds the batches that have not been seen before.
func (m firstSeenLogs) observe(p model.Partition, batches []model.Batch) {
	seen := m[p]
	if seen == nil {
		seen = new(seenLog)
		m[p] = seen
	}
	for _, b := range batches {
		k, known := slices.BinarySearchFunc(seen.batches, b.Base, func(x model.Batch, base int64) int { return cmp.Compare(x.Base, base) })
		if !known {
			seen.batches = slices.Insert(seen.batches, k, b)
			seen.log = nil
		}
	}
}

// log returns the log of the batches seen so far.
func (m firstSeenLogs) log(p model.Partition) *model.Log {
	seen := m[p]
	if seen.log == nil {
		end := int64(0)
		if n := len(seen.batches); n > 0 {
			end = seen.batches[n-1].Last + 1
		}
		seen.log = model.NewLog(p, 0, end, seen.batches)
	}
	return seen.log
}

// onCommittedWithLog is like onCommitted but also passes the log seen so far. It
// relies on the checker reading the partition at read_uncommitted first.
func onCommittedWithLog(mutate func(fetchPartition, []model.Batch, *model.Log)) Fault {
	seen := firstSeenLogs{}
	return onFetch(func(f fetchPartition) {
		batches := f.batches()
		seen.observe(f.partition, batches)
		if f.readCommitted {
			mutate(f, batches, seen.log(f.partition))
		}
	})
}

// recordsRemoved reports whether the response lacks records seen earlier.
func (m firstSeenLogs) recordsRemoved(f fetchPartition, batches []model.Batch) bool {
	seen := m[f.partition]
	if seen == nil || len(batches) == 0 {
		return false
	}
	recordCount := map[int64]int32{} // record count by base offset
	for _, b := range batches {
		recordCount[b.Base] = b.Count
	}
	end := batches[len(batches)-1].Last
	return slices.ContainsFunc(seen.batches, func(b model.Batch) bool {
		return f.fetchOffset <= b.Base && b.Last <= end && recordCount[b.Base] < b.Count
	})
}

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
func onFetchWithLog(mutate func(fetchPartition, *model.Log)) Fault {
	seen := latestLogs{}
	return onFetch(func(f fetchPartition) { mutate(f, seen.observe(f)) })
}
