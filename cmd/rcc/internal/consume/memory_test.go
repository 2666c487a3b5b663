//go:build !race

package consume

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/clitest"
	"example.com/readcommitted/cmd/rcc/internal/recordfmt"
)

func TestPrintingDoesNotAllocatePerRecord(t *testing.T) {
	header := kgo.RecordHeader{Key: strings.Repeat("long key ", 10), Value: []byte("v")}
	for name, format := range map[string]recordfmt.Append{"text": recordfmt.Text(true), "json": recordfmt.JSON()} {
		for kind, value := range clitest.SampleValues {
			r, fetches := discardingReader(format), sampleFetches(value, 2000, header)
			allocs := testing.AllocsPerRun(3, func() { require.NoError(t, r.printAll(fetches)) })
			require.LessOrEqual(t, allocs, 1.0, "%s, %s: want at most one per partition", name, kind)
		}
	}
}
