package inspect

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	bt "example.com/readcommitted/internal/testkit/batchtest"
)

const firstLog, secondLog = "orders-0/00000000000000000000.log", "orders-0/00000000000000000002.log"

func writeFile(t *testing.T, path string, data []byte) {
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(t, os.WriteFile(path, data, 0o600))
}

// requireAll runs each command that states outcomes, and matches its output.
func requireAll(t *testing.T, code int, path string, offset int, pattern string) {
	t.Helper()
	for _, line := range []string{"segment read %s", "segment txns %s", "segment verify %s", "count %s", "timeline %s", "explain %s@" + fmt.Sprint(offset)} {
		stdout, stderr := rcc(t, code, strings.Fields(fmt.Sprintf(line, path))...)
		require.Regexp(t, pattern, stdout+stderr, line)
		require.Equal(t, code == 3, regexp.MustCompile("(?m)^(rcc: corrupt|corrupt batch|missing segment): ").MatchString(stdout+stderr), "%s: %s%s", line, stdout, stderr)
	}
}

func TestNamedFileIsNotTheActiveSegment(t *testing.T) {
	torn := bt.Log{bt.Data(0, 0), bt.Data(1, 1).Cut(5)}
	writeLog(t, map[int]bt.Log{0: torn, 2: {bt.Data(2, 2), bt.Data(3, 3).Cut(5)}})
	requireAll(t, 3, firstLog, 1, "truncated")
	writeFile(t, "orders-0/00000000000000000002.snapshot", new(model).snapshot(2))
	requireAll(t, 0, secondLog, 3, "torn tail")

	writeFile(t, "downloads/00000000000000000000.log", torn.Bytes())
	requireAll(t, 4, "downloads/00000000000000000000.log", 1, "unless it was the active segment")

	writeFile(t, firstLog, torn[:1].Bytes())
	requireAll(t, 4, firstLog, 1, "offsets 1 to 1 before it are absent")
	writeFile(t, "orders-0/00000000000000000000.timeindex", binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(nil, 1), 1))
	writeFile(t, "cleaner-offset-checkpoint", []byte("0\n1\norders 0 2\n"))
	requireAll(t, 3, firstLog, 1, "time index refers to offset 1")
}

func TestUnnamedSegmentsDecideOutcomes(t *testing.T) {
	writeLog(t, map[int]bt.Log{0: {bt.Data(0, 0).Txn(7), bt.Data(1, 1).Txn(8)}, 2: {bt.Commit(2, 7), bt.Data(3, 3)}})
	rcc(t, 0, "segment", "verify", firstLog)
	_, stderr := rcc(t, 4, "segment", "read", firstLog)
	require.Contains(t, stderr, "pass the directory")
	for _, arg := range []string{firstLog + "@0", firstLog + "@2", secondLog + "@0"} {
		require.Equal(t, unknown, rccJSON[explanation](t, 4, "explain", arg).Status, arg)
	}
	require.True(t, rccJSON[explanation](t, 0, "explain", secondLog+"@3").HeldBack, "by producer 8")
}

func TestUnreadableFileIsNotCorrupt(t *testing.T) {
	writeLog(t, map[int]bt.Log{0: {bt.Data(0, 0).Txn(7), bt.Abort(1, 7)}, 2: {bt.Data(2, 2)}})
	obeyPermissions(t)
	const denied, index = "permission denied", "orders-0/00000000000000000000.txnindex"
	writeFile(t, index, nil)
	require.NoError(t, os.Chmod(index, 0))
	rcc(t, 0, "segment", "read", "orders-0")
	for _, command := range []string{"verify", "dump"} {
		stdout, stderr := rcc(t, 4, "segment", command, "orders-0")
		require.Contains(t, stdout+stderr, denied)
	}
	require.NoError(t, os.Chmod(firstLog, 0))
	requireAll(t, 4, "orders-0", 0, denied)
	requireAll(t, 1, firstLog, 0, denied+"\n.*the broker's user")
	require.NoError(t, os.Chmod("orders-0", 0))
	requireAll(t, 1, "orders-0", 0, denied)
	rcc(t, 1, "segment", "verify", ".")
	require.NoError(t, os.Chmod("orders-0", 0o700))
}

