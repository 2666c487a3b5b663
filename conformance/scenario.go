package conformance

import (
	"time"

	"example.com/readcommitted/conformance/internal/harness"
)

// Scenario is one situation and what is required in it.
type Scenario struct {
	ID      string // A-02; the letter is the family
	Name    string // start-offset-sweep
	Class   Class
	Profile Profile // the smallest profile that runs it

	Requirement string // one sentence: what the cluster must do
	Consequence string // one sentence: what users suffer otherwise
	Witness     string // what proves that the situation existed
	Log         string // the situation, drawn; "" if there is no single one
	Known       string // bugs of this kind that real brokers had, "" for none known

	Typical time.Duration // on a local broker
	Limit   time.Duration // after which it is inconclusive; 0: 60 s

	impl harness.Case
}

// Family is the letter of the scenario's family.
func (s *Scenario) Family() string { return s.ID[:1] }

// Needs describes the scenario's prerequisites on the cluster and the configuration.
func (s *Scenario) Needs() []string { return s.impl.DescribePrerequisites() }

// TakesBrokersAway reports whether the scenario stops, kills or pauses brokers,
// for which it needs [Config.Hook].
func (s *Scenario) TakesBrokersAway() bool { return s.impl.NeedsHook() }

// NeedsAdmin reports whether the scenario needs [Config.AllowAdmin].
func (s *Scenario) NeedsAdmin() bool { return s.impl.NeedsAdmin() }

// Built reports whether the scenario is implemented. Others are always skipped.
func (s *Scenario) Built() bool { return s.impl.Implemented() }
