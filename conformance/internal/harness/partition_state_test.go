package harness

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/model"
)

// newOfflineT returns a T that tracks partition state but has no cluster.
func newOfflineT() *T {
	return &T{
		run: &Runner{}, Case: &Case{ID: "T-01", Class: Must}, partitionStates: map[model.Partition]*partitionState{},
	}
}

var p0 = model.Partition{Topic: "t", Index: 0}

// producerInTxn returns a producer with an ongoing transaction.
func (t *T) producerInTxn(name string, id int64) *Producer {
	w := t.NewUninitializedProducer(name, time.Minute)
	w.startEpoch(id, 0)
	w.MarkTxnStarted()
	return w
}

func openTxnOffsets(t *T) (offsets []int64) {
	now := time.Now()
	for _, open := range t.OpenTxnsDuring(p0, now, now) {
		offsets = append(offsets, open.First)
	}
	return offsets
}

func TestOpenTxnsHoldBackLSO(t *testing.T) {
	tr := newOfflineT()
	a, b := tr.producerInTxn("a", 7), tr.producerInTxn("b", 8)
	a.trackWrite(p0, 3, time.Now())
	b.trackWrite(p0, 5, time.Now())
	a.trackWrite(p0, 6, time.Now())
	require.Equal(t, []int64{3, 5}, openTxnOffsets(tr), "each transaction starts at its first batch")
	require.EqualValues(t, 3, tr.expectedLSO(p0))

	before, idle := tr.idleState(p0)
	require.True(t, idle)
	tr.MarkTxnEnding("a")
	require.Equal(t, []int64{5}, openTxnOffsets(tr))
	require.EqualValues(t, 3, tr.expectedLSO(p0), "the LSO stays until the marker is written")
	after, idle := tr.idleState(p0)
	require.False(t, idle, "a marker is in flight")
	require.NotEqual(t, before, after)
}

// A transaction constrains a response only if it was open for the whole round
// trip.
func TestOpenDuringRequiresWholeInterval(t *testing.T) {
	at := time.Now()
	later := func(n int) time.Time { return at.Add(time.Duration(n) * time.Second) }
	p := openTxn{acked: later(1), ended: later(5), expires: later(60)}
	for _, c := range []struct {
		from, to int
		want     bool
	}{{2, 4, true}, {0, 4, false}, {1, 4, false}, {2, 5, false}, {2, 6, false}} {
		require.Equal(t, c.want, p.openDuring(later(c.from), later(c.to)), "%+v", c)
	}
	p.ended = time.Time{}
	require.True(t, p.openDuring(later(2), later(59)))
	require.False(t, p.openDuring(later(2), later(60)), "the transaction may have timed out")
	p.empty = true
	require.False(t, p.openDuring(later(2), later(4)))
}

// The transaction timeout runs from the transaction's first request.
func TestNearlyExpiredTxnIsNotAssumedOpen(t *testing.T) {
	tr := newOfflineT()
	w := tr.producerInTxn("a", 7)
	w.TxnStart = time.Now().Add(-58 * time.Second)
	w.trackWrite(p0, 3, time.Now())
	require.Empty(t, openTxnOffsets(tr), "the timeout has almost elapsed")
	_, idle := tr.idleState(p0)
	require.False(t, idle)
}

func TestDuplicateBatchesOpenNoTxn(t *testing.T) {
	tr := newOfflineT()
	w := tr.producerInTxn("a", 7)
	w.trackWrite(p0, 3, time.Now())
	w.trackWrite(p0, 4, time.Now())
	tr.MarkTxnEnding("a")
	w.startEpoch(7, 1)
	w.MarkTxnStarted()
	w.trackWrite(p0, 3, time.Now())
	w.trackWrite(p0, 4, time.Now())
	require.Empty(t, openTxnOffsets(tr), "a duplicate batch keeps its original offset")
	w.trackWrite(p0, -1, time.Now())
	require.Empty(t, openTxnOffsets(tr), "the broker returned no offset")
	w.trackWrite(p0, 9, time.Now())
	require.Equal(t, []int64{9}, openTxnOffsets(tr))
}

// A write that was in flight when EndTxn was sent may belong to the ended
// transaction.
func TestWriteConcurrentWithEndTxn(t *testing.T) {
	tr := newOfflineT()
	w := tr.producerInTxn("a", 7)
	sent := time.Now()
	time.Sleep(time.Millisecond)
	tr.MarkTxnEnding("a")
	w.trackWrite(p0, 3, sent)
	require.Empty(t, openTxnOffsets(tr))
	_, idle := tr.idleState(p0)
	require.False(t, idle)

	w = tr.producerInTxn("b", 8)
	w.MarkPartitionsAdded(p0)
	sent = time.Now()
	time.Sleep(time.Millisecond)
	tr.MarkTxnEnding("b")
	w.trackWrite(p0, 5, sent)
	require.Empty(t, openTxnOffsets(tr))
}

// A partition added to a transaction may get a marker even if no record was
// written to it.
func TestPartitionAddedWithoutWrites(t *testing.T) {
	tr := newOfflineT()
	w := tr.producerInTxn("a", 7)
	undo := w.MarkPartitionsAdded(p0)
	require.Empty(t, openTxnOffsets(tr))
	require.EqualValues(t, -1, tr.expectedLSO(p0))
	_, idle := tr.idleState(p0)
	require.True(t, idle)
	tr.MarkTxnEnding("a")
	_, idle = tr.idleState(p0)
	require.False(t, idle, "the marker occupies an offset")
	undo()
	_, idle = tr.idleState(p0)
	require.False(t, idle, "undo has no effect after EndTxn")

	other := model.Partition{Topic: "t", Index: 1}
	w = tr.producerInTxn("b", 8)
	w.MarkPartitionsAdded(other)()
	tr.MarkTxnEnding("b")
	_, idle = tr.idleState(other)
	require.True(t, idle, "the coordinator rejected AddPartitionsToTxn")
}

func TestAddPartitionsAndWriteTrackOneTxn(t *testing.T) {
	tr := newOfflineT()
	w := tr.producerInTxn("a", 7)
	w.MarkPartitionsAdded(p0)
	w.trackWrite(p0, 3, time.Now())
	w.MarkPartitionsAdded(p0)
	require.Len(t, tr.partitionStates[p0].openTxns, 1)
	require.Equal(t, []int64{3}, openTxnOffsets(tr))
}

func TestUnresolvedWritePreventsIdle(t *testing.T) {
	tr := newOfflineT()
	tr.BeginWrite(p0)
	_, idle := tr.idleState(p0)
	require.False(t, idle)
	tr.EndWrite(p0, nil)
	_, idle = tr.idleState(p0)
	require.True(t, idle)
	tr.MarkWriteIndeterminate(p0)
	_, idle = tr.idleState(p0)
	require.False(t, idle)
}

// A recreated topic must not inherit the state of the deleted topic.
func TestMarkDeletedResetsPartitionState(t *testing.T) {
	t.Parallel()
	tr := newOfflineT()
	w := tr.producerInTxn("x", 7)
	w.trackWrite(p0, 0, w.TxnStart)
	tr.recordFetch(&model.FetchObservation{Partition: p0, HighWatermark: 9})
	tr.MarkDeleted(p0)
	require.Negative(t, tr.expectedLSO(p0), "the new topic has no open transaction")
	require.Len(t, slices.Collect(maps.Keys(tr.partitionStates)), 2)
	require.NotEqual(t, p0, tr.fetches[0].Partition)
	require.Empty(t, tr.livePartitions(), "the deleted topic cannot be read")
}
