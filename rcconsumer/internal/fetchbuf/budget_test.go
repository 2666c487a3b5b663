package fetchbuf

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/testkit/batchtest"
)

func reserve(t *testing.T, b *Budget, size int64) *Lease {
	t.Helper()
	l, _ := b.Reserve(make(chan struct{}, 1), size, 0)
	require.NotNil(t, l)
	return l
}

func TestResponseIsBufferedUntilLastRelease(t *testing.T) {
	b, releases := NewBudget(100, -1, nil), 0
	l := reserve(t, b, 100)
	require.True(t, l.Fill(95))
	l.OnRelease = func() { releases++ }
	l.Retain()
	cf := CompletedFetch{Lease: l}
	cf.AddChunk(&Chunk{Charged: 5}, b)

	l.Release()
	require.EqualValues(t, 100, b.Buffered())
	require.True(t, b.Full())

	cf.Discard(b)
	require.Zero(t, b.Buffered())
	require.Equal(t, 1, releases)
}

func TestFetchersAreAdmittedInOrder(t *testing.T) {
	b := NewBudget(100, 1, nil)
	inFlight := reserve(t, b, 10)
	first, second := make(chan struct{}, 1), make(chan struct{}, 1)
	l, _ := b.Reserve(first, 10, 0)
	require.Nil(t, l)

	inFlight.Cancel()
	require.Len(t, first, 1)
	l, _ = b.Reserve(second, 10, 0)
	require.Nil(t, l)
	l, _ = b.Reserve(first, 10, 0)
	require.NotNil(t, l)
}

func TestOversizedResponseNeedsEmptyBufferOrReservation(t *testing.T) {
	require.True(t, reserve(t, NewBudget(100, -1, nil), 10).Fill(500))

	b := NewBudget(100, -1, nil)
	first := reserve(t, b, 10)
	require.True(t, first.Fill(10))
	require.False(t, reserve(t, b, 10).Fill(500))
	first.Release()
	large, _ := b.Reserve(make(chan struct{}, 1), 10, 500)
	require.True(t, reserve(t, b, 10).Fill(10))
	require.True(t, large.Fill(500))
}

func TestIndexEstimateIsCorrectedAfterScan(t *testing.T) {
	var log batchtest.Log
	for offset := range int64(1000) {
		if batch := batchtest.Data(offset, offset); offset < 10 {
			log = append(log, batch.Size(5000))
		} else {
			log = append(log, batch)
		}
	}
	part := log.Partition(nil)
	b := NewBudget(1<<20, -1, nil)
	l := reserve(t, b, 1<<20)
	l.Fill(l.RetainedSize(&kmsg.FetchResponse{Topics: []kmsg.FetchResponseTopic{{Partitions: []kmsg.FetchResponseTopicPartition{*part}}}}))
	l.ChargeIndex(part.RecordBatches, make([]pass.Kept, len(log)))
	require.InDelta(t, len(part.RecordBatches)+len(log)*indexEntrySize, b.Buffered(), 500)
	l.Release()
	require.Zero(t, b.Buffered())
}

func TestLiveRequestKeepsItsFetchersPlaceButHoldsUpNoOther(t *testing.T) {
	b := NewBudget(100, -1, nil)
	first, second := make(chan struct{}, 1), make(chan struct{}, 1)
	admits := func(wake chan struct{}) *Lease {
		l, _ := b.Reserve(wake, 100, 0)
		return l
	}
	require.Nil(t, b.ReserveLive(first, 3), "there is room")
	full := admits(first)
	require.True(t, full.Fill(100))
	require.Nil(t, admits(first))
	require.Nil(t, admits(second))

	live := b.ReserveLive(first, 3)
	full.Release()
	admits(second).Cancel()
	live.Cancel()
	require.Nil(t, admits(second))
	require.NotNil(t, admits(first))
}

func TestUndecidedBatchesBorrowHalfOfTheLimit(t *testing.T) {
	const mib = 1 << 20
	b := NewBudget(100*mib, -1, nil)
	require.EqualValues(t, 60*mib, b.UndecidedRoom(false))
	b.AddUndecided(59 * mib)
	require.Zero(t, b.UndecidedRoom(false))
	require.EqualValues(t, mib, b.UndecidedRoom(true))

	lease, _ := b.Reserve(make(chan struct{}, 1), 100*mib, 0)
	require.EqualValues(t, 51*mib, lease.Bytes())
	b.AddUndecided(-59 * mib)
	require.EqualValues(t, (10+49)*mib, b.UndecidedRoom(true), "only free bytes can be borrowed")
}
