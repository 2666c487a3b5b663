package consume

import (
	"encoding/base64"
	"fmt"
	"strconv"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/picture"
)

// appendRecord appends a formatted record, including any line ending. p is the
// fetched partition that contains r.
type appendRecord func(dst []byte, p *kgo.FetchPartition, r *kgo.Record) []byte

// jsonTime is RFC 3339 in UTC with milliseconds, Kafka's resolution.
const jsonTime = "2006-01-02T15:04:05.000Z07:00"

// appendJSON appends the record as one line of JSON. Keys, values and headers
// are strings if they are valid UTF-8. Otherwise they are base64, and an extra
// field names the encoding. Null is distinct from the empty string. A marker's
// key and value are binary and always use base64.
func appendJSON(dst []byte, _ *kgo.FetchPartition, r *kgo.Record) []byte {
	marker := r.Attrs.IsControl()
	dst = append(dst, `{"topic":`...)
	dst = appendJSONString(dst, r.Topic)
	dst = append(dst, `,"partition":`...)
	dst = strconv.AppendInt(dst, int64(r.Partition), 10)
	dst = append(dst, `,"offset":`...)
	dst = strconv.AppendInt(dst, r.Offset, 10)
	dst = append(dst, `,"timestamp":`...)
	dst = appendJSONTime(dst, r.Timestamp)
	dst = append(dst, ',')
	dst = appendJSONBytes(dst, "key", r.Key, marker)
	dst = append(dst, ',')
	dst = appendJSONBytes(dst, "value", r.Value, marker)
	dst = append(dst, `,"headers":[`...)
	for i, h := range r.Headers {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = append(dst, '{')
		dst = appendJSONBytes(dst, "key", []byte(h.Key), false)
		dst = append(dst, ',')
		dst = appendJSONBytes(dst, "value", h.Value, false)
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
		dst = appendJSONString(dst, controlType(r.Key))
	}
	return append(dst, "}\n"...)
}

// controlType decodes a control record's key to "commit", "abort", or the number
// of any other type.
//
// Source: ControlRecordType.
func controlType(key []byte) string {
	var k kmsg.ControlRecordKey
	if err := k.ReadFrom(key); err != nil {
		return "unreadable"
	}
	switch k.Type {
	case kmsg.ControlRecordKeyTypeAbort:
		return "abort"
	case kmsg.ControlRecordKeyTypeCommit:
		return "commit"
	default:
		return strconv.Itoa(int(k.Type))
	}
}

// appendJSONTime appends t, or null if it is negative. Kafka uses -1 for "no
// timestamp".
func appendJSONTime(dst []byte, t time.Time) []byte {
	if t.UnixMilli() < 0 {
		return append(dst, "null"...)
	}
	dst = append(dst, '"')
	dst = t.UTC().AppendFormat(dst, jsonTime)
	return append(dst, '"')
}

// appendJSONBytes appends "name":value, and "name_encoding":"base64" if the
// bytes had to be encoded.
func appendJSONBytes(dst []byte, name string, b []byte, binary bool) []byte {
	dst = append(dst, '"')
	dst = append(dst, name...)
	dst = append(dst, `":`...)
	switch {
	case b == nil:
		return append(dst, "null"...)
	case !binary && utf8.Valid(b):
		return appendJSONString(dst, string(b))
	}
	dst = append(dst, '"')
	dst = base64.StdEncoding.AppendEncode(dst, b)
	dst = append(dst, `","`...)
	dst = append(dst, name...)
	return append(dst, `_encoding":"base64"`...)
}

// appendJSONString appends s as a JSON string. It escapes all non-printable
// runes, because C1 controls and bidirectional overrides are valid in JSON but
// unsafe on a terminal.
func appendJSONString(dst []byte, s string) []byte {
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

func appendHexRune(dst []byte, r rune) []byte {
	const digits = "0123456789abcdef"
	return append(dst, '\\', 'u', digits[r>>12&15], digits[r>>8&15], digits[r>>4&15], digits[r&15])
}

// ANSI escape codes for text output.
const (
	dim   = "\x1b[2m"
	red   = "\x1b[31m"
	green = "\x1b[32m"
	reset = "\x1b[0m"
)

// textAppender returns the default format: topic/partition@offset, timestamp,
// key, value and headers, separated by tabs. The output is always printable. It
// does not distinguish null from the string "null", so programs should use JSON.
func textAppender(color bool) appendRecord {
	paint := func(dst []byte, code string) []byte {
		if color {
			dst = append(dst, code...)
		}
		return dst
	}
	return func(dst []byte, _ *kgo.FetchPartition, r *kgo.Record) []byte {
		dst = paint(dst, dim)
		dst = appendText(dst, []byte(r.Topic))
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
		dst = append(appendText(dst, r.Key), '\t')
		dst = appendText(dst, r.Value)
		for _, h := range r.Headers {
			dst = append(dst, '\t')
			dst = append(appendText(dst, []byte(h.Key)), '=')
			dst = appendText(dst, h.Value)
		}
		return append(dst, '\n')
	}
}

func markerColor(kind string) string {
	switch kind {
	case "commit":
		return green
	case "abort":
		return red
	}
	return dim
}

func appendText(dst, b []byte) []byte {
	if b == nil {
		return append(dst, "null"...)
	}
	return picture.AppendPrintable(dst, b, "")
}

// formatAppender returns the format for a [kgo.NewRecordFormatter] layout. On a
// terminal, it escapes non-printable characters other than newlines and tabs.
// Otherwise it writes bytes unchanged, so that binary layouts work.
func formatAppender(layout string, terminal bool) (appendRecord, error) {
	formatter, err := kgo.NewRecordFormatter(layout)
	if err != nil {
		return nil, &cli.UsageError{Err: fmt.Errorf("--format %s: %w", strconv.Quote(layout), err)}
	}
	if !terminal {
		return formatter.AppendPartitionRecord, nil
	}
	var raw []byte
	return func(dst []byte, p *kgo.FetchPartition, r *kgo.Record) []byte {
		raw = formatter.AppendPartitionRecord(raw[:0], p, r)
		return picture.AppendPrintable(dst, raw, "\n\t")
	}, nil
}
