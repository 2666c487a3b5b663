package recorder

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/clientcase"
)

// phase is a snapshot in the model's terms.
type phase struct {
	clientcase.Snapshot
	log     *model.Log
	fetches [2][]*model.FetchObservation // by isolation level, then by fetch offset
}

// decode returns a recording's phases, by partition.
func decode(t *testing.T, r *clientcase.Recording) [][]phase {
	t.Helper()
	partitions := make([][]phase, len(r.Partitions))
	for i, p := range r.Partitions {
		for _, snap := range p.Phases {
			partitions[i] = append(partitions[i], decodeSnapshot(t, int32(i), snap))
		}
	}
	return partitions
}

func decodeSnapshot(t *testing.T, partition int32, snap clientcase.Snapshot) phase {
	t.Helper()
	var batches []model.Batch
	for _, base := range slices.Sorted(maps.Keys(snap.Batches)) {
		parsed, tail, err := model.Parse(snap.Batches[base])
		require.Nil(t, err)
		require.Zero(t, tail)
		require.Len(t, parsed, 1)
		require.Equal(t, base, parsed[0].Base)
		batches = append(batches, parsed[0])
	}
	p := phase{Snapshot: snap, log: model.NewLog(model.Partition{Index: partition}, 0, snap.HighWatermark, batches)}
	for isolation, responses := range snap.Responses {
		for offset, r := range responses {
			p.fetches[isolation] = append(p.fetches[isolation], p.observe(t, int8(isolation), int64(offset), r))
		}
	}
	return p
}

func (p phase) observe(t *testing.T, isolation int8, offset int64, r clientcase.Response) *model.FetchObservation {
	t.Helper()
	v := &model.FetchObservation{
		Partition: p.log.Partition, Isolation: isolation, FetchOffset: offset, Quiescent: true,
		LastStableOffset: p.LastStableOffset, HighWatermark: p.HighWatermark, AbortedTxnsNull: r.Aborted == nil,
	}
	for _, base := range r.Batches {
		i, ok := p.log.Find(base)
		require.True(t, ok, "the response at %d has the unknown batch %d", offset, base)
		v.Batches = append(v.Batches, p.log.Batches[i])
	}
	for _, a := range r.Aborted {
		v.AbortedTxns = append(v.AbortedTxns, model.AbortedTxn(a))
	}
	for _, txn := range p.log.Transactions {
		if txn.Outcome == model.Open {
			v.OpenTxns = append(v.OpenTxns, model.OpenTxn{ProducerID: txn.ProducerID, First: txn.First})
		}
	}
	return v
}

func records(t *testing.T, b model.Batch) []model.Record {
	t.Helper()
	decoded, err := b.Records()
	require.NoError(t, err, "batch at %d", b.Base)
	return decoded
}
