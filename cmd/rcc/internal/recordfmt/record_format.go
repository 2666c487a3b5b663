// Package recordfmt formats records as text, JSON or a franz-go layout.
package recordfmt

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"math/bits"
	"slices"
	"strconv"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/escape"
)

// Append appends a formatted record, including any line ending. p is the
// fetched partition that contains r. It is not safe for concurrent use.
type Append func(dst []byte, p *kgo.FetchPartition, r *kgo.Record) []byte

// JSON returns the format with one object a line. Keys, values and headers
// are strings if they are valid UTF-8. Otherwise they are base64, and an extra
// field names the encoding. Null is distinct from the empty string. A marker's
// key and value are binary and always use base64.
func JSON() Append { return new(jsonFormat).append }

type jsonFormat struct {
	partition    partitionCache
	offset       offsetCache
	time         timeCache
	producer     producerFields
	producerText []byte
	headerKey    []byte // reused, because converting a long key would allocate
}

// producerFields holds the fields that all records of a batch share.
type producerFields struct {
	id            int64
	leaderEpoch   int32
	epoch         int16
	transactional bool
}

func (p producerFields) appendJSON(dst []byte) []byte {
	dst = strconv.AppendInt(append(dst, `,"producer_id":`...), p.id, 10)
	dst = strconv.AppendInt(append(dst, `,"producer_epoch":`...), int64(p.epoch), 10)
	dst = strconv.AppendInt(append(dst, `,"leader_epoch":`...), int64(p.leaderEpoch), 10)
	return strconv.AppendBool(append(dst, `,"transactional":`...), p.transactional)
}

func appendJSONPartition(dst []byte, r *kgo.Record) []byte {
	dst = appendJSONString(append(dst, `{"topic":`...), []byte(r.Topic))
	dst = strconv.AppendInt(append(dst, `,"partition":`...), int64(r.Partition), 10)
	return append(dst, `,"offset":`...)
}

