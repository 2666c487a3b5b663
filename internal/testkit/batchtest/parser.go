package batchtest

import (
	"errors"
	"fmt"
	"strings"
)

// parser reads a scenario line by line. A scenario has a description, the
// response, a "----" separator and the expected result.
type parser struct {
	Scenario
	seen      map[string]bool // non-repeatable directives seen so far
	inResults bool            // whether the separator has been read
}

func (p *parser) line(line string) error {
	words := strings.Fields(line)
	switch {
	case len(words) == 0:
		return nil
	case strings.HasPrefix(line, "#"):
		p.comment(strings.TrimSpace(strings.TrimLeft(line, "#")))
		return nil
	case line == "----":
		if p.inResults {
			return errors.New("duplicate separator")
		}
		p.inResults = true
		return nil
	}
	key, rest := words[0], words[1:]
	if err := p.checkDuplicate(key); err != nil {
		return err
	}
	var err error
	if p.inResults {
		err = p.result(key, rest, strings.TrimSpace(strings.TrimPrefix(line, key)))
	} else {
		err = p.input(key, rest)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", key, err)
	}
	return nil
}

// comment appends a leading comment line to the description.
func (p *parser) comment(text string) {
	if len(p.seen) == 0 && len(p.log) == 0 && !p.inResults {
		p.Doc = strings.TrimSpace(p.Doc + " " + text)
	}
}

// checkDuplicate rejects a repetition of a non-repeatable directive.
func (p *parser) checkDuplicate(key string) error {
	switch key {
	case "aborted", "anomaly", "kgo", "batch", "empty", "message", "raw", "abort", "commit", "control":
		return nil
	}
	if p.seen[key] {
		return fmt.Errorf("duplicate %s line", key)
	}
	p.seen[key] = true
	return nil
}

// input parses a directive in the response section.
func (p *parser) input(key string, words []string) error {
	switch key {
	case "batch", "empty", "message", "raw", "abort", "commit", "control":
		e, err := parseEntry(key, words)
		if err == nil {
			p.log = append(p.log, e)
		}
		return err
	case "aborted":
		return p.abortedLine(words)
	case "fetch", "limit", "log-start", "lso", "hw":
		return p.numberLine(key, words)
	}
	return errors.New("unknown directive")
}

// numberLine parses a directive that takes one integer.
func (p *parser) numberLine(key string, words []string) (err error) {
	if len(words) != 1 {
		return errors.New("takes one number")
	}
	switch key {
	case "fetch":
		p.Fetch, err = parseInt[int64](words[0], 64)
	case "limit":
		p.Limit, err = parseInt[int32](words[0], 32)
	case "log-start":
		p.LogStartOffset, err = parseInt[int64](words[0], 64)
	case "lso":
		p.LastStableOffset, err = parseInt[int64](words[0], 64)
	default:
		p.HighWatermark, err = parseInt[int64](words[0], 64)
	}
	return err
}

// abortedLine parses one aborted transaction, or "null".
func (p *parser) abortedLine(words []string) error {
	if len(words) == 1 && words[0] == "null" {
		if len(p.Aborted) > 0 {
			return errors.New("null after entries")
		}
		p.Aborted = nil
		return nil
	}
	if p.Aborted == nil {
		return errors.New("entries after null")
	}
	values, err := fields(words, "producer", "first")
	if err != nil {
		return err
	}
	p.Aborted = append(p.Aborted, Aborted(values...)...)
	return nil
}

// finish validates the scenario and computes its derived fields.
func (p *parser) finish() error {
	if p.Doc == "" {
		return errors.New("first line must be a comment that describes the scenario")
	}
	for _, key := range []string{"visible", "next", "uncommitted"} {
		if !p.seen[key] {
			return fmt.Errorf("no %s line", key)
		}
	}
	if p.Timestamps != nil && len(p.Timestamps) != len(p.Visible) {
		return fmt.Errorf("%d timestamps for %d visible records", len(p.Timestamps), len(p.Visible))
	}
	p.defaults()
	p.Records = p.log.Bytes()
	p.sent = map[int64]Record{}
	for _, e := range p.log {
		for _, r := range e.sent() {
			if _, exists := p.sent[r.Offset]; !exists {
				p.sent[r.Offset] = r
			}
		}
	}
	return nil
}

