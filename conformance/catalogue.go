package conformance

import (
	"cmp"
	"slices"
	"strings"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/suite/aborted"
	"example.com/readcommitted/conformance/internal/suite/clients"
	"example.com/readcommitted/conformance/internal/suite/describe"
	"example.com/readcommitted/conformance/internal/suite/failover"
	"example.com/readcommitted/conformance/internal/suite/fencing"
	"example.com/readcommitted/conformance/internal/suite/lso"
	"example.com/readcommitted/conformance/internal/suite/markers"
	"example.com/readcommitted/conformance/internal/suite/protocol"
	"example.com/readcommitted/conformance/internal/suite/random"
	"example.com/readcommitted/conformance/internal/suite/storage"
	"example.com/readcommitted/conformance/internal/suite/timeout"
	"example.com/readcommitted/conformance/internal/suite/txnoffsets"
	"example.com/readcommitted/conformance/internal/suite/txnv2"
)

// families are the scenarios by family, in the order in which they are listed.
var families = [][]*harness.Case{
	protocol.Cases, lso.Cases, aborted.Cases, markers.Cases, describe.Cases, fencing.Cases,
	timeout.Cases, txnv2.Cases, txnoffsets.Cases, storage.Cases, failover.Cases, clients.Cases, random.Cases,
}

// Scenarios are all scenarios, in the order of the catalogue: family by family,
// and by number. Do not change them.
func Scenarios() []*Scenario { return slices.Clone(catalogue) }

var catalogue = newCatalogue()

func newCatalogue() []*Scenario {
	all := convertAll(slices.Concat(families...), newScenario)
	order := map[string]int{}
	for i, s := range all {
		if _, ok := order[s.Family()]; !ok {
			order[s.Family()] = i
		}
	}
	slices.SortStableFunc(all, func(a, b *Scenario) int {
		return cmp.Or(cmp.Compare(order[a.Family()], order[b.Family()]), strings.Compare(a.ID, b.ID))
	})
	return all
}

// OfProfile are the scenarios that a profile runs.
func OfProfile(p Profile) []*Scenario {
	return slices.DeleteFunc(Scenarios(), func(s *Scenario) bool { return !p.includes(s.Profile) })
}

// Find is the scenario with an ID, in any case; nil if there is none.
func Find(id string) *Scenario {
	for _, s := range Scenarios() {
		if strings.EqualFold(s.ID, id) {
			return s
		}
	}
	return nil
}

// matches reports whether a selector, an ID or a family, means the scenario.
func (s *Scenario) matches(selector string) bool {
	return strings.EqualFold(s.ID, selector) || strings.EqualFold(s.Family(), selector)
}

func knownSelector(selector string) bool {
	return slices.ContainsFunc(Scenarios(), func(s *Scenario) bool { return s.matches(selector) })
}

// familyNames say what the scenarios of a letter are about.
var familyNames = map[string]string{
	"P": "protocol shape",
	"L": "last stable offset",
	"A": "aborted transactions",
	"M": "markers",
	"F": "fencing and idempotence",
	"T": "timeout",
	"V": "transactions v2 (KIP-890)",
	"O": "transactional offsets",
	"S": "storage",
	"R": "leaders and restarts",
	"D": "describing transactions",
	"C": "clients",
	"X": "random histories",
}

// FamilyName says what the scenarios of a family are about.
func FamilyName(letter string) string { return familyNames[letter] }
