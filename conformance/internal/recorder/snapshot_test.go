package recorder

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/clientcase"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// fetchBytes is more than any case's log.
const fetchBytes = 16 << 20

// endPhase takes a snapshot of every partition.
func (s *stager) endPhase() {
	for i, state := range s.partitions {
		state.phases = append(state.phases, s.snapshot(int32(i)))
	}
}

func (s *stager) snapshot(partition int32) clientcase.Snapshot {
	snap := clientcase.Snapshot{
		LastStableOffset: s.lastStableOffset(partition), HighWatermark: s.partitions[partition].end,
		Batches: map[int64][]byte{},
	}
	s.cluster.WaitHW(s.t, s.topic, partition, snap.HighWatermark)
	s.cluster.WaitLSO(s.t, s.topic, partition, snap.LastStableOffset)
	for isolation, end := range endOffsets(snap) {
		for offset := range end {
			v := s.fetch(partition, int8(isolation), offset)
			require.Equal(s.t, []int64{0, snap.LastStableOffset, snap.HighWatermark},
				[]int64{v.LogStartOffset, v.LastStableOffset, v.HighWatermark}, "log start offset, LSO and high watermark")
			r := newResponse(v)
			if s.script.has(move) && int8(isolation) == model.ReadCommitted {
				r.Limited = s.limitedLists(partition, offset, v.Batches)
			}
			snap.Responses[isolation] = append(snap.Responses[isolation], r)
			s.keepBatches(snap.Batches, v.Batches)
		}
	}
	return snap
}

// limitedLists returns the list of a response that ends in each of the batches. One list per batch
// is only right if it is the same at the batch's first byte and at its last.
func (s *stager) limitedLists(partition int32, offset int64, batches []model.Batch) (lists [][]clientcase.AbortedTransaction) {
	list := func(maxBytes int) []clientcase.AbortedTransaction {
		return newResponse(s.fetchUpTo(partition, model.ReadCommitted, offset, maxBytes)).Aborted
	}
	size := 0
	for i, b := range batches {
		lists = append(lists, list(size+1))
		size += len(b.Raw)
		require.Equal(s.t, lists[i], list(size), "fetch at %d that ends in the batch at %d", offset, b.Base)
	}
	return lists
}

// endOffsets returns the end of each isolation level.
func endOffsets(snap clientcase.Snapshot) [2]int64 {
	return [2]int64{model.ReadUncommitted: snap.HighWatermark, model.ReadCommitted: snap.LastStableOffset}
}

// keepBatches stores each batch once, which is only right if every response has the same bytes.
func (s *stager) keepBatches(kept map[int64][]byte, batches []model.Batch) {
	for _, b := range batches {
		if kept[b.Base] == nil {
			kept[b.Base] = b.Raw
		}
		require.True(s.t, slices.Equal(kept[b.Base], b.Raw), "the batch at %d changed during the snapshot", b.Base)
	}
}

func newResponse(v *model.FetchObservation) (r clientcase.Response) {
	for _, b := range v.Batches {
		r.Batches = append(r.Batches, b.Base)
	}
	if !v.AbortedTxnsNull {
		r.Aborted = []clientcase.AbortedTransaction{}
	}
	for _, a := range v.AbortedTxns {
		r.Aborted = append(r.Aborted, clientcase.AbortedTransaction(a))
	}
	return r
}

// fetch returns a response with only whole batches.
func (s *stager) fetch(partition int32, isolation int8, offset int64) *model.FetchObservation {
	v := s.fetchUpTo(partition, isolation, offset, fetchBytes)
	require.Zero(s.t, v.PartialBytes, "bytes of a truncated batch")
	return v
}

// fetchUpTo returns a response with batches. It retries because a slow remote read has none.
func (s *stager) fetchUpTo(partition int32, isolation int8, offset int64, maxBytes int) (v *model.FetchObservation) {
	spec := kafkatest.FetchSpec{Topic: s.topic, Partition: partition, Offset: offset, Isolation: isolation, PartitionMaxBytes: int32(maxBytes)}
	kafkatest.Wait(s.t, fmt.Sprintf("batches for %+v", spec), func(context.Context) (string, bool) {
		response := s.cluster.FetchPartition(s.t, spec)
		v = model.NewFetchObservation(model.Partition{Index: partition}, &response)
		return fmt.Sprintf("error %v", kerr.ErrorForCode(v.ErrorCode)), v.ErrorCode == 0 && len(response.RecordBatches) > 0
	})
	require.Nil(s.t, v.ParseErr)
	return v
}

// readLog reads a partition at read_uncommitted.
func (s *stager) readLog(partition int32) *model.Log {
	var batches []model.Batch
	end := s.partitions[partition].end
	for offset := int64(0); offset < end; offset = batches[len(batches)-1].Last + 1 {
		batches = append(batches, s.fetch(partition, model.ReadUncommitted, offset).Batches...)
	}
	return model.NewLog(model.Partition{Index: partition}, 0, end, batches)
}

// recording returns the snapshots, with the outcome that the script gave each remaining record.
func (s *stager) recording() *clientcase.Recording {
	r := &clientcase.Recording{Kafka: s.cluster.Local().Version()}
	for i, state := range s.partitions {
		l := decodeSnapshot(s.t, int32(i), state.phases[len(state.phases)-1]).log
		remaining, err := l.DataOffsets(0, l.End)
		require.NoError(s.t, err)
		r.Partitions = append(r.Partitions, clientcase.Partition{
			Phases:    state.phases,
			Committed: intersect(remaining, state.committed),
			Aborted:   intersect(remaining, state.aborted),
			Log:       diagram(l),
		})
	}
	return r
}

// intersect returns the offsets of a that are in b, in the order of a.
func intersect(a, b []int64) []int64 {
	return slices.DeleteFunc(slices.Clone(a), func(offset int64) bool { return !slices.Contains(b, offset) })
}

// diagram is the model's diagram, with a note on each batch that compaction has reduced.
func diagram(l *model.Log) string {
	parts := make([]string, len(l.Batches))
	for i := range l.Batches {
		parts[i] = l.FormatRange(i, i+1)
		if b := &l.Batches[i]; !b.Control() && int64(b.Count) <= b.Last-b.Base {
			parts[i] += fmt.Sprintf(" (%d left)", b.Count)
		}
	}
	return strings.Join(parts, " | ")
}
