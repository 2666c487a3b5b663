package main

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"example.com/readcommitted/conformance"
)

// aboutSchema names the JSON form of what is said about scenarios.
const aboutSchema = "readcommitted.check-about/1"

func newAboutCommand(a *App) *cobra.Command {
	return &cobra.Command{
		Use:     "about ID...",
		Short:   "explain a scenario: requirement, consequence, witness, known bugs",
		Example: `  rcc check about A-02`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return &UsageError{Err: fmt.Errorf("no scenario"), Hint: "give one or more IDs; rcc check list has them"}
			}
			for _, word := range args {
				if err := validateSelector(word); err != nil {
					return err
				}
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) error { return a.printAbout(args) },
	}
}

// scenarioDetails is all that is to be said of a scenario.
type scenarioDetails struct {
	listedScenario
	Requirement  string                 `json:"requirement"`
	Consequence  string                 `json:"consequence"`
	Precondition string                 `json:"witness"`
	Log          string                 `json:"log,omitempty"`
	Known        string                 `json:"known_bugs,omitempty"`
	Footprint    *conformance.Footprint `json:"makes,omitempty"`
}

func (a *App) printAbout(args []string) error {
	outline, err := conformance.Outline(conformance.Config{Select: args})
	if err != nil {
		return err
	}
	var all []scenarioDetails
	for _, x := range outline.Scenarios {
		all = append(all, newScenarioDetails(x.Scenario))
	}
	return a.WriteOutput(func(w io.Writer) error {
		if a.WantJSON() {
			return json.NewEncoder(w).Encode(struct {
				Schema    string            `json:"schema"`
				Suite     string            `json:"suite_version"`
				Scenarios []scenarioDetails `json:"scenarios"`
			}{aboutSchema, conformance.SuiteVersion, all})
		}
		var texts []string
		for i := range all {
			texts = append(texts, all[i].text(max(60, TerminalWidth(a.Stdout))))
		}
		_, err := io.WriteString(w, strings.Join(texts, "\n"))
		return err
	})
}

func newScenarioDetails(s *conformance.Scenario) scenarioDetails {
	about := scenarioDetails{
		listedScenario: newListedScenario(s), Requirement: s.Requirement, Consequence: s.Consequence,
		Precondition: s.Witness, Log: s.Log, Known: s.Known,
	}
	if f, ok := s.Footprint(); ok {
		about.Footprint = &f
	}
	return about
}

// command runs the scenario, with what it needs of the run; "" if nothing does.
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
	b := &Block{Width: width}
	b.Line(fmt.Sprintf("%s %s   %s, profile %s, about %s", s.ID, s.Name, s.Class, s.Profile, formatEstimate(s.Time)))
	b.Field("family", conformance.FamilyName(s.scenario.Family()), 0)
	b.Field("requirement", s.Requirement, 0)
	b.Field("consequence", s.Consequence, 0)
	b.Field("witness", s.Precondition, 0)
	b.Log(s.Log, 0)
	b.Field("known bugs", s.Known, 0)
	b.Field("needs", strings.Join(s.Needs, ", "), 0)
	if s.Footprint != nil {
		b.Field("makes", fmt.Sprintf("%s, %s, %s, %s", Plural(int64(s.Footprint.Topics), "topic"), Plural(int64(s.Footprint.TransactionalIDs), "transactional ID"),
			Plural(int64(s.Footprint.Groups), "group"), FormatBytes(s.Footprint.Bytes)), 0)
		b.Field("asks", strings.Join(s.Footprint.Requests, " "), 0)
	}
	if line := s.command(); line != "" {
		b.Rows("run it", []string{line}, 0) // to copy: never broken
	} else {
		b.Field("run it", "cannot be run: it is listed, and not built", 0)
	}
	return b.String()
}
