package markerwait_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/stated"
	"example.com/readcommitted/internal/testkit/batchtest"
)

// These tests give a Wait chosen responses, each with an empty list of aborted transactions.

const ampleRoom = 1 << 20

func plainAt(offset int64) batchtest.Batch { return batchtest.Data(offset, offset) }

func txnAt(offset, producer int64) batchtest.Batch { return plainAt(offset).Txn(producer) }

// newWaitReader begins at offset 0, far below the LSO.
func newWaitReader(room int) *waitReader {
	return &waitReader{in: markerwait.Input{LastStableOffset: 100, HighWatermark: 100, Room: room}}
}

func (w *waitReader) receive(response ...batchtest.Entry) pass.Result {
	return w.receiveBytes(batchtest.Log(response).Bytes())
}

func (w *waitReader) receiveBytes(records []byte) pass.Result {
	res := w.scanner.Scan(w.options(), records, nil)
	w.next = res.Next
	return res
}

func (w *waitReader) empty() (misses int) {
	w.in.Position = w.next
	return w.wait.Empty(w.next, &w.in)
}

func (w *waitReader) fetchOffset() int { return int(w.wait.FetchOffset(w.next)) }

// withBadCRC corrupts the last batch.
func withBadCRC(response ...batchtest.Entry) []byte {
	records := batchtest.Log(response).Bytes()
	records[len(records)-1] ^= 1
	return records
}

// While other producers write, no look-ahead is empty.
func TestLookAheadWithRecordsCountsAsAMiss(t *testing.T) {
	w := newWaitReader(ampleRoom)
	w.in.LastStableOffset = 2
	w.in.HighWatermark = 3
	w.receive(txnAt(0, 7), plainAt(1))
	require.True(t, w.wait.LooksAhead())

	require.Equal(t, 1, w.receive(plainAt(2)).Wait.Misses)
	_, missing := w.wait.Missing(w.next)
	require.True(t, missing)
	require.Zero(t, w.fetchOffset(), "compaction may have removed the batch")

	w.receive(txnAt(0, 7))
	require.Equal(t, 3, w.fetchOffset(), "the offsets in between have no marker")

	w.in.LastStableOffset = 5
	w.in.HighWatermark = 5
	w.receive(batchtest.Commit(3, 7))
	w.receive(plainAt(1), plainAt(2), batchtest.Commit(3, 7), txnAt(4, 7))
	require.Equal(t, 1, w.empty(), "the next transaction has its own count")
}

// The entry covers two transactions, and the log has ended without the marker of only the first.
func TestMissLetsNoEntryDecideTheNextTransaction(t *testing.T) {
	w := newWaitReader(ampleRoom)
	w.entries = []stated.Outcome{{ProducerID: 7, Last: 9, Committed: true}}
	w.receive(txnAt(0, 7))
	w.empty()
	require.Equal(t, 1, w.empty())

	require.Empty(t, bases(w.receive(txnAt(0, 7), batchtest.Abort(1, 7), txnAt(2, 7))))
	require.Empty(t, bases(w.receive(batchtest.Abort(3, 7))))
	require.EqualValues(t, 3, w.next, "the marker has dropped the copy")
}

func TestEmptyResponseEndsTheWaitForARemovedBatch(t *testing.T) {
	w := newWaitReader(ampleRoom)
	w.receive(txnAt(0, 7))
	require.Zero(t, w.empty())
	require.True(t, w.wait.LooksAhead())
	require.Equal(t, 1, w.empty())

	w.empty() // at the batch's own offset
	_, missing := w.wait.Missing(0)
	require.False(t, missing)
}

func TestIdlePartitionFreesItsOutcomes(t *testing.T) {
	w := newWaitReader(ampleRoom)
	w.receive(txnAt(0, 7), batchtest.Commit(1, 7))
	require.Positive(t, w.wait.Bytes())
	w.empty()
	require.Zero(t, w.wait.Bytes())
}

func TestCorruptBatchIsReportedAfterTheSkimmedRecords(t *testing.T) {
	w := newWaitReader(0)
	w.receive(txnAt(0, 7))
	res := w.receiveBytes(withBadCRC(plainAt(1)))
	var cause *batchdecode.Error
	require.ErrorAs(t, res.Err, &cause)
	require.EqualValues(t, -1, cause.LastOffset, "it may be the marker")

	res = w.receiveBytes(withBadCRC(batchtest.Commit(1, 7), plainAt(2)))
	require.NoError(t, res.Err, "a seek past the corrupt batch would lose offset 0")
	require.Zero(t, w.fetchOffset())

	res = w.receiveBytes(withBadCRC(txnAt(0, 7), batchtest.Commit(1, 7), plainAt(2)))
	require.Equal(t, []int64{0}, bases(res))
	require.Error(t, res.Err)
}

func TestMarkerAfterAGapDecidesOnAnyReplica(t *testing.T) {
	for replica := range int32(2) {
		w := newWaitReader(ampleRoom)
		w.in.Replica = replica
		w.receive(txnAt(0, 7))
		require.Empty(t, w.receive(batchtest.Commit(2, 7)).Kept, "the batch must be read again")
		require.Equal(t, []int64{0}, bases(w.receive(txnAt(0, 7))), "replica %d", replica)
	}
}

