package check

import (
	"context"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/clientcase"
)

// listSchema identifies the JSON output of rcc check list.
const listSchema = "readcommitted.check-list/1"

// listedScenario is one entry in the output of rcc check list.
type listedScenario struct {
	ID       string                `json:"id"`
	Name     string                `json:"name"`
	Class    string                `json:"class"`
	Profile  string                `json:"profile"` // smallest profile that includes the scenario
	Time     time.Duration         `json:"time_ns"`
	Needs    []string              `json:"needs"`
	Skipped  string                `json:"skipped,omitempty"`
	scenario *conformance.Scenario // nil for a case of rcc check client
}

func newListedScenario(s *conformance.Scenario) listedScenario {
	return listedScenario{
		ID: s.ID, Name: s.Name, Class: string(s.Class), Profile: string(s.Profile), Time: s.Typical,
		Needs: append([]string{}, s.Needs()...), scenario: s,
	}
}

func newListCommand(a *cli.App) *cobra.Command {
	f := newPlanFlags()
	all := true
	var cases []*clientcase.Case
	cmd := &cobra.Command{
		Use:   "list [ID...]",
		Short: "list scenarios with class, profile, duration and prerequisites",
		Long: `List all scenarios, or select them by profile, family or ID. Given a broker
address, the list also shows which scenarios would be skipped on that cluster,
and why. The cluster is not modified. Family K, the cases of rcc check client,
is listed only if it is named.`,
		Example: `  rcc check list
  rcc check list T V -b kafka-1:9092 --profile extended`,
		Args: func(cmd *cobra.Command, args []string) error {
			all = len(args) == 0 && !cmd.Flags().Changed("profile")
			cases, args = splitCases(args)
			return f.validate(args)
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			if all {
				f.ids = families()
			}
			return printList(cmd.Context(), a, f, cases)
		},
	}
	f.register(cmd.Flags())
	return cmd
}

// families returns the family letters in catalog order.
func families() []string {
	var letters []string
	for _, s := range conformance.Scenarios() {
		letters = append(letters, s.Family())
	}
	return cli.Unique(letters)
}

func printList(ctx context.Context, a *cli.App, f *planFlags, cases []*clientcase.Case) (err error) {
	examination := &conformance.Examination{}
	if len(f.ids) > 0 || len(cases) == 0 {
		if examination, _, err = examine(ctx, a, f); err != nil {
			return err
		}
	}
	a.FlushNotes()
	list := struct {
		Schema    string               `json:"schema"`
		Suite     string               `json:"suite_version"`
		Cluster   *conformance.Cluster `json:"cluster,omitempty"`
		Scenarios []listedScenario     `json:"scenarios"`
	}{Schema: listSchema, Suite: conformance.SuiteVersion, Cluster: examination.Cluster}
	for _, scenario := range examination.Scenarios {
		l := newListedScenario(scenario.Scenario)
		l.Skipped = scenario.Skipped
		list.Scenarios = append(list.Scenarios, l)
	}
	for _, c := range cases {
		list.Scenarios = append(list.Scenarios, newListedCase(c))
	}
	return a.WriteOutput(func(w io.Writer) error {
		if a.WantJSON() {
			return cli.WriteJSON(w, list)
		}
		return writeList(w, list.Scenarios)
	})
}

func writeList(w io.Writer, scenarios []listedScenario) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "ID\tNAME\tCLASS\tPROFILE\tTIME\tREQUIRES\tSKIP REASON") //nolint:errcheck // Flush returns the error
	for _, s := range scenarios {
		needs := strings.Join(s.Needs, ", ")
		if needs == "" {
			needs = "-"
		}
		line := fmt.Sprintf("%s\t%s\t%s\t%s\t%s\t%s\t%s", s.ID, s.Name, s.Class, s.Profile, formatEstimate(s.Time), needs, s.Skipped)
		fmt.Fprintln(table, strings.TrimRight(line, "\t")) //nolint:errcheck // Flush returns the error
	}
	return table.Flush()
}

// aboutSchema identifies the JSON output of rcc check about.
const aboutSchema = "readcommitted.check-about/1"

func newAboutCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "about ID...",
		Short:   "explain a scenario or invariant: requirement, consequence, sources",
		Long:    "Explain a scenario or invariant: what it requires, what a violation does to\nconsumers, and its sources.",
		Example: "  rcc check about A-02\n  rcc check about U3\n  rcc check about nested",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return &cli.UsageError{Err: fmt.Errorf("no scenario given"), Hint: "pass one or more IDs from rcc check list, or invariants such as U3"}
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) error { return printAbout(a, args) },
	}
}

// scenarioDetails is one entry in the output of rcc check about.
type scenarioDetails struct {
	listedScenario
	Requirement  string                 `json:"requirement"`
	Consequence  string                 `json:"consequence"`
	Precondition string                 `json:"witness"`
	Log          string                 `json:"log,omitempty"`
	Known        string                 `json:"known_bugs,omitempty"`
	Sources      []string               `json:"sources,omitempty"`
	Footprint    *conformance.Footprint `json:"makes,omitempty"`
}

