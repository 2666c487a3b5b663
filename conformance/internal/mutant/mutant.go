package mutant

import (
	"slices"
)

// Mutant is a simulated broker bug and the scenarios that must detect it.
type Mutant struct {
	Number int
	Name   string
	Kills  []string // IDs of the scenarios that must fail, or warn if their class is SHOULD

	// Warns lists the scenarios that must warn, because the fault violates only a
	// minor assertion in them.
	Warns []string
	// ConsumerOnly routes only the consumers under test through the proxy, which
	// simulates a consumer bug.
	ConsumerOnly bool
	// RequiresTV2 is true if the fault is observable only with transaction version 2.
	RequiresTV2 bool
	// Tiered is true if the fault is observable only with tiered storage.
	Tiered bool
	// Replicas is true if the scenarios need the hook and the storage of family N.
	Replicas bool
	// Leaderless is true if the scenarios need the hook, and a broker that passes family E.
	Leaderless bool
	// Brokers is the required cluster size. The default is 1.
	Brokers int
	// TimeoutScale multiplies the scenario timeouts, to speed up mutants that are detected
	// by a timeout. The default is 1.
	TimeoutScale float64
	// ExtraRuns is how often a run that misses the fault may be repeated, because the
	// fault shows only by chance.
	ExtraRuns int
	// NewFault returns the fault with fresh state.
	NewFault func() Fault
}

// All returns every mutant, grouped by subject.
func All() []Mutant {
	return slices.Concat(abortedListMutants, lsoMutants, protocolMutants, batchMutants, requestMutants, markerMutants, fencingMutants, txnV2Mutants, txnOffsetMutants, storageMutants, failoverMutants, intermittentMutants, consumerMutants, shareMutants, replicaMutants, leaderlessMutants)
}

// OfTransactions returns the mutants of the aborted transactions, the LSO and the markers, whose
// detection a fence could defeat.
func OfTransactions() []Mutant { return slices.Concat(abortedListMutants, lsoMutants, markerMutants) }
