package clientcheck

import (
	"bytes"
	"maps"
	"regexp"
	"slices"
	"sync"
	"time"

	"example.com/readcommitted/internal/clientcase"
)

const (
	// maxOutputBytes is the output after which a program is stopped.
	maxOutputBytes = 64 << 20
	// heavyOutputBytes is the output that can explain a pause, since a busy machine takes seconds to copy it.
	heavyOutputBytes = 4 << 20
	// maxSightings is the number of values whose order is kept.
	maxSightings = 100
	// progressCopies is the number of occurrences of a value that count as progress. A slow handler's
	// may follow those of a log, but a loop must not extend an attempt for ever.
	progressCopies = 3
	// tailBytes holds a long stack trace together with its error.
	tailBytes = 256 << 10
	bodyBytes = 256 << 10
	// maxTokenBytes exceeds the length of any token.
	maxTokenBytes = 24
)

var tokenPattern = regexp.MustCompile(`RCC(\d{1,4}P)?\d{1,9}Z`)

// printed is the record values in one of a program's streams. Its size is bounded.
type printed struct {
	counts     map[clientcase.Record]int
	sightings  []sighting                   // the first maxSightings values, in order
	progressAt time.Time                    // of the latest value that had not yet occurred progressCopies times
	lines      map[clientcase.Record]string // in which each was first found
	// raw is set if the stream has the decoy, and so bytes of a response.
	raw bool

	// These two are only appended to, so copies share their bytes:
	body []byte // the first bodyBytes from the first value on
	tail []byte // the last tailBytes
}

// sighting is a record's value in the output.
type sighting struct {
	record clientcase.Record
	line   int
}

// output is an io.Writer that finds record values in any format, even without line ends.
type output struct {
	records map[string]clientcase.Record // by token

	mu      sync.Mutex
	printed printed
	written int64
	// recent is the end of the previous writes. A token may have begun in recent[scanned:].
	recent  []byte
	scanned int
	line    int // number of line ends before that
}

func newOutput(recording *clientcase.Recording) *output {
	o := &output{records: map[string]clientcase.Record{}, printed: printed{counts: map[clientcase.Record]int{}, lines: map[clientcase.Record]string{}}}
	for i, p := range recording.Partitions {
		for _, offset := range slices.Concat(p.Committed, p.Aborted) {
			record := clientcase.Record{Partition: int32(i), Offset: offset}
			o.records[record.Token()] = record
		}
	}
	return o
}

func (o *output) Write(data []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.written += int64(len(data))
	o.printed.keepTail(data)
	if o.printed.body != nil {
		o.printed.keepBody(data)
	}
	text, from := slices.Concat(o.recent, data), o.scanned
	for _, match := range tokenPattern.FindAllIndex(text[from:], -1) {
		o.scanTo(text, from+match[1])
		o.found(text, from+match[0], from+match[1])
	}
	o.scanTo(text, max(o.scanned, len(text)-maxTokenBytes))
	dropped := max(0, o.scanned-contextBytes)
	o.recent = bytes.Clone(text[dropped:])
	o.scanned -= dropped
	return len(data), nil
}

func (o *output) scanTo(text []byte, end int) {
	o.line += bytes.Count(text[o.scanned:end], []byte{'\n'})
	o.scanned = end
}

// found records the token text[start:end].
func (o *output) found(text []byte, start, end int) {
	p, token := &o.printed, string(text[start:end])
	p.raw = p.raw || token == clientcase.Decoy.Token()
	record, known := o.records[token]
	if !known {
		return
	}
	if p.body == nil {
		p.keepBody(text[start:])
	}
	if p.counts[record] < progressCopies {
		p.progressAt = time.Now()
	}
	if p.counts[record] == 0 {
		p.lines[record] = lineAround(text, start, end)
	}
	p.counts[record]++
	if len(p.sightings) < maxSightings {
		p.sightings = append(p.sightings, sighting{record, o.line})
	}
}

// observe returns a copy of the output so far.
func (o *output) observe() printed {
	o.mu.Lock()
	defer o.mu.Unlock()
	p := o.printed
	p.counts = maps.Clone(p.counts)
	p.sightings = slices.Clone(p.sightings)
	p.lines = maps.Clone(p.lines)
	return p
}

func (o *output) size() int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.written
}

func (p *printed) keepTail(data []byte) {
	p.tail = append(p.tail, data[max(0, len(data)-tailBytes):]...)
	p.tail = p.tail[max(0, len(p.tail)-tailBytes):]
}

func (p *printed) keepBody(data []byte) {
	p.body = append(p.body, data[:min(len(data), bodyBytes-len(p.body))]...)
}

// setAside removes the records that meet a condition from counts, and returns them.
func (p *printed) setAside(condition func(r clientcase.Record, count int) bool) []clientcase.Record {
	aside := slices.DeleteFunc(sortRecords(p.counts), func(r clientcase.Record) bool { return !condition(r, p.counts[r]) })
	p.counts = maps.Clone(p.counts)
	maps.DeleteFunc(p.counts, condition)
	return aside
}

// hasOwnValues reports whether the stream has values, and not from a dump of responses.
func (p *printed) hasOwnValues() bool { return len(p.counts) > 0 && !p.raw }

func (p *printed) isBlank() bool { return len(bytes.TrimSpace(p.tail)) == 0 }