// invariantDetails is an invariant in the output of rcc check about.
type invariantDetails struct {
	conformance.Invariant
	Sources []string `json:"sources"`
	checked string
}

// findInvariants returns the invariant with the given ID, or all of them for "U".
func findInvariants(word string) (found []invariantDetails) {
	for _, i := range conformance.Invariants() {
		if strings.EqualFold(word, "U") || strings.EqualFold(strings.ReplaceAll(word, "-", ""), i.ID) {
			found = append(found, invariantDetails{i, i.Sources(), "in every scenario"})
		}
	}
	for _, i := range auditRules {
		if strings.EqualFold(word, i.ID) {
			found = append(found, invariantDetails{i, []string{"docs/kafka-faults.md"}, "by rcc check audit"})
		}
	}
	return found
}

func (i *invariantDetails) text(width int) string {
	b := &checkreport.Block{Width: width}
	b.Line(i.ID + " " + i.Name + "   invariant, checked " + i.checked)
	b.Field("requirement", i.Requirement, 0)
	b.Field("consequence", i.Consequence, 0)
	b.Rows("sources", i.Sources, 0)
	return b.String()
}

func printAbout(a *cli.App, args []string) error {
	about := struct {
		Schema     string             `json:"schema"`
		Suite      string             `json:"suite_version"`
		Scenarios  []scenarioDetails  `json:"scenarios"`
		Invariants []invariantDetails `json:"invariants,omitempty"`
	}{Schema: aboutSchema, Suite: conformance.SuiteVersion, Scenarios: []scenarioDetails{}}
	cases, args := splitCases(args)
	for _, c := range cases {
		details, err := newCaseDetails(c)
		if err != nil {
			return err
		}
		about.Scenarios = append(about.Scenarios, details)
	}
	var selectors []string
	for _, arg := range args {
		if found := findInvariants(arg); len(found) > 0 {
			about.Invariants = append(about.Invariants, found...)
			continue
		}
		if err := validateSelector(arg); err != nil {
			return err
		}
		selectors = append(selectors, arg)
	}
	if len(selectors) > 0 { // an empty selection would mean the default profile
		outline, err := conformance.Outline(conformance.Config{Select: selectors})
		if err != nil {
			return err
		}
		for _, scenario := range outline.Scenarios {
			about.Scenarios = append(about.Scenarios, newScenarioDetails(scenario.Scenario))
		}
	}
	return a.WriteOutput(func(w io.Writer) error {
		if a.WantJSON() {
			return cli.WriteJSON(w, about)
		}
		var texts []string
		width := max(60, cli.TerminalWidth(a.Stdout))
		for i := range about.Scenarios {
			texts = append(texts, about.Scenarios[i].text(width))
		}
		for i := range about.Invariants {
			texts = append(texts, about.Invariants[i].text(width))
		}
		_, err := io.WriteString(w, strings.Join(texts, "\n"))
		return err
	})
}

func newScenarioDetails(s *conformance.Scenario) scenarioDetails {
	details := scenarioDetails{
		listedScenario: newListedScenario(s), Requirement: s.Requirement, Consequence: s.Consequence,
		Precondition: s.Witness, Log: s.Log, Known: s.Known, Sources: s.Sources(),
	}
	if f, ok := s.Footprint(); ok {
		details.Footprint = &f
	}
	return details
}

// command returns a command line that runs the scenario.
func (s *scenarioDetails) command() string {
	if s.scenario == nil {
		return "rcc check client " + s.Name + " -- COMMAND"
	}
	line := "rcc check run " + s.ID + " -b HOST:PORT --yes"
	if s.scenario.NeedsAdmin() {
		line += " --allow-admin"
	}
	if s.scenario.TakesBrokersAway() {
		line += " --hook 'COMMAND {action} {broker}'"
	}
	return line
}

func (s *scenarioDetails) text(width int) string {
	b := &checkreport.Block{Width: width}
	b.Line(fmt.Sprintf("%s %s   %s, profile %s, about %s", s.ID, s.Name, s.Class, s.Profile, formatEstimate(s.Time)))
	b.Field("family", checkreport.FamilyName(s.ID[:1]), 0)
	b.Field("requirement", s.Requirement, 0)
	b.Field("consequence", s.Consequence, 0)
	b.Field("precondition", s.Precondition, 0)
	b.Log(s.Log, 0)
	b.Rows("sources", s.Sources, 0)
	b.Field("known bugs", s.Known, 0)
	b.Field("requires", strings.Join(s.Needs, ", "), 0)
	if s.Footprint != nil {
		b.Field("creates", fmt.Sprintf("%s, %s, %s, %s", cli.Plural(int64(s.Footprint.Topics), "topic"), cli.Plural(int64(s.Footprint.TransactionalIDs), "transactional ID"),
			cli.Plural(int64(s.Footprint.Groups), "group"), cli.FormatBytes(s.Footprint.Bytes)), 0)
		b.Field("requests", strings.Join(s.Footprint.Requests, " "), 0)
	}
	b.Rows("command", []string{s.command()}, 0) // not wrapped, so that it can be copied
	return b.String()
}
