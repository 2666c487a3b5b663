package segment

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	bt "example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/sizetest"
)

func TestPaddedIndexGivesFewProblems(t *testing.T) {
	const entries = 50_000
	random := make([]byte, entries*indexEntryLen)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random)
	var ascending, alternating []byte
	for i := range int64(entries) {
		ascending = append(ascending, index(1, 2, 3+i, 2)...)
		alternating = append(alternating, index(1, 2, 3+i, 2, 0, 0, 0, 0)...)
	}
	const oneRun = "corrupt .* at byte 34: 50000 bad entries, the last at byte 1700000; the first: "
	for name, tt := range map[string]struct {
		padding  []byte
		active   bool
		problems string
	}{
		"zeros":            {zeros(entries * indexEntryLen), true, oneRun + "last offset 0 is out of order"},
		"incomplete zeros": {zeros(entries*indexEntryLen - 1), true, oneRun},
		"0xFF":             {bytes.Repeat([]byte{0xff}, entries*indexEntryLen), true, oneRun + "unknown entry version 65535"},
		"random":           {random, true, oneRun},
		"repeated":         {bytes.Repeat(index(1, 0, 1, 2), entries), true, oneRun + "last offset 1"},
		"without markers":  {ascending, false, oneRun + "offset 3 is no abort marker"},
		"mixed":            {alternating, false, "corrupt .*100000 bad entries"},
		"alternating": {
			alternating, true,
			"note .*beyond the end\n" + strings.Repeat("corrupt .*\\d: last offset 0\n", maxBadRuns) + "corrupt .*49900 bad entries",
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := files{"0.log": log(txn(1, 0, 0), bt.Abort(1, 1), bt.Data(2, 2)), "0.txnindex": append(index(1, 0, 1, 2), tt.padding...)}
			if !tt.active {
				f["99999.log"] = nil
				tt.problems += "\nnote .*3 to 99998"
			}
			l := f.open(t)
			var verified, noted problems
			var offsets []int64
			allocated := sizetest.Allocated(func() {
				_, err := l.Verify(t.Context(), verified.visitor())
				require.NoError(t, err)
				offsets, _, noted = read(t, l)
			})
			require.Less(t, allocated, uint64(1<<20))
			verified.require(t, tt.problems)
			require.Len(t, noted, len(verified))
			require.Equal(t, []int64{2}, offsets)
		})
	}
}

func TestRunsOfBadEntriesEndAtAGoodOne(t *testing.T) {
	data := log(txn(1, 10, 10), bt.Abort(11, 1))
	entries := bytes.Join([][]byte{zeros(2 * indexEntryLen), index(1, 10, 11, 12), zeros(3 * indexEntryLen)}, nil)
	requireVerify(t, files{"10.log": data, "10.txnindex": entries}.open(t), "corrupt .* at byte 0: 2 bad entries\ncorrupt .* at byte 102: 3 bad entries")
}

func TestOversizedSideFileIsNotRead(t *testing.T) {
	stem := fmt.Sprintf("%020d", 10)
	for _, name := range []string{stem + ".txnindex", stem + ".snapshot", "leader-epoch-checkpoint", "../cleaner-offset-checkpoint"} {
		dir := files{"10.log": log(txn(1, 10, 10), bt.Abort(11, 1)), "10.txnindex": index(1, 10, 11, 12)}.write(t, "t-0")
		require.NoError(t, os.Rename(sizetest.SparseFile(t, maxSideFileBytes+1), filepath.Join(dir, name)))
		l, err := Open(dir)
		require.NoError(t, err)
		t.Cleanup(l.Close)
		requireVerify(t, l, "note .*"+filepath.Base(name)+": not read: larger than 1 GiB")
	}
}
