package rcfilter_test

import (
	"runtime"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcfilter"
)

// hiddenMarkers has an aborted and a committed transaction, whose markers at 1 and 4 are never served.
func hiddenMarkers(t *testing.T) *partitionLog {
	l := logOf(t, batchtest.Data(0, 0).Txn(7), batchtest.Data(2, 3).Txn(8))
	l.list = batchtest.Aborted(7, 0)
	l.lso = 5
	l.hw = 5
	return l
}

func TestBrokerThatHidesMarkers(t *testing.T) {
	c := newClient(rcfilter.Config{HidesMarkers: true, Warn: func(err error) { t.Error(err) }}, hiddenMarkers(t))
	c.rounds(3)
	require.NoError(t, c.errs[0])
	require.Equal(t, []int64{2, 3}, c.offsets[0])
}

func TestStallAtHiddenMarkersNamesTheSetting(t *testing.T) {
	for name, busy := range map[string]bool{"alone": false, "beside a busy partition": true} {
		t.Run(name, func(t *testing.T) {
			other := logOf(t)
			c := newClient(rcfilter.Config{}, hiddenMarkers(t), other)
			for offset := int64(0); offset < 600 && c.errs[0] == nil; offset++ { // 6 s of responses with records
				if busy {
					other.append(t, batchtest.Data(offset, offset))
				}
				c.rounds(1)
			}
			require.ErrorIs(t, c.errs[0], rcfilter.ErrRetry)
			require.ErrorContains(t, c.errs[0], "set Config.HidesMarkers")
			require.NoError(t, c.errs[1])
		})
	}
}

// The broker's list omits the aborted transaction, and the consumers behind the proxy get no list at all.
func TestProxyPassesOnCommittedBatchesAndAllMarkers(t *testing.T) {
	upstream := logOf(t, append(largeTxn(8), batchtest.Data(8, 9).Txn(8).Codec(batchtest.Zstd), batchtest.Abort(10, 7), batchtest.Data(11, 11), batchtest.Commit(12, 8))...)
	var passedOn []byte
	proxy := newClient(rcfilter.Config{}, upstream)
	proxy.take = func(f *rcfilter.Filter) {
		for b := range f.Batches() {
			passedOn = append(passedOn, b.Bytes()...)
		}
	}
	proxy.rounds(5)
	require.EqualValues(t, 13, proxy.filters[0].Position())

	downstream := logOf(t)
	downstream.appendBytes(t, passedOn)
	require.Len(t, downstream.batches, 4)
	behind := newClient(rcfilter.Config{Offset: 8, RequireMarkers: true}, downstream)
	behind.rounds(1)
	require.Equal(t, []int64{8, 9, 11}, behind.offsets[0])

	withKgo, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{IsolationLevel: kgo.ReadCommitted()}, new(downstream.fetch(0, true)), kgo.DefaultDecompressor(), nil)
	require.Len(t, withKgo.Records, 3)
}

func liveHeap() int64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// The list omits each transaction, so a wait that ended early would leak it.
func TestHeapOfManyWaitsAtOnce(t *testing.T) {
	const batches = 28 // 7 MiB
	waits := 200
	if testing.Short() {
		waits = 20
	}
	log := logOf(t, append(largeTxn(batches), batchtest.Abort(batches, 7), batchtest.Data(batches+1, batches+1))...)
	before := liveHeap()
	c := newClient(rcfilter.Config{}, slices.Repeat([]*partitionLog{log}, waits)...)
	c.rounds(8)
	require.Empty(t, c.offsets[0], "it still waits")
	require.Less(t, liveHeap()-before, int64(waits)<<30/200)

	c.rounds(20)
	for i := range waits {
		require.NoError(t, c.errs[i])
		require.Equal(t, []int64{batches + 1}, c.offsets[i])
	}
	require.Less(t, liveHeap()-before, int64(waits)<<16, "no copy is left")
	runtime.KeepAlive(c)
}

func TestBatchesBeyondBufferBytesAreDownloadedTwice(t *testing.T) {
	const batches, size = 32, 8 << 20
	for bufferBytes, want := range map[int]float64{0: 1.5, 2 * size: 1} {
		log := logOf(t, append(largeTxn(batches), batchtest.Commit(batches, 7))...)
		c := newClient(rcfilter.Config{BufferBytes: bufferBytes}, log)
		c.rounds(30)
		require.Len(t, c.offsets[0], batches)
		require.InDelta(t, want, float64(log.servedBytes)/size, 0.1, "BufferBytes %d", bufferBytes)
	}
}

func TestTenThousandPartitionsShareAFetch(t *testing.T) {
	const partitions = 10_000
	logs := []*partitionLog{
		logOf(t, batchtest.Data(0, 0).Txn(7), batchtest.Abort(1, 7), batchtest.Data(2, 2)),
		logOf(t, batchtest.Data(0, 1).Txn(7), batchtest.Commit(2, 7)),
		logOf(t),
	}
	want := [][]int64{{2}, {0, 1}, nil}
	c := newClient(rcfilter.Config{}, slices.Repeat(logs, partitions)[:partitions]...)
	c.rounds(2)
	for i := range partitions {
		require.NoError(t, c.errs[i])
		require.Equal(t, want[i%len(logs)], c.offsets[i])
	}
}

func TestStartAboveTheLSOAsksForAPause(t *testing.T) {
	log := logOf(t, batchtest.Data(0, 0).Txn(7), batchtest.Data(1, 2), batchtest.Data(3, 3).Txn(7))
	log.lso = 0
	c := newClient(rcfilter.Config{Offset: 2}, log)
	c.rounds(1)
	require.ErrorIs(t, c.errs[0], rcfilter.ErrRetry, "the broker responds at once, so the caller would spin")
	require.Empty(t, c.offsets[0])
	require.EqualValues(t, 2, c.filters[0].Position())

	log.append(t, batchtest.Abort(4, 7))
	c.rounds(1)
	require.Equal(t, []int64{2}, c.offsets[0])
	require.EqualValues(t, 5, c.filters[0].Position())
}

func TestPositionStaysBelowAnEmptyCompactedTail(t *testing.T) {
	log := logOf(t, batchtest.Data(0, 1))
	log.lso = 10
	log.hw = 10
	c := newClient(rcfilter.Config{}, log)
	c.rounds(50)
	require.NoError(t, c.errs[0])
	require.EqualValues(t, 2, c.filters[0].Position(), "slow tiered storage responds alike")

	log.append(t, batchtest.Data(10, 10))
	c.rounds(2)
	require.Equal(t, []int64{0, 1, 10}, c.offsets[0])
}

// Producer 8 holds the LSO below the marker of producer 7.
func TestMarkerBeyondTheLSO(t *testing.T) {
	for _, test := range []struct {
		marker batchtest.Batch
		want   []int64
	}{{batchtest.Commit(3, 7), []int64{0, 1}}, {batchtest.Abort(3, 7), []int64{1}}} {
		log := logOf(t, batchtest.Data(0, 0).Txn(7), batchtest.Data(1, 1), batchtest.Data(2, 2).Txn(8), test.marker)
		log.lso = 2
		c := newClient(rcfilter.Config{}, log)
		c.rounds(2)
		require.NoError(t, c.errs[0])
		require.Equal(t, test.want, c.offsets[0])
		require.EqualValues(t, 2, c.filters[0].Position())
	}
}
