package segment

import (
	"fmt"
	"math"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	bt "example.com/readcommitted/internal/testkit/batchtest"
)

func TestLogStart(t *testing.T) {
	const epochs, start = "leader-epoch-checkpoint", "../log-start-offset-checkpoint"
	for name, tt := range map[string]struct {
		texts map[string]string
		want  [3]int64 // StartOffset and its bounds
		doubt Doubt
	}{
		"untrimmed":                {map[string]string{epochs: "0\n1\n0 10\n"}, [3]int64{10, 10, 10}, 0},
		"trimmed in a batch":       {map[string]string{epochs: "0\n1\n0 15\n"}, [3]int64{15, 15, 15}, 0},
		"trimmed between batches":  {map[string]string{epochs: "0\n2\n0 12\n2 18\n", "18.snapshot": ""}, [3]int64{12, 12, 12}, 0},
		"rebuilt after a crash":    {map[string]string{epochs: "0\n2\n0 14\n2 18\n", "18.snapshot": ""}, [3]int64{10, 10, 10}, 0},
		"emptied around a restart": {map[string]string{epochs: "0\n1\n0 16\n", "16.snapshot": ""}, [3]int64{10, 10, 16}, UnknownStart},
		"at a segment, no restart": {map[string]string{epochs: "0\n2\n0 14\n2 18\n", "14.snapshot": ""}, [3]int64{10, 10, 14}, UnknownStart},
		"at a segment, confirmed":  {map[string]string{epochs: "0\n1\n0 14\n", start: "0\n1\norders 3 14\n"}, [3]int64{14, 14, 14}, 0},
		"beyond the end":           {map[string]string{epochs: "0\n1\n0 90\n"}, [3]int64{10, 10, 90}, MissingData | UnknownStart},
		"checkpoints disagree":     {map[string]string{epochs: "0\n1\n0 11\n", start: "0\n1\norders 3 13\n"}, [3]int64{13, 11, 13}, MissingData | UnknownStart},
		"emptied":                  {map[string]string{epochs: ""}, [3]int64{10, 10, math.MaxInt64}, MissingData | UnknownStart},
		"emptied, with checkpoint": {map[string]string{epochs: "", start: "0\n0\n"}, [3]int64{10, 10, 10}, 0},
		"cut in an offset":         {map[string]string{start: "0\n1\norders 3 1"}, [3]int64{10, 10, math.MaxInt64}, MissingData | UnknownStart},
		"cut between entries":      {map[string]string{start: "0\n2\norders 2 1\n"}, [3]int64{10, 10, math.MaxInt64}, MissingData | UnknownStart},
		"first segment missing":    {map[string]string{epochs: "0\n1\n0 4\n"}, [3]int64{10, 4, 10}, MissingData},
		"retention is ahead":       {map[string]string{epochs: "0\n1\n0 4\n", "4.log.deleted": ""}, [3]int64{10, 10, 10}, 0},
		"tiered":                   {map[string]string{epochs: "0\n1\n0 4\n", start: "0\n1\norders 3 4\n"}, [3]int64{10, 4, 10}, NotRead},
	} {
		t.Run(name, func(t *testing.T) {
			f := files{"10.log": log(bt.Data(10, 11), bt.Data(12, 13)), "14.log": log(bt.Data(14, 15), bt.Data(16, 17))}
			for name, text := range tt.texts {
				f[name] = []byte(text)
			}
			l := f.open(t)
			lowest, highest := l.StartBounds()
			require.Equal(t, tt.want, [3]int64{l.StartOffset, lowest, highest})
			require.Equal(t, tt.doubt, doubtOf(t, l))
			l.SetStartOffset(12)
			require.Zero(t, doubtOf(t, l))
			require.Equal(t, "12 12", fmt.Sprint(l.StartBounds()))
		})
	}
}

func TestKRaftSnapshotIgnoresItsDirectory(t *testing.T) {
	const name = "00000000000000000269-0000000001.checkpoint"
	dir := files{name: log(bt.Data(0, 4)), "leader-epoch-checkpoint": []byte("0\n1\n1 269\n")}.write(t, "__cluster_metadata-0")
	l, err := Open(filepath.Join(dir, name))
	require.NoError(t, err)
	defer l.Close()
	require.Zero(t, doubtOf(t, l))
	require.Equal(t, "0 0", fmt.Sprint(l.StartBounds()))
}

func doubtOf(t *testing.T, l *Log) (doubt Doubt) {
	_, err := l.Scan(t.Context(), Visitor{Problem: func(p Problem) { doubt |= p.Doubt }})
	require.NoError(t, err)
	return doubt
}
