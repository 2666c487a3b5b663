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
)

// listSchema identifies the JSON output of rcc check list.
const listSchema = "readcommitted.check-list/1"

// listedScenario is one entry in the output of rcc check list.
type listedScenario struct {
	ID       string        `json:"id"`
	Name     string        `json:"name"`
	Class    string        `json:"class"`
	Profile  string        `json:"profile"` // smallest profile that includes the scenario
	Time     time.Duration `json:"time_ns"`
	Needs    []string      `json:"needs"`
	Skipped  string        `json:"skipped,omitempty"`
	scenario *conformance.Scenario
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
	cmd := &cobra.Command{
		Use:   "list [ID...]",
		Short: "list scenarios with their class, profile, duration and prerequisites",
		Long: `List all scenarios, or select them by profile, family or ID. Given a broker
address, the list also shows which scenarios would be skipped on that cluster,
and why. The cluster is not modified.`,
		Example: `  rcc check list
  rcc check list T V -b kafka-1:9092 --profile extended`,
		Args: func(cmd *cobra.Command, args []string) error {
			all = len(args) == 0 && !cmd.Flags().Changed("profile")
			return f.validate(args)
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			if all {
				f.ids = families()
			}
			return printList(cmd.Context(), a, f)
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

func printList(ctx context.Context, a *cli.App, f *planFlags) error {
	examination, _, err := examine(ctx, a, f)
	if err != nil {
		return err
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
		Short:   "explain a scenario: requirement, consequence, precondition, known bugs",
		Example: `  rcc check about A-02`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return &cli.UsageError{Err: fmt.Errorf("no scenario given"), Hint: "pass one or more IDs from rcc check list"}
			}
			for _, arg := range args {
				if err := validateSelector(arg); err != nil {
					return err
				}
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
	Footprint    *conformance.Footprint `json:"makes,omitempty"`
}

func printAbout(a *cli.App, args []string) error {
	outline, err := conformance.Outline(conformance.Config{Select: args})
	if err != nil {
		return err
	}
	var details []scenarioDetails
	for _, scenario := range outline.Scenarios {
		details = append(details, newScenarioDetails(scenario.Scenario))
	}
	return a.WriteOutput(func(w io.Writer) error {
		if a.WantJSON() {
			return cli.WriteJSON(w, struct {
				Schema    string            `json:"schema"`
				Suite     string            `json:"suite_version"`
				Scenarios []scenarioDetails `json:"scenarios"`
			}{aboutSchema, conformance.SuiteVersion, details})
		}
		var texts []string
		for i := range details {
			texts = append(texts, details[i].text(max(60, cli.TerminalWidth(a.Stdout))))
		}
		_, err := io.WriteString(w, strings.Join(texts, "\n"))
		return err
	})
}

func newScenarioDetails(s *conformance.Scenario) scenarioDetails {
	details := scenarioDetails{
		listedScenario: newListedScenario(s), Requirement: s.Requirement, Consequence: s.Consequence,
		Precondition: s.Witness, Log: s.Log, Known: s.Known,
	}
	if f, ok := s.Footprint(); ok {
		details.Footprint = &f
	}
	return details
}

// command returns a command line that runs the scenario, or "" if the scenario
// is not implemented.
func (s *scenarioDetails) command() string {
	if !s.scenario.Built() {
		return ""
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
	b.Field("family", conformance.FamilyName(s.scenario.Family()), 0)
	b.Field("requirement", s.Requirement, 0)
	b.Field("consequence", s.Consequence, 0)
	b.Field("precondition", s.Precondition, 0)
	b.Log(s.Log, 0)
	b.Field("known bugs", s.Known, 0)
	b.Field("requires", strings.Join(s.Needs, ", "), 0)
	if s.Footprint != nil {
		b.Field("creates", fmt.Sprintf("%s, %s, %s, %s", cli.Plural(int64(s.Footprint.Topics), "topic"), cli.Plural(int64(s.Footprint.TransactionalIDs), "transactional ID"),
			cli.Plural(int64(s.Footprint.Groups), "group"), cli.FormatBytes(s.Footprint.Bytes)), 0)
		b.Field("requests", strings.Join(s.Footprint.Requests, " "), 0)
	}
	if line := s.command(); line != "" {
		b.Rows("command", []string{line}, 0) // not wrapped, so that it can be copied
	} else {
		b.Field("command", "none: this scenario is not implemented", 0)
	}
	return b.String()
}
