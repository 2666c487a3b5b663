package checkreport

import (
	"cmp"
	"slices"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
)

// Every scenario checks the invariants, so one oddity of a broker can appear in nearly all of them,
// and bury the other findings. This file groups the findings of a report by cause.

// cause holds all findings of one kind.
type cause struct {
	// The finding whose evidence is printed, and its scenario.
	finding *conformance.Finding
	result  *conformance.Result

	scenarios []string // IDs, in the report's order
	known     bool     // all of the scenarios are known to fail
	omitted   omittedFindings
}

// causes returns the report's distinct causes, worst first. A report about a program has
// none: each case has its own requirement, and its own output as evidence.
func (r *Report) causes() []*cause {
	if r.Program != nil {
		return nil
	}
	var all []*cause
	byKind := map[findingKind]*cause{}
	for i := range r.Results {
		result := &r.Results[i]
		_, known := r.KnownReason[result.ID]
		for k := range result.Findings {
			f := &result.Findings[k]
			if c, seen := byKind[kindOf(f)]; seen {
				c.add(result, f, known)
				continue
			}
			c := &cause{finding: f, result: result, scenarios: []string{result.ID}, known: known, omitted: omittedFindings{counted: f.Repeated}}
			byKind[kindOf(f)] = c
			all = append(all, c)
		}
	}
	slices.SortStableFunc(all, worstFirst)
	return all
}

// add records a repeat of the cause.
func (c *cause) add(result *conformance.Result, f *conformance.Finding, known bool) {
	// The reader needs the evidence of a scenario that fails the run, and then of the worst harm.
	if c.known && !known || c.known == known && harmRank[f.Harm] > harmRank[c.finding.Harm] {
		c.finding = f
		c.result = result
		c.known = known
	}
	if !slices.Contains(c.scenarios, result.ID) {
		c.scenarios = append(c.scenarios, result.ID)
	}
	c.omitted.stored++
	c.omitted.counted += f.Repeated
}

// harmRank is higher for a worse harm, and 0 for any other.
var harmRank = map[conformance.Harm]int{conformance.HarmRecords: 2, conformance.HarmStall: 1}

func worstFirst(a, b *cause) int {
	for _, isWorse := range []func(*cause) bool{
		func(c *cause) bool { return c.finding.Outcome == conformance.Fail },
		func(c *cause) bool { return c.finding.Outcome == conformance.Inconclusive }, // it may hide a failure
		func(c *cause) bool { return !c.known },
		func(c *cause) bool { return isMainSubject(c.finding.Subject) },
	} {
		switch {
		case isWorse(a) && !isWorse(b):
			return -1
		case isWorse(b) && !isWorse(a):
			return 1
		}
	}
	return cmp.Or(cmp.Compare(harmRank[b.finding.Harm], harmRank[a.finding.Harm]), cmp.Compare(len(b.scenarios), len(a.scenarios)))
}

// evidence formats the findings of a scenario, except those that another scenario shows.
func (r *Report) evidence(result *conformance.Result, causes []*cause, style Style) string {
	var b strings.Builder
	if r.Program != nil {
		r.writeFindings(&b, result, style)
	}
	for _, c := range causes {
		if c.result != result {
			continue
		}
		b.WriteString("\n" + r.findingText(result, c.finding, style))
		if c.omitted.total() == 0 {
			continue
		}
		others := slices.DeleteFunc(slices.Clone(c.scenarios), func(id string) bool { return id == result.ID })
		repeats := &Block{Width: style.Width}
		repeats.Field("also in", strings.Join(others, " "), 0)
		repeats.Line(c.omitted.text("this kind"))
		b.WriteString(repeats.String())
	}
	return b.String()
}

// causesText gives each cause's scenarios, the requirement that they found broken, its consequence, and one example.
func causesText(causes []*cause, width int) string {
	out := &Block{Width: width}
	for _, c := range causes {
		out.Field(string(c.finding.Outcome), c.origin()+": "+c.finding.Requirement, 3)
		out.Field("", labelled("consequence", c.finding.Consequence), 2)
		out.Field("", labelled("expected", c.finding.Expected), 2)
		out.Field("", labelled("observed", c.finding.Observed), 2)
	}
	return out.String()
}

// labelled returns "" for an empty text, which [Block.Field] omits.
func labelled(label, text string) string {
	if text == "" {
		return ""
	}
	return label + ": " + text
}

// origin names the scenario that shows the evidence, and what sets the cause apart from others.
func (c *cause) origin() string {
	text := c.result.ID
	if others := len(c.scenarios) - 1; others > 0 {
		text += " and " + cli.Plural(int64(others), "more scenario")
	}
	if c.finding.Invariant != "" {
		text += ", invariant " + c.finding.Invariant
	}
	if !isMainSubject(c.finding.Subject) {
		text += ", " + string(c.finding.Subject)
	}
	if c.known {
		text += ", known to fail"
	}
	return text
}
