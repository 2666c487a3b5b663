package clientcheck

import (
	"bytes"
	"regexp"
	"strings"

	"example.com/readcommitted/internal/escape"
)

// The parts of a program's output that a report shows:
const (
	tailLines    = 12
	maxLineRunes = 200
	maxFrames    = 3
	// contextBytes is the most text on each side of an ID.
	contextBytes = 60
)

var (
	// stackFrame matches a line of a stack trace in Java, Node.js, Go or Rust. These print the error first.
	stackFrame = regexp.MustCompile(`^(\s+at |\t|[\w./*()\[\]-]+\(.*\)\s*$|created by | +\d+: )`)
	// rustLocation matches the second line of a frame in Rust.
	rustLocation = regexp.MustCompile(`^ {13,}at `)
)

// lastLines returns the end of the stream as printable text, with the top of each stack trace.
func (p *printed) lastLines() (lines []string) {
	frames := 0
	for line := range strings.Lines(string(p.tail)) {
		switch {
		case !stackFrame.MatchString(line):
			frames = 0
		case !rustLocation.MatchString(line):
			frames++
			if frames == maxFrames+1 {
				lines = append(lines, "  ...")
			}
		}
		if frames > maxFrames {
			continue
		}
		runes := []rune(printable(line))
		if len(runes) > maxLineRunes {
			runes = append(runes[:maxLineRunes], []rune(" ...")...)
		}
		if len(runes) > 0 {
			lines = append(lines, string(runes))
		}
	}
	return lines[max(0, len(lines)-tailLines):]
}

// lineAround returns the line that has text[start:end], or the part of it nearby.
func lineAround(text []byte, start, end int) string {
	before, after := text[max(0, start-contextBytes):start], text[end:min(len(text), end+contextBytes)]
	before = before[bytes.LastIndexByte(before, '\n')+1:]
	after, _, _ = bytes.Cut(after, []byte{'\n'})
	line := printable(string(text[start-len(before) : end+len(after)]))
	if len(before) == contextBytes {
		line = "... " + line
	}
	if len(after) == contextBytes {
		line += " ..."
	}
	return line
}

func printable(line string) string {
	return escape.Printable(strings.ReplaceAll(strings.TrimRight(line, " \t\r\n"), "\t", "  "))
}
