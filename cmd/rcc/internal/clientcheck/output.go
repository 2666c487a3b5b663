package clientcheck

import (
	"bytes"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"example.com/readcommitted/internal/clientcase"
	"example.com/readcommitted/internal/escape"
)

const (
	// maxOutputBytes is the output after which a program is stopped.
	maxOutputBytes = 64 << 20
	// heavyOutputBytes is the output that can explain a pause, since a busy machine takes seconds to copy it.
	heavyOutputBytes = 4 << 20
	// maxSightings is the number of values whose order is kept.
	maxSightings = 100
	// The end of a stream that a report shows:
	tailBytes    = 8 << 10
	tailLines    = 12
	maxLineRunes = 200
	maxFrames    = 3
	// maxTokenBytes exceeds the length of any token.
	maxTokenBytes = 24
)

var tokenPattern = regexp.MustCompile(`RCC(\d{1,4}P)?\d{1,9}Z`)

// printed is the record values in one of a program's streams. Its size is bounded.
type printed struct {
	counts    map[clientcase.Record]int
	sightings []sighting // the first maxSightings values, in order
	newAt     time.Time  // when counts last gained a key
	tail      []byte     // the last tailBytes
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
	line    int    // number of line ends before partial
	partial []byte // the end of the previous write, where a token may have begun
}

func newOutput(recording *clientcase.Recording) *output {
	o := &output{records: map[string]clientcase.Record{}, printed: printed{counts: map[clientcase.Record]int{}}}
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
	text := slices.Concat(o.partial, data)
	scanned := 0
	for _, match := range tokenPattern.FindAllIndex(text, -1) {
		o.line += bytes.Count(text[scanned:match[0]], []byte{'\n'})
		scanned = match[1]
		if record, known := o.records[string(text[match[0]:match[1]])]; known {
			o.printed.add(sighting{record, o.line})
		}
	}
	kept := max(scanned, len(text)-maxTokenBytes)
	o.line += bytes.Count(text[scanned:kept], []byte{'\n'})
	o.partial = bytes.Clone(text[kept:])
	return len(data), nil
}

// observe returns a copy of the output so far.
func (o *output) observe() printed {
	o.mu.Lock()
	defer o.mu.Unlock()
	p := o.printed
	p.counts = maps.Clone(p.counts)
	p.sightings = slices.Clone(p.sightings)
	p.tail = bytes.Clone(p.tail)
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

func (p *printed) add(s sighting) {
	if p.counts[s.record] == 0 {
		p.newAt = time.Now()
	}
	p.counts[s.record]++
	if len(p.sightings) < maxSightings {
		p.sightings = append(p.sightings, s)
	}
}

// linesBetween returns the distance between the first values of two offsets in partition 0, or 0 if
// either is missing.
func (p *printed) linesBetween(from, to int64) int {
	find := func(offset int64) int {
		return slices.IndexFunc(p.sightings, func(s sighting) bool { return s.record == clientcase.Record{Offset: offset} })
	}
	if find(from) < 0 || find(to) < 0 {
		return 0
	}
	return p.sightings[find(to)].line - p.sightings[find(from)].line
}

func (p *printed) isBlank() bool { return len(bytes.TrimSpace(p.tail)) == 0 }

// stackFrame matches a line of a stack trace in Java, Node.js or Go. These print the error first.
var stackFrame = regexp.MustCompile(`^(\s+at |\t|[\w./*()\[\]-]+\(.*\)\s*$|created by )`)

// lastLines returns the end of the stream as printable text, with the top of each stack trace.
func (p *printed) lastLines() (lines []string) {
	frames := 0
	for line := range strings.Lines(string(p.tail)) {
		frames++
		if !stackFrame.MatchString(line) {
			frames = 0
		}
		if frames == maxFrames+1 {
			lines = append(lines, "  ...")
		}
		if frames > maxFrames {
			continue
		}
		runes := []rune(escape.Printable(strings.ReplaceAll(strings.TrimRight(line, " \t\r\n"), "\t", "  ")))
		if len(runes) > maxLineRunes {
			runes = append(runes[:maxLineRunes], []rune(" ...")...)
		}
		if len(runes) > 0 {
			lines = append(lines, string(runes))
		}
	}
	return lines[max(0, len(lines)-tailLines):]
}