func (f *jsonFormat) append(dst []byte, _ *kgo.FetchPartition, r *kgo.Record) []byte {
	marker := r.Attrs.IsControl()
	dst = append(dst, f.partition.get(r, appendJSONPartition)...)
	dst = f.offset.append(dst, r.Offset)
	if hasTimestamp(r) {
		dst = f.time.append(append(dst, `,"timestamp":"`...), r.Timestamp)
		dst = append(dst, '"')
	} else {
		dst = append(dst, `,"timestamp":null`...)
	}
	dst = appendJSONBytes(append(dst, `,"key":`...), "key", r.Key, marker)
	dst = appendJSONBytes(append(dst, `,"value":`...), "value", r.Value, marker)
	dst = append(dst, `,"headers":[`...)
	for i, h := range r.Headers {
		if i > 0 {
			dst = append(dst, ',')
		}
		f.headerKey = append(slices.Grow(f.headerKey[:0], 1), h.Key...) // never nil, which would print null
		dst = appendJSONBytes(append(dst, `{"key":`...), "key", f.headerKey, false)
		dst = appendJSONBytes(append(dst, `,"value":`...), "value", h.Value, false)
		dst = append(dst, '}')
	}
	dst = append(dst, ']')
	producer := producerFields{id: r.ProducerID, leaderEpoch: r.LeaderEpoch, epoch: r.ProducerEpoch, transactional: r.Attrs.IsTransactional()}
	if f.producerText == nil || producer != f.producer {
		f.producer = producer
		f.producerText = producer.appendJSON(f.producerText[:0])
	}
	dst = append(dst, f.producerText...)
	if marker {
		dst = append(dst, `,"control":`...)
		dst = appendJSONString(dst, []byte(controlType(r.Key)))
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

// hasTimestamp reports whether r has a timestamp. Kafka uses -1 for none.
func hasTimestamp(r *kgo.Record) bool { return r.Timestamp.UnixMilli() >= 0 }

// appendJSONBytes appends the value of the named field, and
// "name_encoding":"base64" if the bytes had to be encoded.
func appendJSONBytes(dst []byte, name string, b []byte, encode bool) []byte {
	switch {
	case b == nil:
		return append(dst, "null"...)
	case !encode && escape.PrintableASCIILen(b) == len(b):
		return append(appendJSONASCII(append(dst, '"'), b), '"')
	case !encode && utf8.Valid(b):
		return appendJSONString(dst, b)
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
func appendJSONString(dst []byte, s []byte) []byte {
	dst = append(dst, '"')
	for len(s) > 0 {
		if s[0] < utf8.RuneSelf {
			n := escape.PrintableASCIILen(s)
			dst = appendJSONASCII(dst, s[:n])
			s = s[n:]
			if len(s) == 0 {
				break
			}
		}
		r, size := utf8.DecodeRune(s)
		s = s[size:]
		switch {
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

// appendJSONASCII appends printable ASCII, escaping quotes and backslashes.
func appendJSONASCII(dst, s []byte) []byte {
	if len(s) >= 32 && bytes.IndexByte(s, '"') < 0 && bytes.IndexByte(s, '\\') < 0 {
		return append(dst, s...)
	}
	const eachByte = 0x0101010101010101
	for ; len(s) >= 8; s = s[8:] {
		word := binary.LittleEndian.Uint64(s)
		// Adding 0x7f to a 7-bit value sets the top bit unless the value is zero.
		notQuote := (word ^ '"'*eachByte) + 0x7f*eachByte
		notBackslash := (word ^ '\\'*eachByte) + 0x7f*eachByte
		const room = 24 // a word written after seven escaped bytes and a backslash
		dst = slices.Grow(dst, room)
		out := (*[room]byte)(dst[len(dst) : len(dst)+room])
		binary.LittleEndian.PutUint64(out[:], word)
		added := 0
		for found := 0x80 * eachByte &^ (notQuote & notBackslash); found != 0; found &= found - 1 {
			i := bits.TrailingZeros64(found) / 8
			at := (i + added) & 15 // the mask avoids bounds checks
			out[at] = '\\'
			binary.LittleEndian.PutUint64(out[at+1:], word>>(8*i))
			added++
		}
		dst = dst[:len(dst)+8+added]
	}
	for _, c := range s {
		if c == '"' || c == '\\' {
			dst = append(dst, '\\')
		}
		dst = append(dst, c)
	}
	return dst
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

// Text returns the default format: topic/partition@offset, timestamp,
// key, value and headers, separated by tabs. The output is always printable. It
// does not distinguish null from the string "null", so programs should use JSON.
func Text(color bool) Append {
	var (
		partition partitionCache
		offset    offsetCache
		time      timeCache
	)
	paint := func(dst []byte, code string) []byte {
		if color {
			dst = append(dst, code...)
		}
		return dst
	}
	return func(dst []byte, _ *kgo.FetchPartition, r *kgo.Record) []byte {
		dst = paint(dst, dim)
		dst = append(dst, partition.get(r, appendTextPartition)...)
		dst = append(offset.append(dst, r.Offset), '\t')
		if hasTimestamp(r) {
			dst = time.append(dst, r.Timestamp)
		}
		dst = append(dst, '\t')
		dst = paint(dst, reset)
		if r.Attrs.IsControl() {
			kind := controlType(r.Key)
			dst = paint(dst, markerColor(kind))
			dst = append(dst, kind...)
			dst = strconv.AppendInt(append(dst, " marker of producer "...), r.ProducerID, 10)
			dst = strconv.AppendInt(append(dst, " epoch "...), int64(r.ProducerEpoch), 10)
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

func appendTextPartition(dst []byte, r *kgo.Record) []byte {
	dst = append(appendText(dst, []byte(r.Topic)), '/')
	return append(strconv.AppendInt(dst, int64(r.Partition), 10), '@')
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
	return escape.AppendPrintable(dst, b, "")
}
