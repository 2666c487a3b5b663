package checkreport

import (
	"fmt"
	"strconv"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/escape"
)

const (
	// maxFindingRows limits the lines of one finding, including its heading.
	maxFindingRows = 25
	// maxFindingsShown limits the findings that writeFindings prints.
	maxFindingsShown = 3
)

// findingKind is what the repeats of a finding have in common.
type findingKind struct {
	outcome                conformance.Outcome
	subject                conformance.Subject
	invariant, requirement string
}

func kindOf(f *conformance.Finding) findingKind {
	return findingKind{outcome: f.Outcome, subject: f.Subject, invariant: f.Invariant, requirement: f.Requirement}
}

// writeFindings writes a scenario's findings, at most one of each kind, whatever other scenarios have found.
func (r *Report) writeFindings(b *strings.Builder, result *conformance.Result, style Style) {
	var omitted omittedFindings
	shownKinds, omittedKinds := map[findingKind]bool{}, map[findingKind]bool{}
	for i := range result.Findings {
		f := &result.Findings[i]
		kind := kindOf(f)
		if f.Repeated > 0 {
			omitted.counted += f.Repeated
			omittedKinds[kind] = true
		}
		if shownKinds[kind] || len(shownKinds) == maxFindingsShown {
			omitted.stored++
			omittedKinds[kind] = true
			continue
		}
		shownKinds[kind] = true
		b.WriteString("\n" + r.findingText(result, f, style))
	}
	if omitted.total() > 0 {
		b.WriteString(omitted.text(cli.Plural(int64(len(omittedKinds)), "kind")+" in this scenario") + "\n")
	}
}

// omittedFindings tallies findings that are not printed. For each scenario, a
// report stores the first few findings of each kind and only a count of the rest.
type omittedFindings struct{ stored, counted int }

func (o omittedFindings) total() int { return o.stored + o.counted }

func (o omittedFindings) text(kinds string) string {
	hint := "details not stored"
	switch {
	case o.counted == 0:
		hint = "see --report FILE.json"
	case o.stored > 0:
		hint = fmt.Sprintf("see --report FILE.json for %d of them; the rest were not stored", o.stored)
	}
	return fmt.Sprintf("  %s of %s: %s", cli.Plural(int64(o.total()), "more finding"), kinds, hint)
}

// findingHeading names the scenario and, where relevant, the invariant,
// transaction version and subject.
func findingHeading(result *conformance.Result, f *conformance.Finding) string {
	head := fmt.Sprintf("%s %s %s  %s", f.Outcome, result.ID, result.Name, result.Class)
	if f.Invariant != "" {
		head += "  invariant " + f.Invariant
	}
	if f.Level != "" {
		head += "  " + f.Level
	}
	if !isMainSubject(f.Subject) {
		head += "  subject: " + string(f.Subject)
	}
	return head
}

// findingText formats a finding in at most [maxFindingRows] lines, and those of a program's output.
func (r *Report) findingText(result *conformance.Result, f *conformance.Finding, style Style) string {
	out := &Block{Width: style.Width}
	out.Line(findingHeading(result, f))
	out.Field("requirement", f.Requirement, 2)
	out.Field("consequence", f.Consequence, 2)
	out.Field("expected", f.Expected, 3)
	out.Field("observed", f.Observed, 3)
	out.Field("location", location(f), 1)
	withEvidence := f.Outcome == conformance.Fail || r.Program != nil
	if withEvidence {
		out.Log(logExcerpt(f.Log, f.Offset, 4*(style.Width-nameWidth)), 5)
		out.Field("bytes", hexPrefix(f.Bytes), 2)
		out.exchanges(f, maxFindingRows-1)
	}
	if r.Program != nil {
		out.Rows("printed", r.Program.Leaked[result.ID], 0)
		out.Rows("stdout", r.Program.Stdout[result.ID], 0)
		out.Rows("stderr", r.Program.Stderr[result.ID], 0)
	}
	out.Rows("repeat", []string{r.Repeat[result.ID]}, 0) // not wrapped, so that it can be copied
	if style.Color {
		out.lines[0] = outcomeColors[f.Outcome] + out.lines[0] + colorOff
	}
	return out.String()
}

func location(f *conformance.Finding) string {
	switch {
	case f.Topic == "":
		return ""
	case f.Offset < 0:
		return fmt.Sprintf("%s/%d", f.Topic, f.Partition)
	}
	return fmt.Sprintf("%s/%d@%d", f.Topic, f.Partition, f.Offset)
}

// maxExchangeRows limits the lines of one request/response pair.
const maxExchangeRows = 3

// exchanges adds as many of the latest request/response pairs as fit in a block
// of limit lines. It omits the topic name, which the location field shows.
func (b *Block) exchanges(f *conformance.Finding, limit int) {
	var rows []string
	for i := len(f.Exchanges) - 1; i >= 0; i-- {
		text := escape.Printable(f.Exchanges[i])
		if f.Topic != "" {
			text = strings.ReplaceAll(text, f.Topic+"/", "partition ")
		}
		wrapped := cli.Wrap(strings.Fields(text), " ", b.valueWidth())
		if len(wrapped) > maxExchangeRows {
			wrapped = wrapped[:maxExchangeRows]
			wrapped[maxExchangeRows-1] += " ..."
		}
		if len(b.lines)+len(rows)+len(wrapped) > limit {
			break
		}
		rows = append(wrapped, rows...)
	}
	b.Rows("requests", rows, 0)
}

// hexPrefix formats the length and first bytes of a malformed response.
func hexPrefix(b []byte) string {
	if len(b) == 0 {
		return ""
	}
	return fmt.Sprintf("%d, beginning with %x", len(b), b[:min(len(b), 32)])
}

// logExcerpt highlights the batch that contains offset in a log diagram, and
// returns it with as many adjacent batches as fit in limit bytes.
func logExcerpt(log string, offset int64, limit int) string {
	if log == "" {
		return ""
	}
	batches := strings.Split(log, " | ")
	at := 0
	for i, batch := range batches {
		if first, last := batchOffsets(batch); offset >= first && offset <= last {
			at = i
			batches[i] = ">>" + batch + "<<"
		}
	}
	from, to := at, at+1
	length := len(batches[at])
	for grown := true; grown; {
		grown = false
		if from > 0 && length+len(batches[from-1])+3 <= limit {
			from--
			length += len(batches[from]) + 3
			grown = true
		}
		if to < len(batches) && length+len(batches[to])+3 <= limit {
			length += len(batches[to]) + 3
			to++
			grown = true
		}
	}
	shown := batches[from:to:to]
	if from > 0 {
		shown = append([]string{"..."}, shown...)
	}
	if to < len(batches) {
		shown = append(shown, "...")
	}
	return strings.Join(shown, " | ")
}

// batchOffsets parses the offset range of a batch in a log diagram. On failure
// it returns -2, which matches no finding's offset.
func batchOffsets(batch string) (first, last int64) {
	word, _, _ := strings.Cut(batch, " ")
	a, b, two := strings.Cut(word, "..")
	first, err := strconv.ParseInt(a, 10, 64)
	if err != nil {
		return -2, -2
	}
	if !two {
		return first, first
	}
	if last, err = strconv.ParseInt(b, 10, 64); err != nil {
		return -2, -2
	}
	return first, last
}
