package batchtest

import (
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// parseEntry parses a log line, which has a kind, offsets and attributes.
// Attributes apply from left to right.
func parseEntry(kind string, words []string) (Entry, error) {
	if len(words) == 0 {
		return nil, fmt.Errorf("%s needs an offset or a range", kind)
	}
	if kind == "raw" {
		b, err := parseHex(strings.Join(words, ""))
		return Raw(b), err
	}
	base, last, err := parseSpan(words[0])
	if err != nil {
		return nil, err
	}
	switch kind {
	case "batch":
		return parseBatch(Data(base, last), dataAttributes, words[1:])
	case "empty":
		return parseBatch(Empty(base, last), emptyAttributes, words[1:])
	case "message":
		return parseMessage(base, last, words[1:])
	}
	return parseControl(kind, base, last, words[1:])
}

// parseControl parses abort, commit and control lines.
func parseControl(kind string, base, last int64, words []string) (Entry, error) {
	b := Data(base, last).Control()
	b.attributes |= attrTransactional
	types := map[string]int16{"abort": TypeAbort, "commit": TypeCommit}
	b = b.Each(func(r Record) Record {
		r.Key = ControlKey(types[kind])
		r.Value = EndMarker(0)
		return r
	})
	b, err := parseBatch(b, controlAttributes, words)
	if err == nil && b.producerID == -1 {
		err = fmt.Errorf("%s needs producer=", kind)
	}
	return b, err
}

func parseBatch(b Batch, known map[string]attribute, words []string) (Batch, error) {
	for _, w := range words {
		name, value, _ := strings.Cut(w, "=")
		apply := known[name]
		if apply == nil {
			apply = batchAttributes[name]
		}
		if mutate, err := parseMutation(name, value); err != nil {
			return b, err
		} else if mutate != nil {
			apply = func(b Batch, _ string) (Batch, error) { return b.withMutation(mutate), nil }
		}
		if apply == nil {
			return b, fmt.Errorf("unknown attribute %q", name)
		}
		var err error
		if b, err = apply(b, value); err != nil {
			return b, fmt.Errorf("%s: %w", name, err)
		}
	}
	return b, nil
}

func parseMessage(base, last int64, words []string) (Entry, error) {
	m := MessageV1(base, last)
	for _, w := range words {
		name, value, _ := strings.Cut(w, "=")
		mutate, err := parseMutation(name, value)
		switch {
		case err != nil:
		case mutate != nil:
			m = m.withMutation(mutate)
		case name == "magic" && (value == "0" || value == "1"):
			m.magic = int8(value[0] - '0')
		case name == "codec":
			m.codec, err = parseCodec(value)
		case name == "records":
			m.records, err = keep(m.records, value)
		default:
			err = fmt.Errorf("unknown attribute %q", w)
		}
		if err != nil {
			return nil, err
		}
	}
	if len(m.records) == 0 || len(m.records) > 1 && m.codec == None {
		return nil, fmt.Errorf("needs exactly one record, or codec= for several")
	}
	return m, nil
}

// keep returns the records at the offsets listed in s.
func keep(records []Record, s string) ([]Record, error) {
	offsets, err := parseOffsets(s)
	return Batch{records: records}.Keep(offsets...).records, err
}

// parseHeaders parses name:value pairs separated by commas. A pair without a
// colon has a null value.
func parseHeaders(b Batch, s string) (Batch, error) {
	var headers []kmsg.Header
	for pair := range strings.SplitSeq(s, ",") {
		name, value, hasValue := strings.Cut(pair, ":")
		h := kmsg.Header{Key: name}
		if hasValue {
			h.Value = []byte(value)
		}
		headers = append(headers, h)
	}
	return b.Each(func(r Record) Record { r.Headers = headers; return r }), nil
}

// parseTimestamps parses one millisecond timestamp per record.
func parseTimestamps(b Batch, s string) (Batch, error) {
	times := strings.Split(s, ",")
	if len(times) != len(b.records) {
		return b, fmt.Errorf("%d timestamps for %d records", len(times), len(b.records))
	}
	records := make([]Record, len(b.records))
	for i, r := range b.records {
		t, err := parseInt[int64](times[i], 64)
		if err != nil {
			return b, err
		}
		r.Timestamp = t
		records[i] = r
	}
	return b.With(records...), nil
}

// parseSpoil parses FAULT:INDEX.
func parseSpoil(b Batch, s string) (Batch, error) {
	kind, index, _ := strings.Cut(s, ":")
	n, err := parseInt[int](index, 32)
	if err != nil {
		return b, err
	}
	if n < 0 || n >= len(b.records) {
		return b, fmt.Errorf("no record %d", n)
	}
	switch Fault(kind) {
	case FaultLength, FaultBody, FaultOffset, FaultHeaderCount, FaultHeaderKey:
		return b.InjectFault(Fault(kind), n), nil
	}
	return b, fmt.Errorf("unknown fault %q", kind)
}

// attribute applies the value of a name=value attribute to a batch.
type attribute func(Batch, string) (Batch, error)

// intAttribute returns an attribute that passes an integer to set.
func intAttribute[T int8 | int16 | int32 | int64 | int](bits int, set func(Batch, T) Batch) attribute {
	return func(b Batch, s string) (Batch, error) {
		n, err := parseInt[T](s, bits)
		return set(b, n), err
	}
}

// sizeAttribute returns an attribute that passes a byte count in [0, bound] to set.
func sizeAttribute(bound int, set func(Batch, int) Batch) attribute {
	return func(b Batch, s string) (Batch, error) {
		n, err := parseInt[int](s, 32)
		if err == nil && (n < 0 || n > bound) {
			err = fmt.Errorf("%d is not between 0 and %d bytes", n, bound)
		}
		if err != nil {
			return b, err
		}
		return set(b, n), nil
	}
}

// flagAttribute returns an attribute that takes no value.
func flagAttribute(set func(Batch) Batch) attribute {
	return func(b Batch, s string) (Batch, error) {
		if s != "" {
			return b, fmt.Errorf("takes no value")
		}
		return set(b), nil
	}
}

// batchAttributes apply to every line that describes a v2 batch.
var batchAttributes = map[string]attribute{
	"producer":     intAttribute(64, Batch.Idempotent),
	"epoch":        intAttribute(16, Batch.Epoch),
	"sequence":     intAttribute(32, Batch.Sequence),
	"leader-epoch": intAttribute(32, Batch.LeaderEpoch),
	"horizon":      intAttribute(64, Batch.DeleteHorizon),
	"count":        intAttribute(32, Batch.OverrideCount),
	"last-delta":   intAttribute(32, Batch.OverrideLastOffsetDelta),
	"magic":        intAttribute(8, Batch.OverrideMagic),
}

// emptyAttributes apply to "empty" lines.
var emptyAttributes = map[string]attribute{
	"txn":     flagAttribute(func(b Batch) Batch { return b.Txn(b.producerID) }),
	"control": flagAttribute(Batch.Control),
}

// dataAttributes apply to "batch" lines.
var dataAttributes = map[string]attribute{
	"txn":         flagAttribute(func(b Batch) Batch { return b.Txn(b.producerID) }),
	"append-time": intAttribute(64, Batch.LogAppendTime),
	"trailing":    sizeAttribute(maxBytes, Batch.Trailing),
	"codec": func(b Batch, s string) (Batch, error) {
		c, err := parseCodec(s)
		return b.Codec(c), err
	},
	"payload": func(b Batch, s string) (Batch, error) {
		p, err := parseHex(s)
		return b.Payload(p), err
	},
	"records": func(b Batch, s string) (Batch, error) {
		records, err := keep(b.records, s)
		return b.With(records...), err
	},
	"size": func(b Batch, s string) (Batch, error) {
		return sizeAttribute(maxBytes/(len(b.records)+1), Batch.Size)(b, s)
	},
	"key": func(b Batch, s string) (Batch, error) {
		return b.Each(func(r Record) Record { r.Key = parseText(s); return r }), nil
	},
	"value": func(b Batch, s string) (Batch, error) {
		return b.Each(func(r Record) Record { r.Value = parseText(s); return r }), nil
	},
	"headers":    parseHeaders,
	"timestamps": parseTimestamps,
	"spoil":      parseSpoil,
}

// controlAttributes apply to "abort", "commit" and "control" lines.
var controlAttributes = map[string]attribute{
	"coordinator-epoch": intAttribute(32, func(b Batch, n int32) Batch {
		return b.Each(func(r Record) Record { r.Value = EndMarker(n); return r })
	}),
	"type": func(b Batch, s string) (Batch, error) {
		types := strings.Split(s, ",")
		if len(types) != len(b.records) {
			return b, fmt.Errorf("%d types for %d offsets", len(types), len(b.records))
		}
		var err error
		return b.Each(func(r Record) Record {
			n, parseErr := parseInt[int16](types[r.Offset-b.base], 16)
			if parseErr != nil {
				err = parseErr
			}
			r.Key = ControlKey(n)
			return r
		}), err
	},
	"key": func(b Batch, s string) (Batch, error) {
		key, err := parseHex(s)
		return b.Each(func(r Record) Record { r.Key = key; return r }), err
	},
	"value": func(b Batch, s string) (Batch, error) {
		value, err := parseHex(s)
		return b.Each(func(r Record) Record { r.Value = value; return r }), err
	},
}

// parseMutation parses an attribute that modifies the encoded bytes of a batch or
// message. It returns nil for any other attribute.
func parseMutation(name, value string) (func([]byte) []byte, error) {
	switch name {
	case "fix-crc":
		return fixCRC, nil
	case "flip":
		return mutationAt(value, Flip)
	case "set":
		pos, text, _ := strings.Cut(value, ":")
		data, err := parseHex(text)
		if err != nil {
			return nil, fmt.Errorf("set: %w", err)
		}
		return mutationAt(pos, func(raw []byte, n int) []byte { return Set(raw, n, data...) })
	case "cut":
		return mutationWithInt(value, func(raw []byte, n int32) []byte { return Cut(raw, int(n)) })
	case "keep":
		return mutationWithInt(value, func(raw []byte, n int32) []byte { return Cut(raw, len(raw)-int(n)) })
	case "length":
		return mutationWithInt(value, setLength)
	}
	return nil, nil
}

// fixCRC is like [FixCRC] but tolerates truncated input.
func fixCRC(raw []byte) []byte {
	if len(raw) < 21 { // the CRC field is incomplete
		return raw
	}
	return FixCRC(raw)
}

// mutationWithInt parses value and returns a mutation that passes it to change.
func mutationWithInt(value string, change func([]byte, int32) []byte) (func([]byte) []byte, error) {
	n, err := parseInt[int32](value, 32)
	if err != nil {
		return nil, err
	}
	return func(raw []byte) []byte { return change(raw, n) }, nil
}

// mutationAt parses pos and returns a mutation that applies change there. An
// out-of-range position has no effect.
func mutationAt(pos string, change func([]byte, int) []byte) (func([]byte) []byte, error) {
	n, err := parseInt[int](pos, 32)
	if err != nil {
		return nil, err
	}
	return func(raw []byte) []byte {
		if i := resolvePos(raw, n); i < 0 || i >= len(raw) {
			return raw
		}
		return change(raw, n)
	}, nil
}
