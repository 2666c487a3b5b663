package segment

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	bt "example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/bubble"
)

func TestVerifyNamesEachDifference(t *testing.T) {
	data := log(txn(1, 10, 10), bt.Commit(11, 1), txn(1, 12, 12), txn(2, 13, 13), txn(1, 14, 14), bt.Abort(15, 1), bt.Abort(16, 2), bt.Abort(17, 2))
	second := index(2, 13, 16, 17)
	const leak = "corrupt .*receive aborted records of producer 1 at offsets 12 to 14"
	for name, tt := range map[string]struct {
		first    []byte
		problems string
	}{
		"equal":          {index(1, 12, 15, 13), ""},
		"missing":        {nil, leak},
		"late start":     {index(1, 14, 15, 13), "corrupt .* at byte 0: .*first offset 14 instead of 12.*offsets 12 to 13"},
		"early start":    {index(1, 10, 15, 13), "corrupt .*skip committed records of producer 1 from offset 10"},
		"harmless start": {index(1, 11, 15, 13), "note .*first offset 11 instead of 12; effect: none"},
		"high LSO":       {index(1, 12, 15, 16), "corrupt .*LSO 16 instead of 13.*receive aborted"},
		"low LSO":        {index(1, 12, 15, 12), "note .*effect: none"},
		"deleted LSO":    {index(1, 12, 15, 4), ""},
		"other producer": {index(9, 12, 15, 13), leak + "\ncorrupt .*no abort marker of producer 9"},
		"commit marker":  {index(1, 10, 11, 12, 1, 12, 15, 13), "corrupt .*offset 11 is no abort marker.*skip committed"},
		// KAFKA-15511
		"below segment":    {index(1, 2, 5, 6), "corrupt .*outside the segment\n" + leak},
		"not increasing":   {index(1, 12, 99, 13), "corrupt .*out of order\n" + leak},
		"duplicate":        {index(1, 12, 15, 13, 1, 12, 15, 13), "corrupt .* at byte 34: .*out of order"},
		"first above last": {index(1, 16, 15, 13), "corrupt .*invalid range\n" + leak},
		"version 1":        {bt.Set(index(1, 12, 15, 13), 1, 1), "corrupt .*version 1\n" + leak},
	} {
		t.Run(name, func(t *testing.T) {
			l := files{"10.log": data, "10.txnindex": append(tt.first, second...)}.open(t)
			requireVerify(t, l, tt.problems)
			offsets, _, _ := read(t, l)
			require.Equal(t, []int64{10}, offsets)
		})
	}
}

func TestVerifyFirstOffsetBeforeEarlierAbort(t *testing.T) {
	data := log(txn(1, 0, 0), bt.Abort(1, 1), txn(1, 2, 2), bt.Abort(3, 1))
	requireVerify(t, files{"0.log": data, "0.txnindex": index(1, 0, 1, 2, 1, 1, 3, 4)}.open(t), "corrupt .*aborted records of producer 1 at offsets 2 to 2")
}

func requireVerify(t *testing.T, l *Log, pattern string) {
	t.Helper()
	var ps problems
	_, err := l.Verify(t.Context(), ps.visitor())
	require.NoError(t, err)
	ps.require(t, pattern)
}

func TestVerifyEndOfIndex(t *testing.T) {
	data := log(bt.Data(1, 1), bt.Abort(5, 1)) // the aborted data was compacted
	requireVerify(t, files{"0.log": data, "0.txnindex": append(index(1, 2, 5, 6), zeros(7)...)}.open(t), "corrupt .* at byte 34: incomplete entry of 7")
	requireVerify(t, files{"0.log": data, "0.txnindex": index(1, 6, 7, 8)}.open(t), "note .*beyond the end")
	requireVerify(t, files{"0.log": data, "0.txnindex": index(1, 6, 7, 8), "9.log": nil}.open(t), "corrupt .*no abort marker\nnote .*6 to 8")
}

func TestVerifyOffsetIndex(t *testing.T) {
	size := uint32(len(log(bt.Data(10, 11))))
	data := log(bt.Data(10, 11), bt.Data(12, 13), bt.Data(14, 15))
	for name, tt := range map[string]struct {
		entries  []uint32
		problems string
	}{
		"last offsets":     {[]uint32{3, size, 5, 2 * size}, ""},
		"one append":       {[]uint32{5, size}, ""},
		"preallocated":     {[]uint32{3, size, 0, 0, 0, 0}, ""},
		"ahead of the log": {[]uint32{7, 3 * size}, ""},
		"skips a batch":    {[]uint32{3, 2 * size}, "corrupt .*index at byte 0: offset 13 cannot be found.*skip records"},
		"inside a batch":   {[]uint32{3, size, 5, 2*size + 1}, "corrupt .* at byte 8: offset 15"},
		"beyond the log":   {[]uint32{3, 9 * size}, "corrupt .*offset 13"},
		"out of order":     {[]uint32{5, size, 4, 2 * size}, "corrupt .*out of order"},
		"incomplete":       {[]uint32{3}, "corrupt .*incomplete"},
	} {
		t.Run(name, func(t *testing.T) {
			raw, err := binary.Append(nil, binary.BigEndian, tt.entries)
			require.NoError(t, err)
			requireVerify(t, files{"10.log": data, "10.index": raw}.open(t), tt.problems)
		})
	}
}

func TestVerifyWaitsForEntryOfLastMarker(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := files{"0.log": log(txn(1, 0, 0), bt.Abort(1, 1), zeros(99))}.open(t)
		requireVerify(t, l, "corrupt .*no entry\nnote .*preallocated")
		time.AfterFunc(maxIndexDelay/2, func() { require.NoError(t, os.WriteFile(l.path(0, ".txnindex"), index(1, 0, 1, 2), 0o600)) })
		requireVerify(t, l, "note .*preallocated")
	})
}

func TestLaterStartCheckpointOverridesEpochs(t *testing.T) {
	dir := files{"0.log": log(bt.Data(0, 2)), "leader-epoch-checkpoint": []byte("0\n1\n0 2\n"), "../log-start-offset-checkpoint": []byte("0\n0\n")}.write(t, "t-0")
	require.NoError(t, os.Chtimes(filepath.Join(dir, "leader-epoch-checkpoint"), time.Time{}, time.Now().Add(-time.Hour)))
	l, err := Open(dir)
	require.NoError(t, err)
	defer l.Close()
	require.Zero(t, l.StartOffset)
}