func TestLostTailIsNotTheEnd(t *testing.T) {
	for path, text := range map[string]string{"replication-offset-checkpoint": "0\n1\norders 0 2\n", "orders-0/00000000000000000002.snapshot": ""} {
		writeLog(t, map[int]bt.Log{0: {bt.Data(0, 0).Txn(7)}})
		writeFile(t, path, []byte(text))
		requireAll(t, 4, "orders-0", 0, "offsets 1 to 1 after it are absent")
		rcc(t, 4, "explain", "orders-0@1")
	}
}

func TestHoleNeedsEvidenceOfCompaction(t *testing.T) {
	writeLog(t, map[int]bt.Log{0: {bt.Data(0, 0), bt.Data(257, 257), bt.Data(2, 2)}})
	require.Equal(t, unknown, rccJSON[explanation](t, 3, "explain", "orders-0@1").Status, "a corrupt base offset")

	writeLog(t, map[int]bt.Log{0: {bt.Data(0, 0), bt.Data(2, 2), bt.Data(3, 3)}})
	writeFile(t, "cleaner-offset-checkpoint", nil)
	require.Equal(t, unknown, rccJSON[explanation](t, 4, "explain", "orders-0@1").Status, "replicated from another broker")
	writeFile(t, "cleaner-offset-checkpoint", []byte("0\n1\norders 0 3\n"))
	require.Equal(t, compacted, rccJSON[explanation](t, 0, "explain", "orders-0@1").Status)

	writeLog(t, map[int]bt.Log{2: {bt.Data(2, 2)}})
	writeFile(t, "orders-0/00000000000000000000.index", nil)
	require.Equal(t, unknown, rccJSON[explanation](t, 3, "explain", "orders-0@1").Status, "not deleted")
}

func TestUnconfirmedHoleDoesNotReleaseTheLSO(t *testing.T) {
	writeLog(t, map[int]bt.Log{2: {bt.Data(2, 2), bt.Data(259, 259)}})
	writeFile(t, "orders-0/00000000000000000002.snapshot", (&model{txns: []*modelTxn{{producer: 7}}}).snapshot(2))
	require.Equal(t, unknown, rccJSON[explanation](t, 4, "explain", "orders-0@2").Status)
}

func TestLogDirectoryArguments(t *testing.T) {
	writeLog(t, map[int]bt.Log{0: {bt.Data(0, 0)}})
	for _, name := range []string{
		"meta.properties", "bootstrap.checkpoint", ".lock", "cleaner-offset-checkpoint", "replication-offset-checkpoint.tmp", "lost+found/x", "notes.txt",
		"empty-1/00000000000000000000.log", "gone-0.0af3-delete/00000000000000000000.index", "orders-0/00000000000000000000.index", "orders-0/partition.metadata",
	} {
		writeFile(t, name, nil)
	}
	writeFile(t, "moving-2.0af3-future/00000000000000000000.log", bt.Data(0, 0).Bytes())
	glob := func(pattern string) []string {
		paths, err := filepath.Glob(pattern)
		require.NoError(t, err)
		return paths
	}
	names := regexp.MustCompile(`(?m)^\w+/\d`)
	for _, args := range [][]string{{"."}, glob("*")} {
		stdout, stderr := rcc(t, 0, append([]string{"segment", "verify"}, args...)...)
		require.Equal(t, []string{"empty/1", "moving/2", "orders/0"}, names.FindAllString(stdout, -1))
		require.Regexp(t, "^rcc: skipping gone-0.*\nrcc: skipping notes.txt.*\n$", stderr)
		stdout, _ = rcc(t, 0, append([]string{"segment", "read"}, args...)...)
		require.Equal(t, []string{"orders/0"}, names.FindAllString(stdout, -1))
		rcc(t, 0, append([]string{"segment", "dump"}, args...)...)
		rcc(t, 0, append([]string{"segment", "txns"}, args...)...)
	}
	rcc(t, 0, append([]string{"segment", "verify"}, glob("orders-0/*")...)...)
	rcc(t, 0, "segment", "read", "moving-2.0af3-future")
	rcc(t, 4, "segment", "verify", "meta.properties")
	rcc(t, 1, "segment", "verify", "meta.properties", "orders-0", "absent")

	writeFile(t, firstLog, bt.Data(0, 0).Flip(70).Bytes())
	rcc(t, 3, "segment", "verify", ".")
}
