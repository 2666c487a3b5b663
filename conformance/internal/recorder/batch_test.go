package recorder

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/clientcase"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

const (
	bigHeaderBytes = 300_000
	wideValueBytes = 32 << 10
)

// markerValue is version 0 and coordinator epoch 0.
var markerValue = make([]byte, 6)

// batch returns the batch that a step writes at an offset.
func (s *stager) batch(st step, base int64) kafkatest.Batch {
	var b kafkatest.Batch
	if st.option == "gzip" {
		b.Codec = kgo.GzipCompression()
	}
	for i := range st.records {
		b.Records = append(b.Records, s.record(st, base, i))
	}
	return b
}

// record returns record i of a step's batch.
func (s *stager) record(st step, base int64, i int) kafkatest.Record {
	id := clientcase.Record{Partition: st.partition, Offset: base + int64(i)}
	r := kafkatest.Record{Value: fmt.Appendf(nil, `{"id":%q}`, id.Token())}
	if s.script.has(clean) {
		r.Key = fmt.Appendf(nil, "key%d", id.Offset)
	}
	switch option, keys, _ := strings.Cut(st.option, "="); option {
	case "", "gzip", "decoy":
	case "commit":
		r = kafkatest.Record{Key: []byte{0, 0, 0, 1}, Value: markerValue}
	case "abort":
		r = kafkatest.Record{Key: []byte{0, 0, 0, 0}, Value: markerValue}
	case "zero":
		r.Key = make([]byte, 4)
	case "big":
		r.Headers = []kmsg.Header{{Key: "padding", Value: bytes.Repeat([]byte("."), bigHeaderBytes)}}
	case "wide":
		r.Value = wideValue(id)
	case "k":
		require.Len(s.t, keys, st.records, "one key per record")
		r.Key = []byte{keys[i]}
	default:
		s.t.Fatalf("unknown option %q", st.option)
	}
	return r
}

func wideValue(id clientcase.Record) []byte {
	const format = `{"id":%q,"padding":%q}`
	padding := wideValueBytes - len(fmt.Sprintf(format, id.Token(), ""))
	return fmt.Appendf(nil, format, id.Token(), strings.Repeat(".", padding))
}
