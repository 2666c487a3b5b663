package conformance

import (
	"slices"

	"example.com/readcommitted/conformance/internal/harness"
)

// Class is the requirement level of a scenario. Its method Required reports whether
// scenarios of the class must reach a conclusive outcome.
type Class = harness.Class

// Scenario classes. A requirement with a deadline is Live, never Must. A scenario of any
// class fails if it also finds a violation of safety or liveness.
const (
	Must   = harness.Must   // safety; a violation is a failure
	Live   = harness.Live   // liveness; retried once with the timeout doubled
	Should = harness.Should // parity with Apache Kafka; a violation is a warning
	Info   = harness.Info   // records an observation
)

// Outcome is the status of a finished scenario or of a finding.
type Outcome = harness.Outcome

// Possible outcomes.
const (
	Pass         = harness.Pass
	Fail         = harness.Fail
	Warn         = harness.Warn
	Skip         = harness.Skip
	Inconclusive = harness.Inconclusive // the check could not be completed; never treated as a pass
)

// Profile is a named set of scenarios. Standard includes Smoke, and Extended
// includes Standard. Destructive contains only scenarios that need
// [Config.Hook], Soak only the long-running ones, and Share only those of share groups.
// Replicas checks replicas that have copied, truncated or recovered their log. Its
// scenarios are in no other profile, and need [Config.Hook] or [Config.AllowAdmin].
// Leaderless ends transactions while their partition has no leader. Its scenarios are in
// no other profile either, and need [Config.Hook] and three brokers.
type Profile = harness.Profile

// Available profiles.
const (
	Smoke       = harness.Smoke
	Standard    = harness.Standard
	Extended    = harness.Extended
	Destructive = harness.Destructive
	Soak        = harness.Soak
	Share       = harness.Share
	Replicas    = harness.Replicas
	Leaderless  = harness.Leaderless
)

// Profiles lists all profiles, starting with the smallest.
var Profiles = slices.Clone(harness.Profiles)

// Subject identifies the component at fault in a finding.
type Subject = harness.Subject

// Fixed subjects. See [OfClient] for consumers under test.
const (
	OfCluster = harness.OfCluster
	OfChecker = harness.OfChecker
)

// OfClient returns the subject for the named consumer under test.
func OfClient(name string) Subject { return harness.OfClient(name) }
