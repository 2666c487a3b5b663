package recorder

import (
	"cmp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/model"
)

// shape fails the test unless a recording has a feature.
type shape func(*testing.T, subject)

func all(checks ...shape) shape {
	return func(t *testing.T, s subject) {
		for _, check := range checks {
			check(t, s)
		}
	}
}

// firstResponse requires the [subject.pattern] of the first response to match.
func firstResponse(expr string) shape {
	return func(t *testing.T, s subject) { require.Regexp(t, expr, s.pattern(s.responses[0].Batches)) }
}

// someResponse requires the [subject.pattern] of some response to match.
func someResponse(expr string) shape {
	return func(t *testing.T, s subject) {
		var lines string
		for _, v := range s.responses {
			lines += s.pattern(v.Batches) + "\n"
		}
		require.Regexp(t, "(?m)"+expr, lines)
	}
}

// heldBack requires the first phase to have an LSO below its high watermark, and the
// [subject.pattern] of the batches between them to match.
func heldBack(expr string) shape {
	return func(t *testing.T, s subject) {
		require.Positive(t, s.initial.LastStableOffset)
		require.Less(t, s.initial.LastStableOffset, s.initial.HighWatermark)
		l := s.initial.log
		require.Regexp(t, expr, s.pattern(l.Batches[l.Search(s.initial.LastStableOffset):]))
	}
}

// listed requires a number of aborted transactions in the first response.
func listed(count int) shape {
	return func(t *testing.T, s subject) { require.Len(t, s.responses[0].AbortedTxns, count) }
}

func logHas(feature logPredicate) shape {
	return func(t *testing.T, s subject) { require.True(t, feature(s.log), "log: %s", s.log) }
}

func unsorted(t *testing.T, s subject) {
	list := s.responses[0].AbortedTxns
	sorted := slices.IsSortedFunc(list, func(a, b model.AbortedTxn) int { return cmp.Compare(a.FirstOffset, b.FirstOffset) })
	require.False(t, sorted, "aborted transactions: %v", list)
}

func oneProducer(t *testing.T, s subject) {
	for _, txn := range s.log.Transactions {
		require.Equal(t, s.log.Transactions[0].ProducerID, txn.ProducerID)
	}
}

func startsInsideBatch(t *testing.T, s subject) {
	require.Less(t, s.responses[0].Batches[0].Base, s.start)
}

// omissionsMatchTheModel requires that, at each offset and size limit, a response omits a
// transaction exactly if it violates U3.
func omissionsMatchTheModel(t *testing.T, s subject) {
	p := s.initial
	for offset, unlimited := range p.Responses[model.ReadCommitted] {
		require.Len(t, unlimited.Limited, len(unlimited.Batches))
		size := 0
		for _, base := range unlimited.Batches {
			size += len(p.Batches[base])
			for _, limit := range []int{size, size + 1} {
				limited := p.Limit(unlimited, limit)
				violations := model.CheckCompleteList(p.observe(t, model.ReadCommitted, int64(offset), limited), p.log)
				require.Equal(t, len(violations) > 0, limited.Omits(unlimited), "%d bytes at offset %d", limit, offset)
			}
		}
	}
}

// omitsAtRoundFetchSizes requires that a consumer meets an omission at any multiple of 1 KiB.
func omitsAtRoundFetchSizes(t *testing.T, s subject) {
	p := s.initial
	for size := 1 << 10; size <= 1<<20; size += 1 << 10 {
		for offset := s.start; ; {
			require.Less(t, offset, p.LastStableOffset, "no omission at a fetch size of %d", size)
			unlimited := p.Responses[model.ReadCommitted][offset]
			limited := p.Limit(unlimited, max(size, len(p.Batches[unlimited.Batches[0]])))
			if limited.Omits(unlimited) {
				break
			}
			offset = p.fetches[model.ReadCommitted][offset].Batches[len(limited.Batches)-1].Last + 1
		}
	}
}
