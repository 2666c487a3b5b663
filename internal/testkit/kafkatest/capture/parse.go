package capture

import (
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

var errUnknownKeyword = errors.New("unknown keyword")

// Parse parses a capture file. Errors include the name and line number.
func Parse(name string, text []byte) (Capture, error) {
	c := Capture{Name: name}
	var doc []string
	number, afterSeparator := 0, false
	for line := range strings.Lines(string(text)) {
		number++
		line = strings.TrimSpace(line)
		var err error
		switch {
		case line == separator:
			afterSeparator = true
			c.Aborted = []AbortedTransaction{}
		case afterSeparator:
			err = c.parseResult(strings.Fields(line))
		case strings.HasPrefix(line, "#"):
			if len(c.Bytes) == 0 && !strings.HasPrefix(line, "# batch ") {
				doc = append(doc, strings.TrimPrefix(line, "# "))
			}
		default:
			var raw []byte
			raw, err = hex.DecodeString(line)
			c.Bytes = append(c.Bytes, raw...)
		}
		if err != nil {
			return c, fmt.Errorf("capture %s, line %d: %w", name, number, err)
		}
	}
	if !afterSeparator {
		return c, fmt.Errorf("capture %s: no %s line", name, separator)
	}
	c.Doc = strings.Join(doc, "\n")
	return c, nil
}

func (c *Capture) parseResult(words []string) error {
	if len(words) == 0 {
		return nil
	}
	args := attributes(words[1:])
	var r fieldParser
	switch words[0] {
	case "fetch":
		c.FetchOffset = r.number(args.at(0))
		c.IsolationLevel = int8(r.number(args.get("isolation")))
	case "log-start":
		c.LogStartOffset = r.number(args.at(0))
	case "lso":
		c.LastStableOffset = r.number(args.at(0))
	case "hw":
		c.HighWatermark = r.number(args.at(0))
	case "tail":
		c.Tail = int(r.number(args.at(0)))
	case "visible":
		for i := range args {
			c.Visible = append(c.Visible, r.number(args.at(i)))
		}
	case "aborted":
		c.parseAborted(args, &r)
	case "batch":
		c.Batches = append(c.Batches, parseBatch(args, &r))
	case "record":
		if len(c.Batches) == 0 {
			return fmt.Errorf("record before any batch")
		}
		b := &c.Batches[len(c.Batches)-1]
		b.Records = append(b.Records, parseRecord(args, &r))
	default:
		return fmt.Errorf("%w %q", errUnknownKeyword, words[0])
	}
	return r.err
}

func (c *Capture) parseAborted(args attributes, r *fieldParser) {
	if args.at(0) == "null" {
		c.Aborted = nil
		return
	}
	c.Aborted = append(c.Aborted, AbortedTransaction{r.number(args.get("producer")), r.number(args.get("first"))})
}

func parseBatch(args attributes, r *fieldParser) Batch {
	base, last, _ := strings.Cut(args.at(0), "-")
	b := Batch{
		BaseOffset:           r.number(base),
		LastOffset:           r.number(last),
		Size:                 int(r.number(args.get("size"))),
		PartitionLeaderEpoch: int32(r.number(args.get("leader-epoch"))),
		ProducerID:           r.number(args.get("producer")),
		ProducerEpoch:        int16(r.number(args.get("epoch"))),
		BaseSequence:         int32(r.number(args.get("sequence"))),
		Codec:                args.get("codec"),
		BaseTimestamp:        r.number(args.get("base-time")),
		MaxTimestamp:         r.number(args.get("max-time")),
	}
	for _, f := range b.flags() {
		for _, word := range args {
			*f.set = *f.set || word == f.name
		}
	}
	return b
}

func parseRecord(args attributes, r *fieldParser) Record {
	record := Record{
		Offset:         r.number(args.at(0)),
		TimestampDelta: r.number(args.get("time-delta")),
		Key:            r.bytes(args.get("key")),
		Value:          r.bytes(args.get("value")),
	}
	for _, word := range args {
		if header, ok := strings.CutPrefix(word, "header="); ok {
			key, value, _ := strings.Cut(header, ":")
			record.Headers = append(record.Headers, Header{string(r.bytes(key)), r.bytes(value)})
		}
	}
	return record
}

// attributes holds the fields of a line after its keyword.
type attributes []string

// at returns field i, or "" if there is none.
func (a attributes) at(i int) string {
	if i >= len(a) {
		return ""
	}
	return a[i]
}

// get returns the value of the field name=value, or "" if there is none.
func (a attributes) get(name string) string {
	for _, word := range a {
		if value, ok := strings.CutPrefix(word, name+"="); ok {
			return value
		}
	}
	return ""
}

// fieldParser parses field values and keeps the first error, so callers check
// once per line.
type fieldParser struct{ err error }

func (r *fieldParser) number(s string) int64 {
	n, err := strconv.ParseInt(s, 10, 64)
	r.setError(s, err)
	return n
}

func (r *fieldParser) bytes(s string) []byte {
	b, err := unquote(s)
	r.setError(s, err)
	return b
}

func (r *fieldParser) setError(s string, err error) {
	if err != nil && r.err == nil {
		r.err = fmt.Errorf("%q: %w", s, err)
	}
}
