package segment

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	bt "example.com/readcommitted/internal/testkit/batchtest"
)

// files maps names to contents. A leading number is padded to 20 digits.
type files map[string][]byte

func (f files) write(t testing.TB, dirName string) string {
	dir := filepath.Join(t.TempDir(), dirName)
	require.NoError(t, os.Mkdir(dir, 0o700))
	for name, data := range f {
		number, suffix, _ := strings.Cut(name, ".")
		if base, err := strconv.Atoi(number); err == nil {
			name = fmt.Sprintf("%020d.%s", base, suffix)
		}
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
	return dir
}

func (f files) open(t testing.TB) *Log {
	l, err := Open(f.write(t, "orders-3"))
	require.NoError(t, err)
	t.Cleanup(l.Close)
	return l
}

func log(entries ...bt.Entry) []byte { return bt.Log(entries).Bytes() }

func txn(producer, first, last int64) bt.Batch { return bt.Data(first, last).Txn(producer) }

func zeros(n int) bt.Raw { return make(bt.Raw, n) }

// index encodes groups of producer ID, first offset, last offset and LSO.
func index(fields ...int64) (raw []byte) {
	for e := range slices.Chunk(fields, 4) {
		raw = IndexEntry{ProducerID: e[0], FirstOffset: e[1], LastOffset: e[2], LastStableOffset: e[3]}.AppendTo(raw)
	}
	return raw
}

// snapshotOf encodes an open transaction of producer 1.
func snapshotOf(firstOffset uint64) []byte {
	body := binary.BigEndian.AppendUint64([]byte{0, 0, 0, 1}, 1)
	body = binary.BigEndian.AppendUint64(append(body, zeros(30)...), firstOffset)
	return append(binary.BigEndian.AppendUint32([]byte{0, 1}, crc32.Checksum(body, castagnoli)), body...)
}

// problems collects problems as lines that start with "corrupt" or "note".
type problems []string

func (ps *problems) visitor() Visitor {
	return Visitor{Problem: func(p Problem) {
		*ps = append(*ps, map[bool]string{true: "corrupt ", false: "note "}[p.Corrupt]+p.String())
	}}
}

// require matches each line of the pattern against one problem.
func (ps *problems) require(t *testing.T, pattern string) {
	t.Helper()
	if pattern == "" {
		require.Empty(t, *ps)
	}
	require.Regexp(t, "^"+strings.ReplaceAll(pattern, "\n", ".*\n")+".*$", strings.Join(*ps, "\n"))
}

func read(t testing.TB, l *Log) (offsets []int64, s Summary, ps problems) {
	s, err := l.Read(t.Context(), ps.visitor(), func(r *kgo.Record) error {
		offsets = append(offsets, r.Offset)
		return nil
	})
	require.NoError(t, err)
	return offsets, s, ps
}

func TestRead(t *testing.T) {
	d := bt.Data
	for name, tt := range map[string]struct {
		files          files
		want, problems string
	}{
		"across segments": {files{"0.log": log(txn(1, 0, 0), txn(2, 1, 1)), "2.log": log(bt.Abort(2, 1), bt.Commit(3, 2)), "2.txnindex": index(1, 0, 2, 1)}, "[1]", ""},
		"stops at LSO":    {files{"0.log": log(d(0, 0), txn(1, 1, 1), d(2, 2))}, "[0]", ""},
		"empty segment":   {files{"7.log": nil}, "[]", ""},
		"large batch":     {files{"0.log": log(d(0, 0).Size(5<<20), d(1, 1))}, "[0 1]", ""},
		"legacy formats":  {files{"0.log": log(bt.MessageV0(0, 0), bt.MessageV1(1, 2).Codec(bt.Gzip), d(3, 3)), "leader-epoch-checkpoint": []byte("0\n1\n4 3\n")}, "[0 1 2 3]", "note .*starts at offset 3"},

		// KAFKA-5490, KAFKA-8335
		"emptied batches":        {files{"0.log": log(bt.Empty(0, 9).Txn(1), bt.EmptyControl(10, 1), txn(1, 11, 11), bt.Commit(12, 1))}, "[11]", ""},
		"emptied batch, no data": {files{"0.log": log(bt.Empty(0, 9).Txn(1), bt.EmptyControl(10, 1), d(11, 11))}, "[11]", ""},
		// linkedin/kafka#264
		"deleted index": {files{"0.log": log(txn(1, 0, 0), bt.Abort(1, 1), d(2, 2))}, "[2]", "note .*txnindex: the file is missing"},
		// KAFKA-5431, KAFKA-13664
		"preallocated":      {files{"0.log": log(d(0, 0), zeros(4096)), "1.log": log(d(1, 1), zeros(5))}, "[0 1]", "note .*4096 zero\nnote .*5 zero"},
		"batch after zeros": {files{"0.log": log(d(0, 0), zeros(64), d(1, 1))}, "[0]", "corrupt .*skipped"},
		// KAFKA-8306
		"log start in aborted batch": {files{"0.log": log(txn(1, 0, 9), bt.Abort(10, 1), d(11, 11)), "0.txnindex": index(1, 0, 10, 11), "../log-start-offset-checkpoint": []byte("0\n2\norders 30 12\norders 3 5\n")}, "[11]", ""},
		"log start from checkpoint":  {files{"0.log": log(d(0, 2)), "../log-start-offset-checkpoint": []byte("0\r\n1\r\norders 3 2\r\n")}, "[2]", ""},
		"log start from epochs":      {files{"0.log": log(d(0, 2)), "leader-epoch-checkpoint": []byte("0\n2\n0 1\n1 2\n")}, "[1 2]", ""},
		// KAFKA-7487
		"padded offset index": {files{"0.log": log(d(0, 1)), "0.index": append([]byte{0, 0, 0, 1}, zeros(60)...)}, "[0 1]", ""},
		// KAFKA-15388
		"compacted segment end": {files{"0.log": log(d(0, 7)), "10.log": log(d(10, 10)), "leader-epoch-checkpoint": []byte("0\n1\n0 9\n")}, "[10]", "note .*8 to 9"},

		"torn tail":            {files{"0.log": log(d(0, 0), d(1, 2).Cut(3))}, "[0]", "note .*torn"},
		"torn, preallocated":   {files{"0.log": log(d(0, 0), d(1, 2).Cut(9), zeros(99))}, "[0]", "note .*torn"},
		"torn older segment":   {files{"0.log": log(d(0, 0).Cut(3)), "1.log": log(d(1, 1))}, "[1]", "corrupt .* at byte 0: .*truncated"},
		"corrupt length":       {files{"0.log": log(d(0, 0).OverrideLength(1<<30), d(1, 1))}, "[]", "corrupt"},
		"corrupt last length":  {files{"0.log": log(d(0, 0).OverrideLength(1 << 30))}, "[]", "corrupt"},
		"corrupt abort marker": {files{"0.log": log(txn(1, 0, 0), bt.Abort(1, 1).Flip(70), txn(1, 2, 2), bt.Commit(3, 1)), "0.txnindex": index(1, 0, 1, 2)}, "[2]", "corrupt .*crc.*78 bytes skipped"},
		"corrupt records":      {files{"0.log": log(d(0, 1).InjectFault(bt.FaultLength, 1), d(2, 2))}, "[2]", "corrupt .*record 1"},
		"repeated offset":      {files{"0.log": log(d(0, 1), d(1, 1), d(2, 2))}, "[0 1 2]", "corrupt .*out of order"},
		"raised base offset":   {files{"0.log": log(d(0, 2), d(3, 3).Set(7, 67), d(4, 5), d(6, 6))}, "[0 1 2 4 5 6]", "corrupt .*ends at 67, but the next one starts at 4"},
		"raised first batch":   {files{"0.log": log(d(0, 2).Set(7, 1), d(3, 3))}, "[3]", "corrupt .*ends at 3, but the next one starts at 3"},
		"raised last batch":    {files{"0.log": log(d(0, 2), d(3, 3).Set(7, 67)), "4.log": log(d(4, 4))}, "[0 1 2 4]", "corrupt .*beyond its segment"},
		"overlapping segments": {files{"0.log": log(d(0, 0), d(1, 1)), "1.log": log(d(1, 1))}, "[0 1]", "corrupt .*beyond its segment"},

		"missing segment":            {files{"0.log": log(txn(1, 0, 0)), "5.log": log(txn(1, 5, 5), bt.Commit(6, 1))}, "[5]", "note .*1 to 4"},
		"missing, with snapshot":     {files{"0.log": log(txn(1, 0, 0)), "5.log": log(bt.Commit(5, 1)), "5.snapshot": snapshotOf(0)}, "[0]", "note .*1 to 4"},
		"missing, later transaction": {files{"0.log": log(txn(1, 0, 0)), "5.log": log(bt.Commit(5, 1)), "5.snapshot": snapshotOf(3)}, "[]", "note .*1 to 4"},
		"missing in compacted log":   {files{"0.log": log(txn(1, 1, 1)), "2.index": nil, "5.log": log(bt.Commit(5, 1))}, "[]", "corrupt .*2.log: missing\nnote"},
		"gap after cleaned segment":  {files{"0.log": log(txn(1, 1, 1)), "5.log": log(bt.Commit(5, 1))}, "[1]", "note .*2 to 4"},
		"gap before cleaned segment": {files{"0.log": log(txn(1, 0, 0)), "5.log": log(bt.Commit(6, 1), d(7, 7))}, "[0 7]", ""},
		"gap below cleaner offset":   {files{"0.log": log(txn(1, 0, 0)), "5.log": log(bt.Commit(5, 1)), "../cleaner-offset-checkpoint": []byte("0\n1\norders 3 5\n")}, "[0]", ""},
		"open before first segment":  {files{"5.log": log(d(5, 5)), "5.snapshot": snapshotOf(3)}, "[]", ""},
		"its marker was compacted":   {files{"5.log": log(d(5, 5), d(7, 7), d(8, 8)), "5.snapshot": snapshotOf(3)}, "[5 7 8]", ""},
		"corrupt snapshot":           {files{"5.log": log(d(5, 5)), "5.snapshot": bt.Flip(snapshotOf(3), 20)}, "[5]", "note .*CRC"},

		"recreated epochs":         {files{"0.log": log(d(0, 0), d(1, 1).LeaderEpoch(2)), "leader-epoch-checkpoint": []byte("0\n1\n2 1\n")}, "[0 1]", "note .*may be deleted"},
		"gap above cleaner offset": {files{"0.log": log(txn(1, 1, 1)), "5.log": log(bt.Commit(5, 1)), "../cleaner-offset-checkpoint": []byte("0\n1\norders 3 2\n")}, "[]", "note .*2 to 4"},
		"snapshot beats cleaner":   {files{"0.log": log(txn(1, 0, 0)), "5.log": log(bt.Commit(5, 1)), "5.snapshot": snapshotOf(3), "../cleaner-offset-checkpoint": []byte("0\n1\norders 3 5\n")}, "[]", "note .*missing segment"},
		"zeroed batches":           {files{"0.log": log(d(0, 0), zeros(80)), "2.log": log(d(2, 2))}, "[0 2]", "note\ncorrupt .*ends in zeros"},
		"first log missing":        {files{"0.index": nil, "2.log": log(d(2, 2))}, "[2]", "corrupt .*missing"},
		"last base offset":         {files{"0.log": log(d(0, 0), d(257, 257))}, "[0 257]", "note .*instead of 1"},
		"corrupt length and body":  {files{"0.log": log(d(0, 0).OverrideLength(1<<30).Flip(70), d(1, 1))}, "[]", "corrupt"},

		"unfinished cleaning":    {files{"0.log": log(d(0, 1)), "0.log.swap": log(d(1, 1)), "0.index.cleaned": nil}, "[0 1]", ""},
		"checkpoint pending":     {files{"0.log": log(d(0, 0)), "0.log.deleted": log(d(0, 1)), "2.log.deleted": log(d(2, 3)), "4.log": log(d(4, 4))}, "[0 4]", ""},
		"missing after cleaning": {files{"0.log": log(d(0, 0)), "0.log.deleted": log(d(0, 1)), "4.log": log(d(4, 4))}, "[0 4]", "note .*1 to 3"},
		"gap after swap":         {files{"0.log": log(d(0, 1)), "0.log.swap": log(d(0, 0)), "2.log": log(d(2, 2))}, "[0 2]", "note .*cleaning"},
		"finished cleaning":      {files{"0.log.deleted": log(d(0, 1)), "2.log": log(d(2, 3)), "0.log.swap": log(d(1, 1), d(3, 3)), "4.log": log(d(4, 4))}, "[1 3 4]", "note .*cleaning"},
	} {
		t.Run(name, func(t *testing.T) {
			offsets, _, ps := read(t, tt.files.open(t))
			require.Equal(t, tt.want, fmt.Sprint(offsets))
			ps.require(t, tt.problems)
		})
	}
}

func TestReadAcrossBufferBoundaries(t *testing.T) {
	var batches []bt.Entry
	for i, kB := range []int{100, 700, 1, 900, 900, 900, 2500, 1, 4100, 300, 1900, 1900} {
		batches = append(batches, bt.Data(int64(i), int64(i)).Size(kB*1000))
	}
	data := log(batches...)
	offsets, _, ps := read(t, files{"0.log": bt.Flip(data, 3_000_000)}.open(t))
	require.Equal(t, []int64{0, 1, 2, 3, 4, 6, 7, 8, 9, 10, 11}, offsets)
	ps.require(t, fmt.Sprint("corrupt .* at byte ", len(log(batches[:5]...))))
}

func TestSummaryAccountsForEveryOffset(t *testing.T) {
	aborted := txn(1, 5, 7)
	l := files{"0.log": log(bt.Data(0, 4).Keep(0, 1, 4), aborted, txn(2, 8, 9), bt.Abort(10, 1), bt.Commit(12, 2), txn(1, 13, 16))}.open(t)
	l.StartOffset = 2
	_, s, _ := read(t, l)
	_, size := l.Size()
	require.Equal(t, Summary{
		StartOffset: 2, EndOffset: 17, LastStableOffset: 13, NonTransactional: 1, Committed: 2, Aborted: 3, Open: 4, Markers: 2, Gaps: 3,
		Batches: 6, Bytes: size, AbortedBytes: int64(len(aborted.Bytes())),
	}, s)
}

func TestDeletedSegmentsStayReadable(t *testing.T) {
	l := files{"0.log": log(txn(1, 0, 0)), "1.log": log(bt.Commit(1, 1))}.open(t)
	require.NoError(t, os.RemoveAll(l.dir))
	offsets, _, ps := read(t, l)
	require.Equal(t, []int64{0}, offsets)
	require.Empty(t, ps)
}

func TestReadDetectsRewrittenSegment(t *testing.T) {
	for _, rewritten := range [][]byte{nil, log(txn(1, 0, 0), bt.Abort(1, 1))} {
		l := files{"0.log": log(txn(1, 0, 0), bt.Commit(1, 1))}.open(t)
		rewrite := func(*Transaction) error { return os.WriteFile(l.path(0, ".log"), rewritten, 0o600) }
		_, err := l.Read(t.Context(), Visitor{Transaction: rewrite}, func(*kgo.Record) error { return nil })
		require.ErrorIs(t, err, ErrChanged)
	}
}

func TestLengthFieldSizesNoAllocation(t *testing.T) {
	l := files{"0.log": log(bt.Data(0, 0).OverrideLength(30<<20), zeros(31<<20), bt.Data(1, 1))}.open(t)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, _, ps := read(t, l)
	runtime.ReadMemStats(&after)
	ps.require(t, "corrupt")
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(20<<20))
}

func TestOpenParsesDirectoryName(t *testing.T) {
	for name, want := range map[string]string{"eu-1.orders-12": "eu-1.orders 12", "orders-1.0af3-delete": "orders 1", "my copy": "my copy -1"} {
		l, err := Open(filepath.Join(files{"renamed": log(bt.Data(7, 7))}.write(t, name), "renamed"))
		require.NoError(t, err)
		require.Equal(t, want, fmt.Sprint(l.Topic, " ", l.Partition))
		require.EqualValues(t, 7, l.StartOffset)
		l.Close()
	}
}

func TestOpenNamesForeignFormats(t *testing.T) {
	for want, f := range map[string]files{
		"Redpanda": {"0-1-v1.log": {1}}, "gzip": {"0.log": {0x1f, 0x8b, 8}}, "text": {"0.log": []byte("INFO started\n")}, "without segments": {},
	} {
		_, err := Open(f.write(t, "t-0"))
		require.ErrorAs(t, err, new(*FormatError))
		require.ErrorContains(t, err, want)
	}
}
