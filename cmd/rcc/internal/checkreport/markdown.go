package checkreport

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/escape"
)

// markdownWidth is the line width of code blocks.
const markdownWidth = 120

// markdown builds a document in GitHub Flavored Markdown.
type markdown struct{ strings.Builder }

var markdownSyntax = regexp.MustCompile("[\\\\`*_~\\[\\]<>&|$#:@]")

// inline escapes text for a heading or table cell.
func inline(text string) string {
	return markdownSyntax.ReplaceAllString(escape.Printable(text), `\$0`)
}

// code adds an indented code block. Text from the cluster belongs here: unlike
// escaped text it is never turned into a link or mention, and unlike a fenced
// block it has no closing sequence.
func (m *markdown) code(text string) {
	m.WriteString("\n")
	for line := range strings.SplitSeq(strings.Trim(text, "\n"), "\n") {
		m.WriteString(strings.TrimRight("    "+escape.Printable(line), " ") + "\n")
	}
}

// table starts a table. Like those of row, its cells must be escaped.
func (m *markdown) table(head ...string) {
	m.WriteString("\n")
	m.row(head...)
	m.WriteString(strings.Repeat("|---", len(head)) + "|\n")
}

func (m *markdown) row(cells ...string) { m.WriteString("| " + strings.Join(cells, " | ") + " |\n") }

// writeMarkdown writes the summary, the evidence for the scenarios that did not
// pass, a table of all outcomes, and the causes.
func (r *Report) writeMarkdown(w io.Writer) error {
	var m markdown
	m.WriteString("# rcc check: " + inline(r.Verdict) + "\n")
	m.code(strings.ReplaceAll(escape.Printable(r.Summary), "; ", "\n"))
	if r.Program != nil && r.Program.Hint != "" {
		m.code("hint: " + r.Program.Hint)
	}
	causes := r.causes()
	for i := range r.Results {
		result := &r.Results[i]
		note := r.knownFailingNote(result)
		if result.Outcome == conformance.Pass && note == "" || result.Reason == conformance.ReasonFailFast || result.Reason == ReasonNoControl {
			continue
		}
		evidence := r.evidence(result, causes, Style{Width: markdownWidth})
		if onlyRepeats := len(result.Findings) > 0 && evidence == ""; onlyRepeats && note == "" && result.Why() == "" {
			continue
		}
		m.WriteString("\n## " + inline(result.ID+" "+result.Name) + "\n")
		m.code(strings.TrimSpace(ResultLine(result, note, Style{})) + "\n" + evidence)
	}
	if len(r.Left) > 0 {
		m.WriteString("\n## Not cleaned up\n")
		m.code(strings.Join(r.Left, "\n"))
	}
	m.WriteString("\n## All scenarios\n")
	m.table("ID", "Name", "Class", "Outcome", "Time")
	for i := range r.Results {
		result := &r.Results[i]
		outcome := inline(string(result.Outcome))
		if _, known := r.KnownReason[result.ID]; known {
			outcome += " (known)"
		}
		if assertion, invariants := decisiveFindings(result); assertion == nil && invariants != "" {
			outcome += ", " + inline(invariants)
		}
		m.row(inline(result.ID), inline(result.Name), inline(string(result.Class)), outcome, Seconds(result.Duration))
	}
	if len(causes) > 0 {
		m.WriteString("\n## Causes, worst first\n")
		m.code(causesText(causes, markdownWidth))
	}
	_, err := io.WriteString(w, m.String())
	return err
}

// WriteMarkdown writes a table of clusters, or of programs if all reports are about one.
func (m *Matrix) WriteMarkdown(w io.Writer) error {
	var doc markdown
	if slices.ContainsFunc(m.Reports, func(r matrixReport) bool { return r.report.Program == nil }) {
		m.writeClusters(&doc)
	} else {
		m.writePrograms(&doc)
	}
	_, err := io.WriteString(w, strings.TrimPrefix(doc.String(), "\n"))
	return err
}

// writeClusters writes a table with a row per family, then lists the scenarios
// that each report did not pass.
func (m *Matrix) writeClusters(doc *markdown) {
	doc.table(m.cells("Passed", func(i int) string { return inline(m.Reports[i].Name) })...)
	var families []string
	for _, s := range m.Scenarios {
		families = append(families, s.ID[:min(1, len(s.ID))])
	}
	for _, family := range cli.Unique(families) {
		doc.row(m.cells(inline(family+" "+FamilyName(family)), func(i int) string { return m.score(i, family) })...)
	}
	doc.row(m.cells("All", func(i int) string { return m.score(i, "") })...)
	for i, r := range m.Reports {
		doc.WriteString("\n## " + inline(r.Name) + "\n\n" + inline(fmt.Sprintf("Verdict %s; scenarios %s; suite %s; %s.", r.Verdict, r.scenarios, r.Suite, r.Level)) + "\n")
		separator := "\n"
		for _, outcome := range []conformance.Outcome{conformance.Fail, conformance.Warn, conformance.Inconclusive, conformance.Skip} {
			if ids := m.withOutcome(i, outcome); len(ids) > 0 {
				doc.WriteString(separator + "- " + string(outcome) + ": " + inline(strings.Join(ids, ", ")) + "\n")
				separator = ""
			}
		}
	}
}

// cells returns a label followed by a value for each report.
func (m *Matrix) cells(label string, value func(report int) string) []string {
	cells := []string{label}
	for i := range m.Reports {
		cells = append(cells, value(i))
	}
	return cells
}

// score formats how many scenarios with an ID prefix a report passed, out of those
// that it did not skip.
func (m *Matrix) score(report int, prefix string) string {
	var n outcomeCounts
	for _, s := range m.Scenarios {
		if strings.HasPrefix(s.ID, prefix) && s.Outcomes[report] != "" {
			n.add(s.Outcomes[report])
		}
	}
	run := n.Passed + n.Failed + n.Warned + n.Inconclusive
	switch {
	case run == 0:
		return "-"
	case n.Failed > 0:
		return fmt.Sprintf("**%d/%d**", n.Passed, run)
	}
	return fmt.Sprintf("%d/%d", n.Passed, run)
}

// withOutcome returns the IDs of the scenarios that have an outcome in a report.
func (m *Matrix) withOutcome(report int, outcome conformance.Outcome) (ids []string) {
	for _, s := range m.Scenarios {
		switch {
		case s.Outcomes[report] != outcome:
		case s.Known[report]:
			ids = append(ids, s.ID+" (known)")
		default:
			ids = append(ids, s.ID)
		}
	}
	return ids
}
