package harness

import (
	"cmp"

	"example.com/readcommitted/conformance/internal/model"
)

// Harm is the worst effect of a finding on applications. Reports rank their causes by it.
type Harm string

// Harms, worst first.
const (
	HarmRecords Harm = "records" // wrong, lost or duplicate records
	HarmStall   Harm = "stall"   // consumers or producers make no progress
	HarmOther   Harm = "other"   // such as wrong lag
)

// harmOf returns the harm of a failed assertion.
func (t *T) harmOf(class Class, f Finding) Harm {
	switch {
	case f.late && !f.safetyViolation:
		return HarmStall
	case class == Must || f.safetyViolation:
		return cmp.Or(t.Case.Harm, HarmRecords)
	}
	return HarmOther
}

func harmOfInvariant(name string, outcome Outcome) Harm {
	switch {
	case outcome != Fail, name == model.RuleOrderedBounds, name == model.RuleMonotonicBounds, name == model.RuleConsistentEndOffsets: // those three check reported offsets
		return HarmOther
	case name == model.RuleValidBatches, name == model.RuleValidMarkers: // clients fail on a malformed batch
		return HarmStall
	}
	return HarmRecords
}
