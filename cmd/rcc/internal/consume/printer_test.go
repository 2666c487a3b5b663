package consume

import (
	"io"
	"runtime"
	"strings"
	"testing"
	"time"
	"weak"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

var sampleValues = map[string]string{
	"plain":   strings.Repeat("0123456789", 10),
	"long":    strings.Repeat("0123456789", 100),
	"quotes":  `{"id":"9f3c1a7e5b2d4c68","customer":48213,"status":"confirmed","currency":"EUR","path":"a\\b","n":12}`,
	"unicode": strings.Repeat("Grüße aus 東京\u202e\n", 5),
	"binary":  strings.Repeat("\x00\x01ab\xff\x80\x7fc\x10\xc3", 10),
}

func sampleFetches(value string, count int, headers ...kgo.RecordHeader) kgo.Fetches {
	p := kgo.FetchPartition{Partition: 3}
	for i := range count {
		r := testRecord([]byte("key-12345"), []byte(value), headers...)
		r.Offset, r.Timestamp = int64(1_000_000+i), r.Timestamp.Add(time.Duration(i)*time.Millisecond)
		p.Records = append(p.Records, r)
	}
	p.Records = append(p.Records, marker([]byte{0, 0, 0, 1}))
	return kgo.Fetches{{Topics: []kgo.FetchTopic{{Topic: "orders", Partitions: []kgo.FetchPartition{p}}}}}
}

func discardingReader(format appendRecord) *reader {
	return newReader(nil, []offsetRange{{topic: "orders", partition: 3, until: noEnd}}, format, io.Discard, 0)
}

func TestPrintingRetainsNoRecord(t *testing.T) {
	for _, format := range []appendRecord{textAppender(false), jsonAppender()} {
		r, fetches := discardingReader(format), sampleFetches(sampleValues["plain"], 1)
		record, value := weak.Make(fetches.Records()[0]), weak.Make(&fetches.Records()[0].Value[0])
		require.NoError(t, r.printAll(fetches))
		runtime.GC()
		require.Nil(t, record.Value())
		require.Nil(t, value.Value())
		require.Equal(t, kgo.Record{Topic: "orders", Partition: 3, Offset: 1_000_000, LeaderEpoch: 5}, r.partitions[0].last)
	}
}

func FuzzFormatsMatchSimple(f *testing.F) {
	for _, value := range sampleValues {
		f.Add("orders", []byte(value), int64(999), int64(1767319445999), int16(1))
	}
	f.Add("\xff\U000e0041", []byte(`""""""""\\\\\\\\"#]~ `), int64(-1), int64(-1), int16(1000))
	f.Add("", []byte{}, int64(0), int64(1<<60), int16(-1))
	f.Fuzz(func(t *testing.T, name string, value []byte, offset, millis int64, step int16) {
		for _, pair := range [][2]appendRecord{
			{simpleJSON, jsonAppender()},
			{simpleTextAppender(false), textAppender(false)},
			{simpleTextAppender(true), textAppender(true)},
		} {
			r := &kgo.Record{Value: value, Offset: offset, Timestamp: time.UnixMilli(millis)}
			var want, got []byte
			for _, change := range []func(){
				func() {},
				func() { r.Topic = name },
				func() { r.Partition += int32(step) },
				func() { r.ProducerID = offset },
				func() { r.ProducerEpoch += step },
				func() { r.LeaderEpoch += int32(step) },
				func() { r.Key, r.Headers = []byte(name), []kgo.RecordHeader{{Key: name, Value: value}, {}} },
				func() { r.Attrs = marker(nil).Attrs },
			} {
				change()
				want, got = pair[0](want, nil, r), pair[1](got, nil, r)
				r.Offset, r.Timestamp = r.Offset+int64(step), r.Timestamp.Add(time.Duration(step)*time.Millisecond)
			}
			require.Equal(t, string(want), string(got))
		}
	})
}

// BenchmarkPrint prints one poll of 1,000 records.
func BenchmarkPrint(b *testing.B) {
	for name, format := range map[string]appendRecord{
		"text": textAppender(false), "simple-text": simpleTextAppender(false),
		"json": jsonAppender(), "simple-json": simpleJSON,
	} {
		for kind, value := range sampleValues {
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
