package conformance

import (
	"time"

	"example.com/readcommitted/conformance/internal/harness"
)

// Scenario describes one conformance test case.
type Scenario struct {
	ID      string // for example "A-02"; the letter is the family
	Name    string // for example "start-offset-sweep"
	Class   Class
	Profile Profile // the smallest profile that runs it

	Requirement string // required behaviour, in one sentence
	Consequence string // user impact of a violation, in one sentence
	Witness     string // precondition that shows the situation under test occurred
	Log         string // text diagram of the log, or "" if the layout varies
	Known       string // related bugs in real brokers, or "" if none are known

	Typical time.Duration // typical duration on a local broker
	Limit   time.Duration // time limit, including any retry, after which the result is inconclusive; per round in a soak

	impl harness.Case
}

func newScenario(c *harness.Case) *Scenario {
	return &Scenario{
		ID: c.ID, Name: c.Name, Class: c.Class, Profile: c.Profile,
		Requirement: c.Requirement, Consequence: c.Consequence, Witness: c.Precondition, Log: c.Log, Known: c.KnownBugs,
		Typical: c.Typical, Limit: c.TimeLimit(), impl: *c,
	}
}

// Family returns the letter of the scenario's family.
func (s *Scenario) Family() string { return s.ID[:1] }

// Needs describes the scenario's prerequisites on the cluster and the configuration.
func (s *Scenario) Needs() []string { return s.impl.DescribePrerequisites() }

// TakesBrokersAway reports whether the scenario stops, kills or pauses brokers,
// for which it needs [Config.Hook].
func (s *Scenario) TakesBrokersAway() bool { return s.impl.NeedsHook() }

// NeedsAdmin reports whether the scenario needs [Config.AllowAdmin].
func (s *Scenario) NeedsAdmin() bool { return s.impl.NeedsAdmin() }
