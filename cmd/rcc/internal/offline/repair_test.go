package offline

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	bt "example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/segment"
)

// stem is a segment's name without its last two digits.
const stem = "000000000000000000"

// files maps names without the stem to contents. A nil file is not written.
type files map[string][]byte

// writeFaulty writes a partition in which the first of eight aborts hides the others.
func writeFaulty(t *testing.T, dir string, changes files) {
	all := files{"00.index": {}, "16.log": bt.Data(16, 16).Bytes(), "16.index": {}}
	for offset := int64(0); offset < 16; offset += 2 {
		all["00.log"] = append(all["00.log"], bt.Log{bt.Data(offset, offset).Txn(7), bt.Abort(offset+1, 7)}.Bytes()...)
		all["00.txnindex"] = segment.IndexEntry{ProducerID: 7, FirstOffset: offset, LastOffset: offset + 1, LastStableOffset: 16}.AppendTo(all["00.txnindex"])
	}
	maps.Copy(all, changes)
	require.NoError(t, os.MkdirAll(dir, 0o700))
	for name, data := range all {
		if data != nil {
			require.NoError(t, os.WriteFile(filepath.Join(dir, stem+name), data, 0o600))
		}
	}
}

func runVerify(t *testing.T, code int, args ...string) string {
	t.Helper()
	return runVerifyWithStderr(t, io.Discard, code, args...)
}

func runVerifyWithStderr(t *testing.T, stderr io.Writer, code int, args ...string) string {
	t.Helper()
	var out strings.Builder
	a := cli.NewApp(nil, &out, stderr)
	root := &cobra.Command{SilenceErrors: true, SilenceUsage: true}
	a.RegisterFlags(root.PersistentFlags())
	root.AddCommand(NewCommand(a))
	root.SetArgs(append([]string{"segment", "verify"}, args...))
	require.Equal(t, code, a.Exit(t.Context(), root.ExecuteContext(t.Context())), out.String())
	return out.String()
}

func TestVerifyEndsWithTheFilesOfAllPartitions(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFaulty(t, "-my data/a-0", files{"16.index": {1}, "00.log.deleted": {1}})
	writeFaulty(t, "-my data/b-0", files{"16.log": bt.Data(16, 16).Flip(-1).Bytes()})
	writeFaulty(t, "-my data/c-0", files{"00.txnindex": nil})
	out := runVerify(t, 3, "--", "-my data", "absent")
	for _, pattern := range []string{
		`wrong index: .*a-0/0+16.index`, `wrong index: .*a-0/0+.txnindex`, `corrupt batch: .*b-0/0+16.log`,
		`a/0: 0 corrupt batches, 2 wrong indexes,`, `b/0: 1 corrupt batch, 1 wrong index,`, `c/0: 0 corrupt batches, 1 wrong index,`,
		`total: 1 corrupt batch, 4 wrong indexes$`, `delete nothing in '-my data/b-0': it has a corrupt batch`, `delete nothing in the paths that failed`,
	} {
		require.Regexp(t, "(?m)^"+pattern, out)
	}
	_, list, _ := strings.Cut(out, "delete 3 files, and start it:\n")
	require.Equal(t, fmt.Sprintf("  './-my data/a-0/%[1]s00.index'\n  './-my data/a-0/%[1]s16.index'\n  './-my data/c-0/%[1]s00.index'\n", stem), list)

	var stderr strings.Builder
	require.NotContains(t, runVerifyWithStderr(t, &stderr, 3, "-J", "--", "-my data"), "delete nothing")
	require.Contains(t, stderr.String(), "rcc: delete nothing in '-my data/b-0': it has a corrupt batch")
}

func TestVerifyJSONHasTheFileAndAllRanges(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFaulty(t, "a-3", nil)
	writeFaulty(t, "b-3", files{"00.txnindex": nil})
	for dir, ranges := range map[string]int{"a-3": 7, "b-3": 8} {
		out := runVerify(t, 3, "-J", dir)
		for line := range strings.Lines(out) {
			require.True(t, json.Valid([]byte(line)), line)
		}
		require.Regexp(t, `"type":"problem","topic":".","partition":3,.*"severity":"corrupt","kind":"wrong_index",.*"delete_file":"`+dir+`/0{20}.index","hidden":\[`, out)
		require.Contains(t, out, `{"producer_id":7,"first_offset":14,"last_offset":14}]`)
		require.Equal(t, ranges, strings.Count(out, "producer_id"))
	}
}

func TestVerifyListsAnIndexThatAnAbortWouldMakeHarmful(t *testing.T) {
	t.Chdir(t.TempDir())
	data := bt.Log{bt.Data(0, 0).Txn(7), bt.Abort(1, 7), bt.Data(2, 15).Txn(7)}
	changes := files{"00.log": data.Bytes(), "00.txnindex": segment.IndexEntry{ProducerID: 7, LastOffset: 1, LastStableOffset: 16}.AppendTo(nil)}
	writeFaulty(t, "a-0", changes)
	require.Contains(t, runVerify(t, 0, "a-0"), "delete 1 file")

	changes["16.log"] = bt.Commit(16, 7).Bytes()
	writeFaulty(t, "a-0", changes)
	require.NotContains(t, runVerify(t, 0, "a-0"), "delete")
}

func TestVerifyWithholdsFiles(t *testing.T) {
	for why, tt := range map[string]struct {
		dir, file, unreadable string
		changes               files
	}{
		"it has a corrupt batch": {dir: "a-0", changes: files{"00.txnindex": nil, "16.log": bt.Data(16, 16).Flip(-1).Bytes()}},
		"it lacks a segment":     {dir: "a-0", changes: files{"16.log": nil}},
		"was not read":           {dir: "a-0", unreadable: "17.log"},
		"data may be missing":    {dir: "a-0", changes: files{"30.log": {}}},
		"only the named files":   {dir: "a-0", file: stem + "00.log"},
		"the .swap files":        {dir: "a-0", changes: files{"16.log.swap": bt.Data(16, 16).Bytes()}},
		"after the move":         {dir: "a-0.1f-future"},
		"does not serve":         {dir: "a-0.1f-stray"},
		"is already absent":      {dir: "a-0", changes: files{"00.index": nil, "00.txnindex": nil}},
	} {
		t.Run(why, func(t *testing.T) {
			t.Chdir(t.TempDir())
			writeFaulty(t, tt.dir, tt.changes)
			if tt.unreadable != "" {
				require.NoError(t, os.Mkdir(filepath.Join(tt.dir, stem+tt.unreadable), 0o700))
			}
			path := filepath.Join(tt.dir, tt.file)
			out := runVerify(t, 3, path)
			require.Regexp(t, why+".*\n$", out)
			require.NotContains(t, out, "stop the broker")
			require.NotRegexp(t, "delete_file|stop the broker", runVerify(t, 3, path, "-J"))
		})
	}
}
