package harness

import "cmp"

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
	case outcome != Fail, name == "U1", name == "U10", name == "U12": // those three check reported offsets
		return HarmOther
	case name == "U7", name == "U8": // clients fail on a malformed batch
		return HarmStall
	}
	return HarmRecords
}
