package consume

import (
	"io"
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/clitest"
	"example.com/readcommitted/cmd/rcc/internal/recordfmt"
)

func sampleFetches(value string, count int, headers ...kgo.RecordHeader) kgo.Fetches {
	p := kgo.FetchPartition{Partition: 3}
	for i := range count {
		r := clitest.Record([]byte("key-12345"), []byte(value), headers...)
		r.Timestamp = r.Timestamp.Add(time.Duration(i) * time.Millisecond)
		r.Offset = int64(1_000_000 + i)
		p.Records = append(p.Records, r)
	}
	p.Records = append(p.Records, clitest.Marker([]byte{0, 0, 0, 1}))
	return kgo.Fetches{{Topics: []kgo.FetchTopic{{Topic: "orders", Partitions: []kgo.FetchPartition{p}}}}}
}

func discardingReader(format recordfmt.Append) *reader {
	return newReader(nil, []offsetRange{{topic: "orders", partition: 3, until: noEnd}}, format, io.Discard, 0)
}

func TestPrintingRetainsNoRecord(t *testing.T) {
	for _, format := range []recordfmt.Append{recordfmt.Text(false), recordfmt.JSON()} {
		r, fetches := discardingReader(format), sampleFetches(clitest.SampleValues["plain"], 1)
		record, value := weak.Make(fetches.Records()[0]), weak.Make(&fetches.Records()[0].Value[0])
		require.NoError(t, r.printAll(fetches))
		runtime.GC()
		require.Nil(t, record.Value())
		require.Nil(t, value.Value())
		require.Equal(t, kgo.Record{Topic: "orders", Partition: 3, Offset: 1_000_000, LeaderEpoch: 5}, r.partitions[0].last)
	}
}

// BenchmarkPrint prints one poll of 1,000 records.
func BenchmarkPrint(b *testing.B) {
	for name, format := range map[string]recordfmt.Append{
		"text": recordfmt.Text(false),
		"json": recordfmt.JSON(),
	} {
		for kind, value := range clitest.SampleValues {
			b.Run(name+"/"+kind, func(b *testing.B) {
				r, fetches := discardingReader(format), sampleFetches(value, 1000)
				b.ReportAllocs()
				for b.Loop() {
					require.NoError(b, r.printAll(fetches))
				}
			})
		}
	}
}
