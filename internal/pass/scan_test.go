package pass_test

import (
	"runtime"
	"testing"
	"weak"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/testkit/batchtest"
)

func TestScanPositionsAndCounts(t *testing.T) {
	size := func(entries ...batchtest.Entry) int64 { return int64(len(batchtest.Log(entries).Bytes())) }
	plain := func(base, last int64) batchtest.Batch { return batchtest.Data(base, last) }
	txn := func(base, last int64) batchtest.Batch { return batchtest.Data(base, last).Txn(7) }
	for _, tt := range []struct {
		name string
		log  batchtest.Log
		list []int64
		o    pass.Options

		kept   []int64 // base offsets
		next   int64
		epoch  int32
		counts pass.Counts
	}{
		{
			name: "empty response keeps the position",
			o:    pass.Options{Offset: 5},
			next: 5, epoch: -1,
		},
		{
			name: "delivered, aborted and control batches",
			log:  batchtest.Log{plain(0, 1), txn(2, 4), batchtest.Abort(5, 7), txn(6, 6), batchtest.Commit(7, 7)},
			list: []int64{7, 2},
			kept: []int64{0, 6}, next: 8,
			counts: pass.Counts{
				AbortedBatches: 1, AbortedRecords: 3, AbortedBytes: size(txn(2, 4)), ControlBatches: 2,
			},
		},
		{
			name: "read_uncommitted keeps aborted data",
			log:  batchtest.Log{txn(0, 1), batchtest.Abort(2, 7)},
			list: []int64{7, 0},
			o:    pass.Options{ReadUncommitted: true},
			kept: []int64{0}, next: 3,
			counts: pass.Counts{ControlBatches: 1},
		},
		{
			name: "KeepControl keeps control batches",
			log:  batchtest.Log{txn(0, 1), batchtest.Abort(2, 7)},
			list: []int64{7, 0},
			o:    pass.Options{KeepControl: true},
			kept: []int64{2}, next: 3,
			counts: pass.Counts{
				AbortedBatches: 1, AbortedRecords: 2, AbortedBytes: size(txn(0, 1)), ControlBatches: 1,
			},
		},
		{
			name: "KeepControl with read_uncommitted",
			log:  batchtest.Log{txn(0, 1), batchtest.Commit(2, 7)},
			o:    pass.Options{KeepControl: true, ReadUncommitted: true},
			kept: []int64{0, 2}, next: 3,
			counts: pass.Counts{ControlBatches: 1},
		},
		{
			name: "batches below the fetch offset are filtered but not counted",
			log:  batchtest.Log{txn(0, 1), batchtest.Abort(2, 7), txn(3, 3), batchtest.Commit(4, 7)},
			list: []int64{7, 0},
			o:    pass.Options{Offset: 3},
			kept: []int64{3}, next: 5,
			counts: pass.Counts{ControlBatches: 1},
		},
		{
			name: "batch containing the fetch offset is counted in full",
			log:  batchtest.Log{plain(0, 9)},
			o:    pass.Options{Offset: 9},
			kept: []int64{0}, next: 10,
		},
		{
			name: "fetch offset after all batches is unchanged",
			log:  batchtest.Log{plain(0, 9)},
			o:    pass.Options{Offset: 10},
			next: 10, epoch: -1,
		},
		{
			name: "truncated batch ends the scan",
			log:  batchtest.Log{plain(0, 1).LeaderEpoch(3), plain(2, 3).LeaderEpoch(4).Cut(1)},
			kept: []int64{0}, next: 2, epoch: 3,
		},
		{
			name: "single truncated batch keeps the position",
			log:  batchtest.Log{plain(0, 1).Cut(1)},
			next: 0, epoch: -1,
		},
		{
			name: "empty batches advance the position but are not kept",
			log:  batchtest.Log{batchtest.Empty(0, 4).LeaderEpoch(1), plain(5, 5).LeaderEpoch(2), batchtest.Empty(6, 9).LeaderEpoch(5)},
			kept: []int64{5}, next: 10, epoch: 5,
		},
		{
			name: "empty aborted batch is dropped",
			log:  batchtest.Log{batchtest.Empty(0, 4).Txn(7), batchtest.Abort(5, 7)},
			list: []int64{7, 0},
			next: 6,
			counts: pass.Counts{
				AbortedBatches: 1, AbortedBytes: size(batchtest.Empty(0, 4)), ControlBatches: 1,
			},
		},
		{
			name: "empty control batch advances the position but is not kept",
			log:  batchtest.Log{plain(0, 0), batchtest.EmptyControl(1, 7)},
			o:    pass.Options{KeepControl: true},
			kept: []int64{0}, next: 2,
			counts: pass.Counts{ControlBatches: 1},
		},
		{
			name: "offset gaps are skipped",
			log:  batchtest.Log{plain(3, 4), plain(10, 12).Keep(11)},
			o:    pass.Options{Offset: 1},
			kept: []int64{3, 10}, next: 13,
		},
		{
			name: "legacy messages are kept",
			log:  batchtest.Log{batchtest.MessageV0(0, 0), batchtest.MessageV1(1, 3).Codec(batchtest.Gzip)},
			kept: []int64{0, 3}, next: 4, epoch: -1,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			res := scan(tt.o, tt.log, tt.list...)
			require.NoError(t, res.Err)
			require.Equal(t, tt.kept, bases(res))
			require.Equal(t, tt.next, res.Next)
			require.Equal(t, tt.epoch, res.NextEpoch)
			require.Equal(t, tt.counts, res.Counts)
			require.Empty(t, res.Anomalies)
			for _, k := range res.Kept {
				require.GreaterOrEqual(t, k.From, tt.o.Offset)
				require.LessOrEqual(t, k.From, k.Batch.LastOffset())
				require.Equal(t, k.Batch.IsControl(), k.Control)
			}
		})
	}
}

