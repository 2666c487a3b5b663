package checkreport

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/escape"
)

// DefaultWidth is the line width of output that does not go to a terminal.
const DefaultWidth = 160

// Style controls the text format of a report.
type Style struct {
	Width int
	Color bool
	Tree  bool // include a line per scenario, grouped by family
}

// Text formats the report: results by family, findings, invariant totals, causes and the
// summary line.
func (r *Report) Text(style Style) string {
	var b strings.Builder
	if style.Tree {
		r.writeTree(&b, style)
	}
	causes := r.causes()
	for i := range r.Results {
		b.WriteString(r.evidence(&r.Results[i], causes, style))
	}
	r.writeInvariants(&b, style)
	if len(causes) > 0 {
		b.WriteString("\nCauses, worst first:\n" + causesText(causes, style.Width))
	}
	if r.Program != nil && r.Program.Hint != "" {
		b.WriteString("\nhint: " + escape.Printable(r.Program.Hint) + "\n")
	}
	b.WriteString("\n" + escape.Printable(r.Summary) + "\n")
	return b.String()
}

func (r *Report) writeTree(b *strings.Builder, style Style) {
	family := ""
	for i := range r.Results {
		result := &r.Results[i]
		if result.Reason == conformance.ReasonFailFast {
			continue
		}
		if letter := result.ID[:1]; letter != family {
			family = letter
			fmt.Fprintf(b, "%s  %s\n", family, FamilyName(family))
		}
		b.WriteString(ResultLine(result, r.knownFailingNote(result), style) + "\n")
	}
}

func (r *Report) knownFailingNote(result *conformance.Result) string {
	return KnownFailingNote(conformance.Terms{KnownFailing: r.KnownReason, MayPass: r.MayPass}, result)
}

// KnownFailingNote returns the annotation for a scenario in the known-failing
// file. It returns "" for other scenarios and for flaky ones that passed.
func KnownFailingNote(terms conformance.Terms, result *conformance.Result) string {
	reason, known := terms.KnownFailing[result.ID]
	switch {
	case !known, result.Outcome == conformance.Pass && slices.Contains(terms.MayPass, result.ID):
		return ""
	case result.Outcome == conformance.Pass:
		return "unexpected pass: remove it from the known-failing file"
	case reason == "":
		return "known to fail"
	}
	return "known to fail: " + reason
}

// ResultLine formats a scenario's outcome, name, class, duration and reason.
// knownNote is the result of [KnownFailingNote].
func ResultLine(r *conformance.Result, knownNote string, style Style) string {
	outcome := fmt.Sprintf("%-12s", r.Outcome)
	if style.Color {
		outcome = outcomeColors[r.Outcome] + outcome + colorOff
	}
	took := Seconds(r.Duration)
	if r.Outcome == conformance.Skip && r.Duration == 0 {
		took = "-"
	}
	line := fmt.Sprintf("   %s  %-4s %-28s %-6s %6s", outcome, r.ID, r.Name, r.Class, took)
	notes := []string{}
	for _, note := range []string{knownNote, r.Why(), findingsBrief(r), subjects(r)} {
		if note != "" {
			notes = append(notes, cli.OneLine(note))
		}
	}
	if len(notes) > 0 {
		line += "  " + escape.Printable(strings.Join(notes, "; "))
	}
	return line
}

// maxBriefRunes limits each part of an assertion in a result line. The evidence has the full text.
const maxBriefRunes = 60

// findingsBrief says what gave a scenario its outcome: the first of its own assertions, and
// the invariants. A broker's habit can break one invariant in most scenarios, and the lines
// with another cause must stand out.
func findingsBrief(r *conformance.Result) string {
	assertion, invariants := decisiveFindings(r)
	if assertion == nil {
		return invariants
	}
	text := fmt.Sprintf("expected %s, observed %s", shorten(assertion.Expected), shorten(assertion.Observed))
	if invariants != "" {
		text += "; " + invariants
	}
	return text
}

// decisiveFindings returns the first assertion and names the invariants, among the findings that
// have the outcome of a FAIL or WARN result. A program's result has its own reason.
func decisiveFindings(r *conformance.Result) (assertion *conformance.Finding, invariants string) {
	if r.Outcome != conformance.Fail && r.Outcome != conformance.Warn {
		return nil, ""
	}
	broken := map[string]bool{}
	for i := range r.Findings {
		switch f := &r.Findings[i]; {
		case f.Outcome != r.Outcome, f.Subject == OfProgram:
		case f.Invariant != "":
			broken[f.Invariant] = true
		case assertion == nil:
			assertion = f
		}
	}
	var names []string
	for _, invariant := range conformance.Invariants() {
		if broken[invariant.ID] {
			names = append(names, invariant.ID+" "+invariant.Name)
		}
	}
	invariants = strings.Join(names, ", ")
	if assertion == nil && invariants != "" {
		invariants = "only " + invariants
	}
	return assertion, invariants
}

func shorten(text string) string {
	if runes := []rune(text); len(runes) > maxBriefRunes {
		return string(runes[:maxBriefRunes]) + "..."
	}
	return text
}

// subjects lists the subjects of the findings, or returns "" if the cluster or
// the program is the only one.
func subjects(r *conformance.Result) string {
	if r.Outcome != conformance.Fail && r.Outcome != conformance.Warn {
		return ""
	}
	var names []string
	for i := range r.Findings {
		names = append(names, string(r.Findings[i].Subject))
	}
	names = cli.Unique(names)
	if len(names) == 0 || len(names) == 1 && isMainSubject(conformance.Subject(names[0])) {
		return ""
	}
	return "subject: " + strings.Join(names, ", ")
}

func isMainSubject(s conformance.Subject) bool { return s == conformance.OfCluster || s == OfProgram }

const colorOff = "\x1b[0m"

var outcomeColors = map[conformance.Outcome]string{
	conformance.Pass:         "\x1b[32m",
	conformance.Fail:         "\x1b[31m",
	conformance.Warn:         "\x1b[33m",
	conformance.Inconclusive: "\x1b[35m",
	conformance.Skip:         "\x1b[2m",
}

// writeInvariants writes how many responses were checked against each invariant.
func (r *Report) writeInvariants(b *strings.Builder, style Style) {
	if len(r.Judged) == 0 {
		return
	}
	var parts []string
	for _, name := range sortedInvariants(r.Invariants()) {
		parts = append(parts, fmt.Sprintf("%s %s", name, thousands(r.Judged[name])))
	}
	out := &Block{Width: style.Width}
	out.Field("checks", strings.Join(parts, ", "), 0)
	b.WriteString("\n" + out.String())
}

// sortedInvariants sorts names numerically: U2, U2b, U10.
func sortedInvariants(names []string) []string {
	number := func(name string) int {
		n, _ := strconv.Atoi(strings.Trim(name, "Ub"))
		return n
	}
	return slices.SortedFunc(slices.Values(names), func(a, b string) int {
		return cmp.Or(cmp.Compare(number(a), number(b)), cmp.Compare(a, b))
	})
}
