package conformance

import (
	"example.com/readcommitted/conformance/internal/harness"
)

// Class is the requirement level of a scenario.
type Class string

// Scenario classes. A requirement with a deadline is Live, never Must. A scenario of any
// class fails if it also finds a violation of safety or liveness.
const (
	Must   Class = "MUST"   // safety; a violation is a failure
	Live   Class = "LIVE"   // liveness; retried once with the timeout doubled
	Should Class = "SHOULD" // parity with Apache Kafka; a violation is a warning
	Info   Class = "INFO"   // records an observation
)

// Required reports whether scenarios of this class must reach a conclusive
// outcome.
func (c Class) Required() bool { return harness.Class(c).Required() }

// Outcome is the status of a finished scenario or of a finding.
type Outcome string

// Possible outcomes.
const (
	Pass         Outcome = "PASS"
	Fail         Outcome = "FAIL"
	Warn         Outcome = "WARN"
	Skip         Outcome = "SKIP"
	Inconclusive Outcome = "INCONCLUSIVE" // the check could not be completed; never treated as a pass
)

// Profile is a named set of scenarios. Standard includes Smoke, and Extended
// includes Standard. Destructive contains only scenarios that need
// [Config.Hook], Soak only the long-running ones, and Share only those of share groups.
// Replicas checks replicas that have copied, truncated or recovered their log. Its
// scenarios are in no other profile, and need [Config.Hook] or [Config.AllowAdmin].
// Leaderless ends transactions while their partition has no leader. Its scenarios are in
// no other profile either, and need [Config.Hook] and three brokers.
type Profile string

// Available profiles.
const (
	Smoke       Profile = "smoke"
	Standard    Profile = "standard"
	Extended    Profile = "extended"
	Destructive Profile = "destructive"
	Soak        Profile = "soak"
	Share       Profile = "share"
	Replicas    Profile = "replicas"
	Leaderless  Profile = "leaderless"
)

// Profiles lists all profiles, starting with the smallest.
var Profiles = []Profile{Smoke, Standard, Extended, Destructive, Soak, Share, Replicas, Leaderless}

// Subject identifies the component at fault in a finding.
type Subject string

// Fixed subjects. See [OfClient] for consumers under test.
const (
	OfCluster Subject = "cluster"
	OfChecker Subject = "checker"
)

// OfClient returns the subject for the named consumer under test.
func OfClient(name string) Subject { return Subject(harness.OfClient(name)) }

// includes reports whether p runs the scenarios whose smallest profile is other.
func (p Profile) includes(other Profile) bool {
	return harness.Profile(p).Includes(harness.Profile(other))
}
