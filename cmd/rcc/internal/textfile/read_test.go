package textfile

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/sizetest"
)

func TestReadStopsAtTheLimit(t *testing.T) {
	data, _, err := Read(sizetest.SparseFile(t, 1<<20), 1)
	require.NoError(t, err)
	require.Len(t, data, 1<<20)

	budgets := map[string]uint64{sizetest.SparseFile(t, 1<<20+1): 64 << 10}
	if _, err := os.Stat("/dev/zero"); err == nil {
		budgets["/dev/zero"] = 8 << 20
	}
	for name, budget := range budgets {
		require.Less(t, sizetest.Allocated(func() { _, _, err = Read(name, 1) }), budget, name)
		require.EqualError(t, err, "read "+name+": larger than 1 MiB")
	}
}

func TestCheckLines(t *testing.T) {
	text := strings.Repeat("a\n", maxLines)
	require.NoError(t, CheckLines(text))
	require.EqualError(t, CheckLines(text+"a"), "more than 100000 lines")
}