func (p *parser) defaults() {
	if !p.seen["hw"] {
		p.HighWatermark = max(p.log.End(), p.LastStableOffset)
	}
	if !p.seen["lso"] {
		p.LastStableOffset = p.HighWatermark
	}
	if !p.seen["uncommitted-next"] {
		p.UncommittedNext = p.Next
	}
	if !p.seen["uncommitted-error"] {
		p.UncommittedErrClass = p.ErrClass
		p.UncommittedErrBase = p.ErrBase
	}
}

// result parses a directive in the expected result section.
func (p *parser) result(key string, words []string, rest string) (err error) {
	switch key {
	case "visible":
		p.Visible, err = parseOffsets(rest)
	case "uncommitted":
		p.Uncommitted, err = parseOffsets(rest)
	case "next":
		p.Next, err = parseInt[int64](rest, 64)
	case "uncommitted-next":
		p.UncommittedNext, err = parseInt[int64](rest, 64)
	case "epoch":
		p.Epoch, err = parseInt[int32](rest, 32)
	case "timestamps":
		for _, w := range words {
			t, parseErr := parseInt[int64](w, 64)
			p.Timestamps = append(p.Timestamps, t)
			err = errors.Join(err, parseErr)
		}
	case "error":
		p.ErrClass, p.ErrBase, err = parseError(words)
	case "uncommitted-error":
		p.UncommittedErrClass, p.UncommittedErrBase, err = parseError(words)
	case "anomaly":
		return p.anomalyLine(words)
	case "kgo":
		return p.kgoLine(rest)
	default:
		err = errors.New("unknown directive")
	}
	return err
}

func (p *parser) anomalyLine(words []string) error {
	if len(words) == 0 {
		return errors.New("needs a kind")
	}
	switch words[0] {
	case "missing", "contradicted", "duplicate":
	default:
		return fmt.Errorf("unknown kind %q", words[0])
	}
	values, err := fields(words[1:], "producer")
	if err == nil {
		p.Anomalies = append(p.Anomalies, Anomaly{Kind: words[0], ProducerID: values[0]})
	}
	return err
}

// kgoLine parses `differs [committed|uncommitted] "reason"`. Without an
// isolation level, the reason applies to both.
func (p *parser) kgoLine(rest string) error {
	before, quoted, _ := strings.Cut(rest, `"`)
	reason, after, closed := strings.Cut(quoted, `"`)
	if !closed || after != "" || reason == "" {
		return errors.New(`needs a reason in quotes`)
	}
	switch strings.Join(strings.Fields(before), " ") {
	case "differs":
		p.KgoDiffers = reason
		p.KgoDiffersUncommitted = reason
	case "differs committed":
		p.KgoDiffers = reason
	case "differs uncommitted":
		p.KgoDiffersUncommitted = reason
	default:
		return errors.New(`must be: differs [committed|uncommitted] "reason"`)
	}
	return nil
}

// parseError parses "CLASS base=N" or "none".
func parseError(words []string) (ErrorClass, int64, error) {
	if len(words) == 1 && words[0] == "none" {
		return NoError, 0, nil
	}
	if len(words) != 2 {
		return NoError, 0, errors.New("needs a class and base=")
	}
	switch c := ErrorClass(words[0]); c {
	case Corrupt, Unsupported, TooLarge:
		values, err := fields(words[1:], "base")
		if err != nil {
			return NoError, 0, err
		}
		return c, values[0], nil
	default:
		return NoError, 0, fmt.Errorf("unknown class %q", words[0])
	}
}

// fields parses name=number words, which must match names in order.
func fields(words []string, names ...string) ([]int64, error) {
	if len(words) != len(names) {
		return nil, fmt.Errorf("needs %s=", strings.Join(names, "= and "))
	}
	values := make([]int64, len(names))
	for i, w := range words {
		name, value, _ := strings.Cut(w, "=")
		if name != names[i] {
			return nil, fmt.Errorf("got %q, want %s=", w, names[i])
		}
		var err error
		if values[i], err = parseInt[int64](value, 64); err != nil {
			return nil, err
		}
	}
	return values, nil
}
