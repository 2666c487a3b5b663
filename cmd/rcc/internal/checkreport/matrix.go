package checkreport

import (
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"

	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/escape"
)

// matrixSchema identifies the JSON output of rcc check matrix.
const matrixSchema = "readcommitted.check-matrix/1"

// Matrix compares the outcomes of several reports.
type Matrix struct {
	Schema    string           `json:"schema"`
	Reports   []matrixReport   `json:"reports"`
	Scenarios []matrixScenario `json:"scenarios"`
}

// matrixReport is a column of a [Matrix].
type matrixReport struct {
	Name     string              `json:"name"` // file name without extension
	Cluster  string              `json:"cluster_id"`
	Level    string              `json:"transaction_level"`
	Suite    string              `json:"suite_version"`
	RunID    string              `json:"run_id"`
	Profile  conformance.Profile `json:"profile"`
	Selected []string            `json:"selected,omitempty"` // IDs and families from the command line
	Verdict  string              `json:"verdict"`

	scenarios string // the selection, formatted for text output
	report    *Report
}

// matrixScenario is a row of a [Matrix]. Outcomes and Known have one element per
// report. The outcome is "" if the report lacks the scenario.
type matrixScenario struct {
	ID       string                `json:"id"`
	Name     string                `json:"name"`
	Class    conformance.Class     `json:"class"`
	Outcomes []conformance.Outcome `json:"outcomes"`
	Known    []bool                `json:"known_failing"`
}

// ReadMatrix builds a matrix from JSON report files.
func ReadMatrix(files []string) (*Matrix, error) {
	m := &Matrix{Schema: matrixSchema, Reports: []matrixReport{}, Scenarios: []matrixScenario{}}
	for _, file := range files {
		report, err := Read(file)
		if err != nil {
			return nil, err
		}
		m.add(file, report)
	}
	m.sortRows()
	return m, nil
}

func (m *Matrix) add(file string, report *Report) {
	name := strings.TrimSuffix(filepath.Base(file), filepath.Ext(file))
	m.Reports = append(m.Reports, matrixReport{
		Name: name, Cluster: report.Cluster.ID, Level: report.Cluster.Level, Suite: report.Suite, RunID: report.RunID,
		Profile: report.Profile, Selected: report.Selected, Verdict: report.Verdict, scenarios: strings.TrimPrefix(report.selection(), "profile "),
		report: report,
	})
	for i := range m.Scenarios {
		m.Scenarios[i].grow(len(m.Reports))
	}
	for i := range report.Results {
		r := &report.Results[i]
		at := slices.IndexFunc(m.Scenarios, func(s matrixScenario) bool { return s.ID == r.ID })
		if at < 0 {
			at = len(m.Scenarios)
			m.Scenarios = append(m.Scenarios, matrixScenario{ID: r.ID, Name: r.Name, Class: r.Class})
			m.Scenarios[at].grow(len(m.Reports))
		}
		m.Scenarios[at].Outcomes[len(m.Reports)-1] = r.Outcome
		_, m.Scenarios[at].Known[len(m.Reports)-1] = report.KnownReason[r.ID]
	}
}

func (s *matrixScenario) grow(n int) {
	for len(s.Outcomes) < n {
		s.Outcomes = append(s.Outcomes, "")
		s.Known = append(s.Known, false)
	}
}

// sortRows puts the rows in catalog order, with unknown scenarios last.
func (m *Matrix) sortRows() {
	rank := map[string]int{}
	for i, s := range conformance.Scenarios() {
		rank[s.ID] = i - len(conformance.Scenarios())
	}
	slices.SortStableFunc(m.Scenarios, func(a, b matrixScenario) int { return rank[a.ID] - rank[b.ID] })
}

// WriteText writes the matrix as a table.
func (m *Matrix) WriteText(w io.Writer) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	row := func(cells []string) {
		for i := range cells {
			cells[i] = escape.Printable(escape.Excerpt(cells[i], maxTextBytes)) // every row is padded to the longest cell
		}
		fmt.Fprintln(table, strings.Join(cells, "\t")) //nolint:errcheck // Flush returns the error
	}
	footer := func(name string, value func(matrixReport) string) {
		cells := []string{name, "", ""}
		for _, r := range m.Reports {
			cells = append(cells, value(r))
		}
		row(cells)
	}
	head := []string{"ID", "NAME", "CLASS"}
	for _, r := range m.Reports {
		head = append(head, r.Name)
	}
	row(head)
	for _, s := range m.Scenarios {
		cells := []string{s.ID, s.Name, string(s.Class)}
		for i, outcome := range s.Outcomes {
			cell := string(outcome)
			switch {
			case outcome == "":
				cell = "-"
			case s.Known[i]:
				cell += " (known)"
			}
			cells = append(cells, cell)
		}
		row(cells)
	}
	footer("verdict", func(r matrixReport) string { return r.Verdict })
	footer("scenarios", func(r matrixReport) string { return r.scenarios })
	footer("txn version", func(r matrixReport) string { return r.Level })
	footer("suite", func(r matrixReport) string { return r.Suite })
	return table.Flush()
}