func TestScanStopsAtInvalidBatch(t *testing.T) {
	first := batchtest.Data(0, 1).LeaderEpoch(4)
	third := batchtest.Data(4, 5)
	for _, tt := range []struct {
		name   string
		second batchtest.Entry
		class  error
		base   int64
		last   int64
	}{
		{"crc", batchtest.Data(2, 3).Flip(-1), batchdecode.ErrCorrupt, 2, 3},
		{"magic", batchtest.Data(2, 3).OverrideMagic(3), batchdecode.ErrUnsupported, 2, -1},
		{"length", batchtest.Data(2, 3).OverrideLength(5), batchdecode.ErrCorrupt, 2, -1},
		{"last offset below base offset", batchtest.Data(2, 3).OverrideLastOffsetDelta(-1), batchdecode.ErrCorrupt, 2, -1},
		{"base offset repeats the previous batch's", batchtest.Data(0, 3), batchdecode.ErrCorrupt, 0, 3},
		{"base offset inside the previous batch", batchtest.Data(1, 3), batchdecode.ErrCorrupt, 1, 3},
		{"control key", batchtest.ControlBatch(2, 7, []byte{0, 0, 0}, nil), batchdecode.ErrCorrupt, 2, 2},
		{"control records", batchtest.Abort(2, 7).OverrideCount(9), batchdecode.ErrCorrupt, 2, 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			res := scan(pass.Options{}, batchtest.Log{first, tt.second, third})
			require.ErrorIs(t, res.Err, tt.class)
			base, last := pass.BatchOffsets(res.Err)
			require.Equal(t, tt.base, base)
			require.Equal(t, tt.last, last)
			require.Equal(t, []int64{0}, bases(res))
			require.EqualValues(t, 2, res.Next)
			require.EqualValues(t, 4, res.NextEpoch)
		})
	}
}

func TestScanIgnoresMarkerAfterCorruptBatch(t *testing.T) {
	data, broken, marker := batchtest.Data(0, 1).Txn(7), batchtest.Data(2, 2).Flip(-1), batchtest.Abort(3, 7)
	res := scan(pass.Options{}, batchtest.Log{data, broken, marker})
	require.Equal(t, []int64{0}, bases(res))
	require.Empty(t, res.Anomalies)
	res = scan(pass.Options{}, batchtest.Log{data, batchtest.Data(2, 2), marker})
	require.Equal(t, []int64{2}, bases(res), "without corruption the marker must apply")
}