// The first replica lacks the abort marker at offset 1.
func TestMarkerOfAnotherReplicaInAGapDecides(t *testing.T) {
	w := newWaitReader(0)
	w.receive(txnAt(0, 7), plainAt(2), plainAt(3))

	w.in.Replica = 1
	w.wait.Drop()
	require.Empty(t, w.receive(txnAt(0, 7), batchtest.Abort(1, 7)).Kept)
	require.Equal(t, 2, w.fetchOffset())
}

func TestWaitDelaysTheBatchesThatItFetchesAgain(t *testing.T) {
	w := newWaitReader(0)
	require.False(t, w.wait.Delays(w.next))
	w.receive(txnAt(0, 7))
	w.receive(batchtest.Commit(1, 7))
	require.False(t, w.wait.Pending())
	require.True(t, w.wait.Delays(w.next))
	w.receive(txnAt(0, 7), batchtest.Commit(1, 7))
	require.False(t, w.wait.Delays(w.next))
}

func TestBatchWhoseMarkerIsGoneIsUndecidable(t *testing.T) {
	for name, test := range map[string]struct {
		after       batchtest.Log
		undecidable bool
	}{
		"an emptied marker":           {after: batchtest.Log{batchtest.EmptyControl(1, 7)}, undecidable: true},
		"a later epoch after a gap":   {after: batchtest.Log{txnAt(2, 7).Epoch(2), batchtest.Commit(3, 7).Epoch(3)}, undecidable: true},
		"a later epoch without a gap": {after: batchtest.Log{txnAt(1, 7).Epoch(2), batchtest.Commit(2, 7).Epoch(3)}, undecidable: true},
		"an earlier epoch":            {after: batchtest.Log{txnAt(1, 7).Epoch(0), batchtest.Commit(2, 7).Epoch(2)}, undecidable: true},
		"a later commit after a gap":  {after: batchtest.Log{batchtest.Commit(2, 7).Epoch(3)}, undecidable: true},
		"the same without a gap":      {after: batchtest.Log{batchtest.Commit(1, 7).Epoch(3)}},
	} {
		w, log := newWaitReader(0), append(batchtest.Log{txnAt(0, 7).Epoch(1)}, test.after...)
		res := w.receive(log...)
		require.Nil(t, res.Wait.Undecidable, name)
		require.Equal(t, test.undecidable, len(res.Kept) == 0, name)
		require.Equal(t, test.undecidable, w.receive(log...).Wait.Undecidable != nil, name)
	}
}

func TestFindingThatASecondReadDisprovesIsForgotten(t *testing.T) {
	w := newWaitReader(0)
	for range 2 {
		w.next = 0
		w.wait.ForgetEnded(func(int64) bool { return true })
		require.Nil(t, w.receive(txnAt(0, 7), batchtest.Abort(3, 7)).Wait.Undecidable)
		require.Zero(t, w.fetchOffset())
		require.Len(t, w.receive(txnAt(0, 7), batchtest.Commit(1, 7)).Kept, 1)
	}
}

func TestSeenBatchesWaitAsFarAsTheyFit(t *testing.T) {
	log := batchtest.Log{txnAt(0, 7).Size(5000), txnAt(1, 7).Size(5000), plainAt(2)}
	w := newWaitReader(7000)
	w.receive(log...)
	w.wait.Drop()
	w.receive(log[:2]...)
	require.Equal(t, []int64{0}, bases(w.receive(batchtest.Commit(3, 7))))
	require.Equal(t, 1, w.fetchOffset())
}

func TestMarkerFetchedByNameOverrulesTheListAfterOneMoreRead(t *testing.T) {
	log := batchtest.Log{txnAt(0, 7), txnAt(1, 7), batchtest.Abort(2, 7)}
	for room, want := range map[int][]int{
		ampleRoom: {0, 1, 2, 0, 1, 2},
		0:         {0, 1, 2, 0, 0, 1, 2, 0, 1, 2}, // the batches are compared with the list when they are fetched again
	} {
		w := newWaitReader(room)
		w.in.ByName = true
		var fetched []int
		anomalies := 0
		for w.next < 3 && len(fetched) < 20 {
			fetched = append(fetched, w.fetchOffset())
			res := w.receive(log[w.fetchOffset()])
			require.Empty(t, res.Kept)
			anomalies += len(res.Anomalies)
		}
		require.Equal(t, want, fetched)
		require.Equal(t, 1, anomalies, "one for the transaction")
	}
}

