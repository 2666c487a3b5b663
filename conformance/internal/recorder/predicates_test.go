package recorder

import (
	"slices"

	"example.com/readcommitted/conformance/internal/model"
)

// logPredicate reports whether a log has a feature.
type logPredicate func(*model.Log) bool

func hasBatchWithoutLastRecord(l *model.Log) bool {
	return slices.ContainsFunc(l.Batches, func(b model.Batch) bool {
		offsets, err := b.Offsets()
		return err == nil && len(offsets) > 0 && !slices.Contains(offsets, b.Last)
	})
}

func hasAbortMarkerWithoutData(l *model.Log) bool {
	for i, b := range l.Batches {
		if b.Kind == model.AbortMarker && l.Transaction(i) == nil {
			return true
		}
	}
	return false
}

func hasOnlyEmptyAbortedBatches(l *model.Log) (found bool) {
	for i, b := range l.Batches {
		if l.Outcome(i) != model.Aborted {
			continue
		}
		if b.Count > 0 {
			return false
		}
		found = true
	}
	return found
}

func hasDeleteHorizon(l *model.Log) bool {
	const deleteHorizonBit = 1 << 6 // KIP-534
	return slices.ContainsFunc(l.Batches, func(b model.Batch) bool { return b.Attributes&deleteHorizonBit != 0 })
}

func hasEmptyControlBatch(l *model.Log) bool {
	return slices.ContainsFunc(l.Batches, func(b model.Batch) bool { return b.Kind == model.EmptyControl })
}