func TestScanSkipCRC(t *testing.T) {
	l := batchtest.Log{batchtest.Data(0, 1).Set(17, 1, 2, 3, 4)}
	require.ErrorIs(t, scan(pass.Options{}, l).Err, batchdecode.ErrCorrupt)
	res := scan(pass.Options{SkipCRC: true}, l)
	require.NoError(t, res.Err)
	require.EqualValues(t, 2, res.Next)
}

// The leader epoch of a position comes from the preceding batch (KIP-320).
func TestScanEpochBefore(t *testing.T) {
	l := batchtest.Log{
		batchtest.Data(0, 0).LeaderEpoch(1),
		batchtest.Data(1, 1).LeaderEpoch(2),
		batchtest.Data(2, 2).Txn(7).LeaderEpoch(3),
		batchtest.Abort(3, 7).LeaderEpoch(4),
		batchtest.Data(4, 4).LeaderEpoch(-1),
		batchtest.Data(5, 5).LeaderEpoch(6),
	}
	epochs := func(res pass.Result) (out []int32) {
		for _, k := range res.Kept {
			out = append(out, k.EpochBefore)
		}
		return out
	}
	res := scan(pass.Options{}, l, 7, 2)
	require.Equal(t, []int64{0, 1, 4, 5}, bases(res))
	require.Equal(t, []int32{-1, 1, 4, -1}, epochs(res))
	require.EqualValues(t, 6, res.NextEpoch)

	res = scan(pass.Options{Offset: 1}, l, 7, 2)
	require.Equal(t, []int32{-1, 4, -1}, epochs(res), "batches below the fetch offset must be ignored")
}

func TestScanCollectsAbortedBatches(t *testing.T) {
	l := batchtest.Log{
		batchtest.Data(0, 1).Txn(7), batchtest.Data(2, 2), batchtest.Data(3, 4).Txn(7), batchtest.Abort(5, 7),
	}
	require.Nil(t, scan(pass.Options{}, l, 7, 0).Aborted)
	res := scan(pass.Options{Aborted: true, Offset: 2}, l, 7, 0)
	require.Len(t, res.Aborted, 1, "the batch below the fetch offset must be excluded")
	require.EqualValues(t, 3, res.Aborted[0].BaseOffset())
}

func TestScanAnomalyOffsets(t *testing.T) {
	for _, tt := range []struct {
		name string
		log  batchtest.Log
		list []int64
		kept []int64
		want []pass.Anomaly
		at   []int64 // expected results of OffsetOf
	}{
		{
			name: "missing",
			log:  batchtest.Log{batchtest.Data(0, 0), batchtest.Data(1, 2).Txn(7), batchtest.Abort(3, 7)},
			kept: []int64{0},
			want: []pass.Anomaly{{Kind: missing, ProducerID: 7, Offset: 1, FirstOffset: -1, Batch: 1}},
			at:   []int64{1},
		},
		{
			name: "contradicted",
			log:  batchtest.Log{batchtest.Data(4, 5).Txn(7), batchtest.Commit(6, 7)},
			list: []int64{7, 1},
			kept: []int64{4},
			want: []pass.Anomaly{{Kind: contradicted, ProducerID: 7, Offset: 4, FirstOffset: 1, Batch: 0}},
			at:   []int64{4},
		},
		{
			name: "duplicate",
			log:  batchtest.Log{batchtest.Data(4, 5).Txn(7), batchtest.Abort(6, 7)},
			list: []int64{7, 4, 7, 4, 7, 4},
			want: []pass.Anomaly{{Kind: duplicate, ProducerID: 7, Offset: 4, FirstOffset: 4, Batch: -1}},
			at:   []int64{4},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var s pass.Scanner
			res := s.Scan(pass.Options{}, tt.log.Bytes(), batchtest.Aborted(tt.list...))
			require.Equal(t, tt.kept, bases(res))
			require.Equal(t, tt.want, res.Anomalies)
			for i, a := range res.Anomalies {
				require.Equal(t, tt.at[i], s.OffsetOf(a))
			}
			res = s.Scan(pass.Options{ReadUncommitted: true}, tt.log.Bytes(), batchtest.Aborted(tt.list...))
			require.Empty(t, res.Anomalies, "read_uncommitted must ignore the list")
		})
	}
}

