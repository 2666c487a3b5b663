// Package lettertrim has the rule for a dead letter that is too large. It may be so only because of the headers that the
// worker has added, so the worker gives those up step by step.
package lettertrim

import "github.com/twmb/franz-go/pkg/kgo"

// The worker adds AddedHeaders after the record's own. The first originHeaders of them name the record, and the last has the error.
const (
	AddedHeaders  = 6
	originHeaders = 3
)

// Step says how much of the added headers a letter keeps.
type Step uint8

const (
	// Whole keeps all of them.
	Whole Step = iota
	withoutErrorText
	onlyOrigin
	bare // apart from compression, the record is as large as it was in its own topic
)

// Next returns false if nothing is left to give up. The next replay needs all headers of a replay's letter. They have
// fitted before, and only the error's text is new.
func (s Step) Next(inReplay bool) (Step, bool) {
	switch {
	case s == Whole && inReplay:
		return withoutErrorText, true
	case s == Whole:
		return onlyOrigin, true
	case s == onlyOrigin:
		return bare, true
	default:
		return s, false
	}
}

// DropsHeaders reports whether a replay can no longer use the letter.
func (s Step) DropsHeaders() bool { return s == onlyOrigin || s == bare }

// Apply takes all of a letter's headers, which it may change.
func (s Step) Apply(headers []kgo.RecordHeader) []kgo.RecordHeader {
	own := len(headers) - AddedHeaders
	switch s {
	case withoutErrorText:
		headers[len(headers)-1].Value = []byte{}
		return headers
	case onlyOrigin:
		return headers[:own+originHeaders]
	case bare:
		return headers[:own]
	default:
		return headers
	}
}
