package checkreport

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/testkit/sizetest"
)

func fileWith(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "input")
	require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	return file
}

// reportWith returns a report file with further JSON members.
func reportWith(t *testing.T, members string) string {
	t.Helper()
	return fileWith(t, `{"schema": "`+conformance.ReportSchema+`", `+members+"}")
}

func TestOversizedFileIsRefusedUnread(t *testing.T) {
	file := sizetest.SparseFile(t, 64<<20+1)
	var reportErr, knownErr error
	allocated := sizetest.Allocated(func() {
		_, reportErr = Read(file)
		_, _, knownErr = ReadKnownFailing(file)
	})
	require.ErrorContains(t, reportErr, file+": larger than 64 MiB")
	require.ErrorContains(t, knownErr, file+": larger than 64 MiB")
	require.Less(t, allocated, uint64(1<<20))
}

func TestLargeKnownFailingFile(t *testing.T) {
	long := strings.Repeat("x", 100_000)
	_, _, err := ReadKnownFailing(fileWith(t, long))
	require.Regexp(t, `line 1: unknown scenario "x{30}\.\.\.x{30}"$`, err.Error())

	_, _, err = ReadKnownFailing(fileWith(t, strings.Repeat("\n", 100_001)))
	require.ErrorContains(t, err, "more than 100000 lines")

	known, mayPass, err := ReadKnownFailing(fileWith(t, "A-01?\nA-01? # "+long))
	require.NoError(t, err)
	require.Len(t, known["A-01"], maxReasonBytes+len("..."))
	require.Equal(t, []string{"A-01"}, mayPass)
}

func TestReportBeyondItsLimitsGetsAShortError(t *testing.T) {
	objects := func(n int) string { return "[" + strings.Repeat("{},", n) + "{}]" }
	digits := strings.Repeat("1", 100_000)
	for want, members := range map[string]string{
		"more than 500000 JSON values": `"results": ` + objects(maxValues),
		"more than 1000 results":       `"results": ` + objects(maxItems),
		"more than 1000 findings":      `"results": [{"findings": ` + objects(maxItems) + "}]",
		"name of more than 300 bytes":  `"results": [{"name": "` + digits + `"}]`,
		"cannot unmarshal number":      `"seed": ` + digits,
		"parsing time":                 `"started": "` + digits + `"`,
	} {
		file := reportWith(t, members)
		var err error
		require.Less(t, sizetest.Allocated(func() { _, err = Read(file) }), uint64(20<<20), want)
		require.ErrorContains(t, err, want)
		require.Less(t, len(err.Error()), len(file)+2*maxTextBytes, want)
	}
}

func TestCountValuesSkipsStrings(t *testing.T) {
	require.Equal(t, 4, countValues(`{"a,\"[": ["\\", 1], "b": "{"}`))
}

func TestLongTextOfAReportIsNotRepeated(t *testing.T) {
	long := strings.Repeat("x", 100_000)
	file := reportWith(t, `"results": [{"id": "A-01", "class": "`+long+`"}], "known_failing_reasons": {"A-01": "why"}`)
	m, err := ReadMatrix([]string{file})
	require.NoError(t, err)
	var table strings.Builder
	require.NoError(t, m.WriteText(&table))
	require.Less(t, table.Len(), len(long))

	report := m.Reports[0].report
	report.Judgement.Expected = []string{"A-01", "A-01"}
	require.Equal(t, []string{"A-01: why"}, NewStatement(report, &Implementation{}).KnownFailing)
}

func TestKnownFailingReasonInLatin1(t *testing.T) {
	known, _, err := ReadKnownFailing(fileWith(t, "D-01 # non g\xe9r\xe9\n"))
	require.NoError(t, err)
	require.Equal(t, map[string]string{"D-01": "non géré"}, known)
}