// The audit detects an abort marker for data delivered from an earlier response,
// unless compaction may have removed a marker in between.
func TestScanAuditSpansResponses(t *testing.T) {
	data := batchtest.Log{batchtest.Data(0, 1).Txn(7)}
	marker := batchtest.Log{batchtest.Abort(2, 7)}
	run := func(second int64, change func(*pass.Audit), o pass.Options, l batchtest.Log) pass.Result {
		var s pass.Scanner
		var audit pass.Audit
		o.Audit = &audit
		require.Empty(t, s.Scan(o, data.Bytes(), nil).Anomalies)
		if change != nil {
			change(&audit)
		}
		o.Offset = second
		return s.Scan(o, l.Bytes(), nil)
	}
	res := run(2, nil, pass.Options{}, marker)
	require.Equal(t, []pass.Anomaly{{Kind: leaked, ProducerID: 7, Offset: 0, FirstOffset: -1, Batch: 0}}, res.Anomalies)

	require.Empty(t, run(2, (*pass.Audit).Clear, pass.Options{}, marker).Anomalies, "after Clear")
	require.Empty(t, run(2, nil, pass.Options{ReadUncommitted: true}, marker).Anomalies, "read_uncommitted")
	require.Empty(t, run(2, nil, pass.Options{}, batchtest.Log{batchtest.Commit(2, 7)}).Anomalies, "commit marker")
	require.Empty(t, run(2, nil, pass.Options{}, batchtest.Log{batchtest.Abort(3, 7)}).Anomalies, "offset gap")
	require.Empty(t, run(2, nil, pass.Options{}, batchtest.Log{batchtest.Abort(2, 8)}).Anomalies, "another producer")

	repeated := batchtest.Log{data[0], marker[0]}
	res = run(2, nil, pass.Options{}, repeated)
	require.Equal(t, []pass.Anomaly{
		{Kind: missing, ProducerID: 7, Offset: 0, FirstOffset: -1, Batch: 0},
		{Kind: leaked, ProducerID: 7, Offset: 0, FirstOffset: -1, Batch: 1},
	}, res.Anomalies, "a batch repeated below the fetch offset must not be audited twice")
}

// One Scanner serves many partitions, so scans must be independent.
func TestReusedScannerMatchesNewScanner(t *testing.T) {
	var reused pass.Scanner
	for _, s := range scenarios(t) {
		p := s.Partition()
		got := reused.Scan(pass.Options{Offset: s.Fetch, Aborted: true}, p.RecordBatches, p.AbortedTransactions)
		var fresh pass.Scanner
		want := fresh.Scan(pass.Options{Offset: s.Fetch, Aborted: true}, p.RecordBatches, p.AbortedTransactions)
		if len(want.Anomalies) == 0 {
			want.Anomalies = nil
			got.Anomalies = got.Anomalies[:len(got.Anomalies):len(got.Anomalies)]
			require.Empty(t, got.Anomalies, s.Name)
			got.Anomalies = nil
		}
		require.Equal(t, want, got, s.Name)
	}
}

// Once its scratch memory has grown, a Scanner does not allocate for aborted
// batches or list entries.
func TestScanDoesNotAllocateForAbortedData(t *testing.T) {
	var l batchtest.Log
	list := []int64{7, 0}
	for i := range int64(200) {
		l = append(l, batchtest.Data(2*i, 2*i).Txn(7), batchtest.Abort(2*i+1, 7))
		list = append(list, 7, 2*i+2)
	}
	records, aborted := l.Bytes(), batchtest.Aborted(list...)
	var s pass.Scanner
	require.Zero(t, testing.AllocsPerRun(20, func() {
		if res := s.Scan(pass.Options{}, records, aborted); res.Counts.AbortedBatches != 200 {
			t.Error("want 200 aborted batches")
		}
	}))
}

