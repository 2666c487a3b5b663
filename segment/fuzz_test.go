package segment

import (
	"bytes"
	"errors"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	bt "example.com/readcommitted/internal/testkit/batchtest"
)

var fuzzLog = log(txn(1, 0, 1), txn(2, 2, 2), bt.Abort(3, 1), txn(1, 4, 4).Codec(bt.LZ4), bt.Commit(5, 1), bt.Commit(6, 2), bt.Data(7, 7))

func FuzzLogFile(f *testing.F) {
	f.Add(fuzzLog)
	f.Add(log(bt.MessageV1(0, 2).Codec(bt.Gzip), bt.Data(3, 4).Cut(4), zeros(20)))
	f.Fuzz(func(t *testing.T, data []byte) {
		l, err := Open(files{"0.log": data}.write(t, "t-0"))
		if _, foreign := errors.AsType[*FormatError](err); foreign {
			return
		}
		require.NoError(t, err)
		defer l.Close()
		offsets, s, ps := read(t, l)
		require.IsIncreasing(t, offsets)
		require.GreaterOrEqual(t, s.Gaps, int64(0))
		require.True(t, s.Bytes == int64(len(data)) || len(ps) > 0, "bytes were skipped silently")
	})
}

func TestNoFlippedByteLeaksAbortedRecords(t *testing.T) {
	for at := range fuzzLog {
		var ps problems
		delivered := 0
		_, err := files{"0.log": bt.Flip(fuzzLog, at), "0.txnindex": index(1, 0, 3, 2)}.open(t).Read(t.Context(), ps.visitor(), func(r *kgo.Record) error {
			require.NotContains(t, [][]byte{bt.Value(0), bt.Value(1)}, r.Value, "byte %d", at)
			delivered++
			return nil
		})
		require.NoError(t, err)
		if delivered != 3 {
			require.Regexp(t, "corrupt /", ps, "byte %d", at)
		}
	}
}

func FuzzIndexFile(f *testing.F) {
	correct := index(1, 0, 3, 2)
	f.Add(correct)
	f.Add(index(1, 0, 3, -1))
	f.Fuzz(func(t *testing.T, data []byte) {
		offsets, _, ps := read(t, files{"0.log": fuzzLog, "0.txnindex": data}.open(t))
		require.Equal(t, []int64{2, 4, 7}, offsets)
		require.Equal(t, bytes.Equal(data, correct), len(ps) == 0, ps)
	})
}

func FuzzSnapshotFile(f *testing.F) {
	f.Add(snapshotOf(3))
	f.Fuzz(func(t *testing.T, data []byte) {
		s, err := parseSnapshot(bytes.NewReader(data), 5)
		require.Equal(t, err != nil, s == nil)
		require.LessOrEqual(t, 46*len(s), len(data))
	})
}

func FuzzCheckpointFile(f *testing.F) {
	f.Add([]byte("0\n1\nt 0 57\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if e, err := parseCheckpoint(bytes.NewReader(data), "t 0 "); e.offset != 0 {
			require.NoError(t, err)
			require.Positive(t, e.offset)
			require.Contains(t, string(data), strconv.FormatInt(e.offset, 10))
		}
	})
}
