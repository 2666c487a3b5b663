package model

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFirstOffsetsThatU4Accepts(t *testing.T) {
	data := func(base, last, pid int64) Batch {
		return Batch{Base: base, Last: last, ProducerID: pid, Attributes: transactionalBit}
	}
	marker := func(offset, pid int64, kind Kind) Batch {
		return Batch{Base: offset, Last: offset, ProducerID: pid, Attributes: transactionalBit | controlBit, Kind: kind}
	}
	// Producer 7 has fences at 0, 3 and 11. Its last transaction is empty.
	l := NewLog(Partition{}, 0, 13, []Batch{
		data(1, 1, 7), marker(2, 7, CommitMarker),
		{Base: 4, Last: 4, ProducerID: -1},
		data(5, 6, 7), data(7, 9, 7), marker(10, 7, AbortMarker), marker(12, 7, AbortMarker),
	})
	for _, tt := range []struct {
		name   string
		from   int64
		listed []int64
		valid  bool
	}{
		{"first record", 0, []int64{5}, true},
		{"fence before another producer's batch", 0, []int64{3}, true},
		{"fence of an empty transaction", 0, []int64{3, 11}, true},
		{"raised from the fence", 4, []int64{4}, true},
		{"raised from the first record", 8, []int64{7}, true},
		{"raised to the marker", 10, []int64{10}, true},
		{"fence of the committed transaction", 0, []int64{0}, false},
		{"both fence and first record", 0, []int64{3, 5}, false},
		{"raised into a batch", 8, []int64{8}, false},
		{"raised beyond the start", 5, []int64{7}, false},
		{"fence after its marker", 11, []int64{3}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v := &FetchObservation{Isolation: ReadCommitted, FetchOffset: tt.from, Batches: l.Batches[l.Search(tt.from):]}
			for _, first := range tt.listed {
				v.AbortedTxns = append(v.AbortedTxns, AbortedTxn{7, first})
			}
			require.Equal(t, tt.valid, len(CheckCorrectList(v, l)) == 0)
		})
	}
}
