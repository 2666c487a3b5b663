package peer

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/bench/internal/checksum"
)

func TestMeasureVerifiesTheReport(t *testing.T) {
	for script, want := range map[string]string{
		`echo '{"records":2,"checksum":7}'`: "<nil>",
		`echo '{"records":3,"checksum":7}'`: "delivered 3 records, want 2",
		`echo '{"records":2,"checksum":8}'`: "checksum is",
		`echo broken >&2`:                   "exited without a report\nbroken",
	} {
		p := Peer{command: []string{"sh", "-c", "read job; " + script}}
		_, err := p.Measure(t.Context(), Run{Want: checksum.Sum{Records: 2, Checksum: 7}})
		require.Contains(t, fmt.Sprint(err), want)
	}
}

func TestMissingToolchainIsSkippedByName(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	peers := slices.DeleteFunc(All(), func(p *Peer) bool { return p.needs == nil })
	built, skipped, err := Build(t.Context(), peers, t.TempDir())
	require.NoError(t, err)
	require.Empty(t, built)
	require.Len(t, skipped, len(peers))
	require.Contains(t, skipped, "java: missing toolchain: javac is not on the PATH")
}

func TestFailedBuildIsNotSkipped(t *testing.T) {
	_, _, err := Build(t.Context(), []*Peer{{Name: "rc", build: goProgram(".", "./absent")}}, t.TempDir())
	require.ErrorContains(t, err, "build rc")
}
