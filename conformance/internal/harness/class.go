package harness

import (
	"fmt"
	"slices"
)

// Class is the severity of a scenario's requirement.
type Class string

// Requirement classes. A time limit is always Live, never Must.
const (
	Must   Class = "MUST"   // safety; a violation is a failure
	Live   Class = "LIVE"   // liveness; retried once with doubled timeouts
	Should Class = "SHOULD" // parity with Apache Kafka; a violation is a warning
	Info   Class = "INFO"   // informational
)

// Required reports whether scenarios of this class must have a conclusive result.
func (c Class) Required() bool { return c == Must || c == Live }

// Outcome is the result of a scenario.
type Outcome string

// Scenario outcomes.
const (
	Pass         Outcome = "PASS"
	Fail         Outcome = "FAIL"
	Warn         Outcome = "WARN"
	Skip         Outcome = "SKIP"
	Inconclusive Outcome = "INCONCLUSIVE" // undecided; never treated as a pass
)

// rank orders outcomes by severity.
var rank = map[Outcome]int{Skip: 0, Pass: 1, Warn: 2, Inconclusive: 3, Fail: 4}

// Worse returns the more severe of two outcomes.
func Worse(a, b Outcome) Outcome {
	if rank[b] > rank[a] {
		return b
	}
	return a
}

// Profile is a set of scenarios. Standard includes Smoke, and Extended includes
// Standard. Destructive contains only the scenarios that need a broker hook,
// Soak only the long-running ones, Share only family G, Replicas only family N,
// and Leaderless only family E.
type Profile string

// Scenario profiles.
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

// Profiles lists all profiles, smallest first.
var Profiles = []Profile{Smoke, Standard, Extended, Destructive, Soak, Share, Replicas, Leaderless}

// Includes reports whether p runs the scenarios of the given profile.
func (p Profile) Includes(other Profile) bool {
	if p == Destructive || p == Soak || p == Share || p == Replicas || p == Leaderless {
		return other == p
	}
	return slices.Index(Profiles, other) <= slices.Index(Profiles, p)
}

// TxnVersion is the transaction protocol version that a scenario's producers
// use. Version 1 uses AddPartitionsToTxn and EndTxn up to v4. Version 2 uses
// Produce v12 and EndTxn v5 (KIP-890).
type TxnVersion int16

// Transaction versions.
const (
	TV1 TxnVersion = 1
	TV2 TxnVersion = 2
)

func (l TxnVersion) String() string { return fmt.Sprintf("TV%d", int16(l)) }

// Subject is the component that a finding is attributed to.
type Subject string

// Fixed subjects. See also [OfClient].
const (
	OfCluster Subject = "cluster"
	OfChecker Subject = "checker"
)

// OfClient returns the subject for a consumer under test.
func OfClient(name string) Subject { return Subject("client " + name) }
