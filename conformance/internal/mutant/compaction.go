package mutant

import (
	"slices"

	"example.com/readcommitted/conformance/internal/model"
)

// compactionMutants misbehave once a partition has been compacted.
var compactionMutants = []Mutant{
	{
		Number: 30, Name: "compaction lets an aborted value replace a committed value", Kills: []string{"S-03"},
		NewFault: func() Fault { return onCompacted(dropOverwrittenByAbort) },
	},
	{
		Number: 242, Name: "compaction proceeds past an open transaction", Kills: []string{"S-10"},
		NewFault: func() Fault { return onCompacted(compactPastLSO) },
	},
	{
		Number: 248, Name: "compaction loses the aborted transaction index", Kills: []string{"S-03"},
		NewFault: func() Fault {
			return onCompacted(func(f fetchPartition, _ []model.Batch, l *model.Log) {
				if f.readCommitted {
					f.restoreAborted(l)
					f.AbortedTransactions = nil
				}
			})
		},
	},
	{
		Number: 249, Name: "compaction removes abort markers before their records", Kills: []string{"S-04"},
		NewFault: func() Fault { return onCompacted(dropAbortMarkers) },
	},
}

// onCompacted mutates responses for partitions that have been compacted. mutate
// receives the log as it was before compaction.
func onCompacted(mutate func(fetchPartition, []model.Batch, *model.Log)) Fault {
	seen := firstSeenLogs{}
	compacted := map[model.Partition]bool{}
	return onFetch(func(f fetchPartition) {
		batches := f.batches()
		compacted[f.partition] = compacted[f.partition] || seen.recordsRemoved(f, batches)
		seen.observe(f.partition, batches)
		if compacted[f.partition] && len(batches) > 0 {
			mutate(f, batches, seen.log(f.partition))
		}
	})
}

// dropOverwrittenByAbort removes a committed batch if later aborted transactions
// wrote all of its keys.
func dropOverwrittenByAbort(f fetchPartition, batches []model.Batch, l *model.Log) {
	aborted := map[string]int64{} // latest aborted offset by key
	for i := range l.Batches {
		if l.Outcome(i) == model.Aborted {
			records, _ := l.Batches[i].Records()
			for _, r := range records {
				aborted[string(r.Key)] = r.Offset
			}
		}
	}
	f.setBatches(slices.DeleteFunc(batches, func(b model.Batch) bool {
		at, ok := l.Find(b.Base)
		records, _ := b.Records()
		return ok && l.Outcome(at) == model.Committed && len(records) > 0 && !slices.ContainsFunc(records, func(r model.Record) bool {
			return aborted[string(r.Key)] < r.Offset
		})
	}))
}

// compactPastLSO removes the first committed batch above the LSO.
func compactPastLSO(f fetchPartition, batches []model.Batch, l *model.Log) {
	lso := l.LSO()
	at := slices.IndexFunc(batches, func(b model.Batch) bool {
		i, ok := l.Find(b.Base)
		return ok && b.Base >= lso && l.Outcome(i) == model.Committed
	})
	if at >= 0 {
		f.setBatches(slices.Delete(batches, at, at+1))
	}
}

// dropAbortMarkers restores aborted records and empties their markers in
// read_uncommitted responses.
func dropAbortMarkers(f fetchPartition, _ []model.Batch, l *model.Log) {
	if f.readCommitted {
		return
	}
	gone := map[int64]bool{}
	for _, r := range f.restoreAborted(l) {
		gone[r.Marker] = true
	}
	f.replaceBatches(func(b model.Batch) bool { return b.Control() && gone[b.Base] }, emptied)
}