func TestShortTailWithoutRoomIsFetchedAgainWithItsMarker(t *testing.T) {
	response := batchtest.Log{plainAt(0).Size(1000), txnAt(1, 7)}
	w := newWaitReader(0)
	w.receive(response...)
	require.Equal(t, 1, w.fetchOffset())

	w = newWaitReader(0)
	w.in.LastStableOffset = 2
	w.receive(response...)
	require.True(t, w.wait.LooksAhead(), "the marker is beyond the LSO")

	w = newWaitReader(0)
	w.receive(response[0], response[1], plainAt(2))
	w.next = 0
	w.wait.Drop()
	w.receive(response...)
	require.Equal(t, 3, w.fetchOffset(), "an earlier read has found no marker up to there")
}

func TestGapBeforeTheMarkerFreesTheWaitingBatches(t *testing.T) {
	w := newWaitReader(ampleRoom)
	w.receive(txnAt(0, 7).Size(5000))
	require.Greater(t, w.wait.Bytes(), 5000)
	w.receive(plainAt(2))
	require.Less(t, w.wait.Bytes(), 5000)
}

func TestSeekPastAMarkerJoinsNoTwoTransactions(t *testing.T) {
	w := newWaitReader(0)
	w.receive(txnAt(0, 7))
	w.next = 2
	w.wait.Drop()
	w.receive(txnAt(2, 7), batchtest.Abort(3, 7))

	w.next = 0
	res := w.receive(txnAt(0, 7), batchtest.Commit(1, 7))
	require.Nil(t, res.Wait.Undecidable)
	require.Len(t, res.Kept, 1)
}

// The bookmark is at offset 6, after a gap at offset 4:
//
//	producer 7    =         C
//	producer 8      = C =     C
func TestBookmarkAppliesOnlyToTheTransactionThatWasOpen(t *testing.T) {
	log := batchtest.Log{txnAt(0, 7), txnAt(1, 8), batchtest.Commit(2, 8), txnAt(3, 8).Size(5000), batchtest.Commit(5, 7), batchtest.Commit(6, 8)}
	goBack := func() *waitReader {
		w := newWaitReader(0)
		w.receive(log[0])
		w.receive(log[1:5]...)
		w.receive(log[0])
		w.wait.ForgetEnded(func(int64) bool { return true })
		w.receive(log[1])
		require.Equal(t, 2, w.fetchOffset(), "the marker precedes the bookmark")
		w.receive(log[2])
		return w
	}

	w := goBack()
	w.in.Room = ampleRoom
	w.receive(log[1:4]...)
	require.Equal(t, 6, w.fetchOffset())
	require.Less(t, w.wait.Bytes(), 5000, "a copy before the gap is useless")

	w = goBack()
	w.receive(log[1:]...)
	w.empty() // frees the waits
	w.wait.ForgetEnded(func(int64) bool { return true })
	require.Zero(t, w.wait.Bytes(), "the bookmark has been passed")
}

func TestWaitingBatchOutlastsTheMemoryOfItsResponse(t *testing.T) {
	w := newWaitReader(ampleRoom)
	response := txnAt(0, 7).Bytes()
	w.receiveBytes(response)
	clear(response)

	res := w.receive(batchtest.Commit(1, 7))
	require.Len(t, res.Kept, 1)
	require.Equal(t, txnAt(0, 7).Bytes(), res.Kept[0].Batch.Bytes())
}

func TestCompressedLegacyMessageStartsAtItsFirstRecord(t *testing.T) {
	wrapper, _, err := batchdecode.Next(batchtest.MessageV1(10, 19).Codec(batchtest.Gzip).Bytes())
	require.NoError(t, err)
	require.EqualValues(t, 10, pass.StartOf(wrapper, 10))
}

func TestLimitedWaitReadsOnAfterASeekBack(t *testing.T) {
	w := newWaitReader(ampleRoom)
	w.wait = *markerwait.NewLimited(1 << 20)
	w.receive(txnAt(0, 7), plainAt(1), batchtest.Commit(2, 7))
	w.empty()

	w.next = 0
	w.in.Position = 0
	w.receive(txnAt(0, 7), plainAt(1))
	require.Equal(t, 2, w.fetchOffset())
}

func TestTimeOfARefillCountsAgainAfterASeek(t *testing.T) {
	for name, seek := range map[string]func(*markerwait.Wait){"seek": (*markerwait.Wait).Drop, "new log": func(w *markerwait.Wait) { w.Forget(0) }} {
		w := newWaitReader(ampleRoom)
		w.wait = *markerwait.NewLimited(1 << 20)
		pace := func() markerwait.Pace { return w.wait.Tick(w.next, markerwait.Tick{Pace: markerwait.Reading}) }
		w.receive(txnAt(0, 7), txnAt(1, 7), txnAt(2, 7))
		w.wait.GiveWay()
		w.wait.Refill()
		w.receive(txnAt(0, 7))
		require.Equal(t, markerwait.Stopped, pace(), "%s: it repeats a read for a reason of its own", name)

		seek(&w.wait)
		w.receive(txnAt(0, 7))
		require.Equal(t, markerwait.Reading, pace(), name)
	}
}

// bases returns the base offsets of the kept batches.
func bases(res pass.Result) (offsets []int64) {
	for _, k := range res.Kept {
		offsets = append(offsets, k.Batch.BaseOffset())
	}
	return offsets
}
