package checkreport

import (
	"fmt"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/textfile"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/clientcase"
	"example.com/readcommitted/internal/escape"
)

const (
	maxWordBytes = 60 // of an unknown ID, in its error
	// maxReasonBytes keeps a report, which copies the reasons, small enough to be read again.
	maxReasonBytes = 2000
)

// ReadKnownFailing parses a known-failing file, which has one "ID # reason" per
// line. It returns the reasons by ID, and the IDs marked as flaky with "ID?".
func ReadKnownFailing(file string) (known map[string]string, mayPass []string, err error) {
	return readKnownFailing(file, "scenario", func(word string) string {
		if s := conformance.Find(word); s != nil {
			return s.ID
		}
		return ""
	})
}

// ReadKnownFailingCases is like [ReadKnownFailing] for the cases of rcc check client, which a file
// may also list by name.
func ReadKnownFailingCases(file string) (known map[string]string, mayPass []string, err error) {
	return readKnownFailing(file, "case", func(word string) string {
		if c := clientcase.Find(word); c != nil {
			return c.ID
		}
		return ""
	})
}

// readKnownFailing resolves each word with findID, which returns "" for an unknown one.
func readKnownFailing(file, noun string, findID func(word string) string) (known map[string]string, mayPass []string, err error) {
	text, err := readText(file)
	if err != nil {
		return nil, nil, &cli.UsageError{Err: fmt.Errorf("--known-failing: %w", err)}
	}
	if err := textfile.CheckLines(text); err != nil {
		return nil, nil, &cli.UsageError{Err: fmt.Errorf("--known-failing: %s: %w", file, err)}
	}
	known = map[string]string{}
	number := 0
	for line := range strings.Lines(text) {
		number++
		word, reason, _ := strings.Cut(line, "#")
		word, flaky := strings.CutSuffix(strings.TrimSpace(word), "?")
		if word == "" && !flaky {
			continue
		}
		id := findID(word)
		if id == "" {
			return nil, nil, &cli.UsageError{Err: fmt.Errorf("%s, line %d: unknown %s %q", file, number, noun, escape.Excerpt(word, maxWordBytes)), Hint: "write one " + noun + " per line: ID # reason"}
		}
		known[id] = escape.Excerpt(strings.TrimSpace(textfile.ToUTF8(reason)), maxReasonBytes)
		if flaky {
			mayPass = append(mayPass, id)
		}
	}
	return known, cli.Unique(mayPass), nil
}
