package checkreport

import (
	"fmt"
	"slices"
	"strings"

	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/clientcase"
)

// OfProgram is the subject of the findings of rcc check client.
const OfProgram conformance.Subject = "program"

// ReasonNoControl is the reason of a case that was skipped because the program did not pass the
// control case.
const ReasonNoControl = "no-control"

// Program describes the consumer program of a report of rcc check client. Such a report has no
// cluster, and the reason of a failure or warning names its kinds, as in "LEAK+LOST".
type Program struct {
	Command         []string            `json:"command"`       // with placeholders
	Kafka           string              `json:"kafka_version"` // of the replayed responses
	ReadUncommitted bool                `json:"read_uncommitted"`
	Hint            string              `json:"hint,omitempty"`
	Stderr          map[string][]string `json:"stderr,omitempty"` // the last lines, by the ID of a case with findings
	Stdout          map[string][]string `json:"stdout,omitempty"` // the same, if they may explain the finding
	Leaked          map[string][]string `json:"leaked,omitempty"` // the line with the ID of the first aborted record
}

// FamilyName is [conformance.FamilyName], and also knows the cases of rcc check client.
func FamilyName(letter string) string {
	if letter == clientcase.Family {
		return "consumer programs"
	}
	return conformance.FamilyName(letter)
}

// judge is [conformance.Report.Judge], except that a case about a fault of the broker fails a
// strict run only if the user has selected it.
func judge(report *conformance.Report, terms conformance.Terms) conformance.Verdict {
	v := report.Judge(terms)
	v.Failed = slices.DeleteFunc(v.Failed, func(id string) bool {
		c := clientcase.Find(id)
		return c != nil && c.Focus == clientcase.Omission && !slices.Contains(terms.Require, id)
	})
	return v
}

func (r *Report) programSummary() string {
	line := fmt.Sprintf("rcc check client, suite %s, %s: %s; %s", r.Suite, strings.Join(append([]string{r.selection()}, r.conditions()...), " "), r.verdictText(), r.counts())
	if r.Program.ReadUncommitted {
		line += "; the program fetches at read_uncommitted"
	}
	return line + fmt.Sprintf("; responses of Kafka %s; %s", r.Program.Kafka, Seconds(r.Duration))
}

// labels returns IDs as users know them: the cases of a program have names.
func (r *Report) labels(ids []string) []string {
	labels := slices.Clone(ids)
	for i := range r.Results {
		if at := slices.Index(labels, r.Results[i].ID); at >= 0 && r.Program != nil {
			labels[at] = r.Results[i].Name
		}
	}
	return labels
}

// programOutcomes lists a report's cases that have an outcome, grouped by their kinds of fault.
func (r *Report) programOutcomes(outcome conformance.Outcome) string {
	var kinds []string
	names := map[string][]string{}
	for i := range r.Results {
		result := &r.Results[i]
		if result.Outcome != outcome {
			continue
		}
		if names[result.Reason] == nil {
			kinds = append(kinds, result.Reason)
		}
		names[result.Reason] = append(names[result.Reason], result.Name)
	}
	for i, kind := range kinds {
		kinds[i] = kind + " in " + strings.Join(names[kind], ", ")
	}
	return strings.Join(kinds, "; ")
}

// writePrograms writes a table with a row per program.
func (m *Matrix) writePrograms(doc *markdown) {
	doc.table("Program", "Passed", "Failures", "Warnings", "Not decided")
	for i, column := range m.Reports {
		r := column.report
		var undecided []string
		for k := range r.Results {
			if !r.Results[k].Decided() {
				undecided = append(undecided, r.Results[k].ID)
			}
		}
		failures := r.programOutcomes(conformance.Fail)
		if r.Program.ReadUncommitted {
			failures = "fetches at read_uncommitted; " + failures
		}
		doc.row(inline(column.Name), m.score(i, ""), inline(failures), inline(r.programOutcomes(conformance.Warn)), inline(abbreviate(r.labels(undecided))))
	}
}
