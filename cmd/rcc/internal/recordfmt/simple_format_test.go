package recordfmt

import (
	"encoding/base64"
	"fmt"
	"strconv"
	"testing"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/clitest"
)

// These formats have no caches or fast paths. They define the expected output.

func simpleJSON(dst []byte, _ *kgo.FetchPartition, r *kgo.Record) []byte {
	marker := r.Attrs.IsControl()
	dst = append(dst, `{"topic":`...)
	dst = simpleJSONString(dst, r.Topic)
	dst = append(dst, `,"partition":`...)
	dst = strconv.AppendInt(dst, int64(r.Partition), 10)
	dst = append(dst, `,"offset":`...)
	dst = strconv.AppendInt(dst, r.Offset, 10)
	dst = append(dst, `,"timestamp":`...)
	dst = simpleJSONTime(dst, r.Timestamp)
	dst = append(dst, ',')
	dst = simpleJSONBytes(dst, "key", r.Key, marker)
	dst = append(dst, ',')
	dst = simpleJSONBytes(dst, "value", r.Value, marker)
	dst = append(dst, `,"headers":[`...)
	for i, h := range r.Headers {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = append(dst, '{')
		dst = simpleJSONBytes(dst, "key", []byte(h.Key), false)
		dst = append(dst, ',')
		dst = simpleJSONBytes(dst, "value", h.Value, false)
		dst = append(dst, '}')
	}
	dst = append(dst, `],"producer_id":`...)
	dst = strconv.AppendInt(dst, r.ProducerID, 10)
	dst = append(dst, `,"producer_epoch":`...)
	dst = strconv.AppendInt(dst, int64(r.ProducerEpoch), 10)
	dst = append(dst, `,"leader_epoch":`...)
	dst = strconv.AppendInt(dst, int64(r.LeaderEpoch), 10)
	dst = append(dst, `,"transactional":`...)
	dst = strconv.AppendBool(dst, r.Attrs.IsTransactional())
	if marker {
		dst = append(dst, `,"control":`...)
		dst = simpleJSONString(dst, controlType(r.Key))
	}
	return append(dst, "}\n"...)
}

func simpleJSONTime(dst []byte, t time.Time) []byte {
	if t.UnixMilli() < 0 {
		return append(dst, "null"...)
	}
	dst = append(dst, '"')
	dst = t.UTC().AppendFormat(dst, jsonTime)
	return append(dst, '"')
}

func simpleJSONBytes(dst []byte, name string, b []byte, binary bool) []byte {
	dst = append(dst, '"')
	dst = append(dst, name...)
	dst = append(dst, `":`...)
	switch {
	case b == nil:
		return append(dst, "null"...)
	case !binary && utf8.Valid(b):
		return simpleJSONString(dst, string(b))
	}
	dst = append(dst, '"')
	dst = base64.StdEncoding.AppendEncode(dst, b)
	dst = append(dst, `","`...)
	dst = append(dst, name...)
	return append(dst, `_encoding":"base64"`...)
}

func simpleJSONString(dst []byte, s string) []byte {
	dst = append(dst, '"')
	for _, r := range s {
		switch {
		case r == '"' || r == '\\':
			dst = append(dst, '\\', byte(r))
		case r == '\n':
			dst = append(dst, `\n`...)
		case r == '\r':
			dst = append(dst, `\r`...)
		case r == '\t':
			dst = append(dst, `\t`...)
		case unicode.IsPrint(r):
			dst = utf8.AppendRune(dst, r)
		case r > 0xffff:
			high, low := utf16.EncodeRune(r)
			dst = appendHexRune(appendHexRune(dst, high), low)
		default:
			dst = appendHexRune(dst, r)
		}
	}
	return append(dst, '"')
}

func simpleTextAppender(color bool) Append {
	paint := func(dst []byte, code string) []byte {
		if color {
			dst = append(dst, code...)
		}
		return dst
	}
	return func(dst []byte, _ *kgo.FetchPartition, r *kgo.Record) []byte {
		dst = paint(dst, dim)
		dst = simpleText(dst, []byte(r.Topic))
		dst = fmt.Appendf(dst, "/%d@%d\t", r.Partition, r.Offset)
		if r.Timestamp.UnixMilli() >= 0 {
			dst = r.Timestamp.UTC().AppendFormat(dst, jsonTime)
		}
		dst = append(dst, '\t')
		dst = paint(dst, reset)
		if r.Attrs.IsControl() {
			kind := controlType(r.Key)
			dst = paint(dst, markerColor(kind))
			dst = fmt.Appendf(dst, "%s marker of producer %d epoch %d", kind, r.ProducerID, r.ProducerEpoch)
			return append(paint(dst, reset), '\n')
		}
		dst = append(simpleText(dst, r.Key), '\t')
		dst = simpleText(dst, r.Value)
		for _, h := range r.Headers {
			dst = append(dst, '\t')
			dst = append(simpleText(dst, []byte(h.Key)), '=')
			dst = simpleText(dst, h.Value)
		}
		return append(dst, '\n')
	}
}

func simpleText(dst, b []byte) []byte {
	if b == nil {
		return append(dst, "null"...)
	}
	return simplePrintable(dst, b)
}

func simplePrintable(dst, s []byte) []byte {
	for len(s) > 0 {
		r, size := utf8.DecodeRune(s)
		switch {
		case r == utf8.RuneError && size == 1:
			dst = fmt.Appendf(dst, `\x%02x`, s[0])
		case unicode.IsPrint(r):
			dst = append(dst, s[:size]...)
		default:
			dst = simpleEscape(dst, r)
		}
		s = s[size:]
	}
	return dst
}

func simpleEscape(dst []byte, r rune) []byte {
	switch {
	case r == '\n':
		return append(dst, `\n`...)
	case r == '\r':
		return append(dst, `\r`...)
	case r == '\t':
		return append(dst, `\t`...)
	case r < 0x80:
		return fmt.Appendf(dst, `\x%02x`, r)
	case r <= 0xffff:
		return fmt.Appendf(dst, `\u%04x`, r)
	default:
		return fmt.Appendf(dst, `\U%08x`, r)
	}
}

func FuzzFormatsMatchSimple(f *testing.F) {
	for _, value := range clitest.SampleValues {
		f.Add("orders", []byte(value), int64(999), int64(1767319445999), int16(1))
	}
	f.Add("\xff\U000e0041", []byte(`""""""""\\\\\\\\"#]~ `), int64(-1), int64(-1), int16(1000))
	f.Add("", []byte{}, int64(0), int64(1<<60), int16(-1))
	f.Fuzz(func(t *testing.T, name string, value []byte, offset, millis int64, step int16) {
		for _, pair := range [][2]Append{
			{simpleJSON, JSON()},
			{simpleTextAppender(false), Text(false)},
			{simpleTextAppender(true), Text(true)},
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
				func() {
					r.Key = []byte(name)
					r.Headers = []kgo.RecordHeader{{Key: name, Value: value}, {}}
				},
				func() { r.Attrs = clitest.Marker(nil).Attrs },
			} {
				change()
				want = pair[0](want, nil, r)
				got = pair[1](got, nil, r)
				r.Timestamp = r.Timestamp.Add(time.Duration(step) * time.Millisecond)
				r.Offset += int64(step)
			}
			require.Equal(t, string(want), string(got))
		}
	})
}