// The Java client parses control keys only under read_committed
// (CompletedFetch.containsAbortMarker).
func TestReadUncommittedSkipsControlRecords(t *testing.T) {
	l := batchtest.Log{batchtest.ControlBatch(0, 7, []byte{0, 0, 0}, nil), batchtest.Abort(1, 7).OverrideCount(9), batchtest.Data(2, 2)}
	require.ErrorIs(t, scan(pass.Options{}, l).Err, batchdecode.ErrCorrupt)
	res := scan(pass.Options{ReadUncommitted: true}, l)
	require.NoError(t, res.Err)
	require.Equal(t, []int64{2}, bases(res))
	require.EqualValues(t, 2, res.Counts.ControlBatches)
}

// A Scanner lives as long as its consumer and must not pin a response.
func TestScannerDoesNotRetainInput(t *testing.T) {
	var s pass.Scanner
	bytes := scanTempBuffer(&s)
	runtime.GC()
	require.Nil(t, bytes.Value())
	s.Scan(pass.Options{}, nil, nil)
}

// scanTempBuffer scans a new buffer and returns only a weak pointer to it.
func scanTempBuffer(s *pass.Scanner) weak.Pointer[[4096]byte] {
	part := new([4096]byte)
	n := copy(part[:], batchtest.Log{batchtest.Data(0, 1).Txn(7), batchtest.Abort(2, 7)}.Bytes())
	s.Scan(pass.Options{Aborted: true}, part[:n], batchtest.Aborted(7, 0))
	return weak.Make(part)
}

func TestAuditLocatesMarkerAfterBatchesBelowFetchOffset(t *testing.T) {
	var s pass.Scanner
	audit := new(pass.Audit)
	log := batchtest.Log{batchtest.Data(0, 1).Txn(7), batchtest.Data(2, 3), batchtest.Abort(4, 7)}
	require.Empty(t, s.Scan(pass.Options{Audit: audit}, log[:1].Bytes(), nil).Anomalies)
	require.Empty(t, s.Scan(pass.Options{Audit: audit, Offset: 2}, log[1:2].Bytes(), nil).Anomalies)
	res := s.Scan(pass.Options{Audit: audit, Offset: 4}, log[1:].Bytes(), nil)
	require.Len(t, res.Anomalies, 1)
	require.EqualValues(t, 4, s.OffsetOf(res.Anomalies[0]))
}

// Scanners share the scratch memory for responses with this many batches.
func TestAnomaliesOfALargeResponseOutlastTheScanOfAnother(t *testing.T) {
	unlistedAbort := func(producer int64) pass.Result {
		log := batchtest.Log{txnAt(0, producer), batchtest.Abort(1, producer)}
		for offset := range int64(4000) {
			log = append(log, plainAt(2+offset))
		}
		return scan(pass.Options{}, log)
	}
	first := unlistedAbort(7)
	unlistedAbort(8)
	require.Len(t, first.Anomalies, 1)
	require.EqualValues(t, 7, first.Anomalies[0].ProducerID)
}

func TestCompressedBytesCountOnlyKeptV2Batches(t *testing.T) {
	counted := batchtest.Data(2, 3).Codec(batchtest.Gzip)
	res := scan(pass.Options{}, batchtest.Log{
		batchtest.MessageV1(0, 1).Codec(batchtest.Gzip),
		counted,
		batchtest.Data(4, 5),
		batchtest.Data(6, 7).Txn(7).Codec(batchtest.Gzip),
		batchtest.Abort(8, 7),
	}, 7, 6)
	require.NoError(t, res.Err)
	require.Len(t, res.Kept, 3)
	require.Equal(t, len(counted.Bytes()), res.CompressedBytes)
}
