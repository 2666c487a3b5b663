package harness

import (
	"fmt"
	"slices"
)

// Class is how much a scenario's requirement weighs.
type Class string

// The classes. An upper bound on time is Live, never Must.
const (
	Must   Class = "MUST"   // safety: a miss is a failure
	Live   Class = "LIVE"   // progress within a bound: tried again once with the bound doubled
	Should Class = "SHOULD" // parity with Apache Kafka: a miss is a warning
	Info   Class = "INFO"   // records a fact
)

// Required reports whether a run has to decide scenarios of this class.
func (c Class) Required() bool { return c == Must || c == Live }

// Outcome is what a scenario came to.
type Outcome string

// The outcomes.
const (
	Pass         Outcome = "PASS"
	Fail         Outcome = "FAIL"
	Warn         Outcome = "WARN"
	Skip         Outcome = "SKIP"
	Inconclusive Outcome = "INCONCLUSIVE" // nothing was decided; never a pass
)

// rank orders outcomes when one scenario has several: the last one counts.
var rank = map[Outcome]int{Skip: 0, Pass: 1, Warn: 2, Inconclusive: 3, Fail: 4}

func Worse(a, b Outcome) Outcome {
	if rank[b] > rank[a] {
		return b
	}
	return a
}

// Profile is a set of scenarios. Smoke, Standard and Extended each contain the
// ones before. Destructive are those that need a hook to the brokers, and Soak
// those that need hours, and nothing else.
type Profile string

// The profiles.
const (
	Smoke       Profile = "smoke"
	Standard    Profile = "standard"
	Extended    Profile = "extended"
	Destructive Profile = "destructive"
	Soak        Profile = "soak"
)

// profiles are all profiles, the smallest first.
var profiles = []Profile{Smoke, Standard, Extended, Destructive, Soak}

// Includes reports whether a profile runs a scenario whose smallest one is of.
func (p Profile) Includes(of Profile) bool {
	if p == Destructive || p == Soak {
		return of == p
	}
	return slices.Index(profiles, of) <= slices.Index(profiles, p)
}

// TxnVersion is the version of the transaction protocol that a scenario's producers
// speak: 1 with AddPartitionsToTxn and EndTxn up to v4, 2 with Produce v12 and
// EndTxn v5 (KIP-890).
type TxnVersion int16

// The levels.
const (
	TV1 TxnVersion = 1
	TV2 TxnVersion = 2
)

func (l TxnVersion) String() string { return fmt.Sprintf("TV%d", int16(l)) }

// Subject is what a finding is about.
type Subject string

// Subjects. That of a client is Client and its name.
const (
	SubjectCluster Subject = "cluster"
	SubjectChecker Subject = "checker"
)

// SubjectConsumer is the subject of a finding about a reader under judgement.
func SubjectConsumer(name string) Subject { return Subject("client " + name) }
