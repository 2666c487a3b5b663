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
	"example.com/readcommitted/conformance/internal/suite/replicas"
	"example.com/readcommitted/conformance/internal/suite/share"
	"example.com/readcommitted/conformance/internal/suite/storage"
	"example.com/readcommitted/conformance/internal/suite/timeout"
	"example.com/readcommitted/conformance/internal/suite/txnoffsets"
	"example.com/readcommitted/conformance/internal/suite/txnv2"
)

// families holds the scenarios of each family, in catalogue order.
var families = [][]*harness.Case{
	protocol.Cases, lso.Cases, aborted.Cases, markers.Cases, describe.Cases, fencing.Cases,
	timeout.Cases, txnv2.Cases, txnoffsets.Cases, storage.Cases, failover.Cases, clients.Cases, random.Cases, share.Cases,
	replicas.Cases, failover.LeaderlessCases,
}

// Scenarios returns all scenarios in catalogue order: by family, then by number.
// The caller must not modify them.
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

// OfProfile returns the scenarios that profile p runs.
func OfProfile(p Profile) []*Scenario {
	return slices.DeleteFunc(Scenarios(), func(s *Scenario) bool { return !p.Includes(s.Profile) })
}

// Find returns the scenario with the given ID, ignoring case, or nil if there is
// none.
func Find(id string) *Scenario {
	for _, s := range Scenarios() {
		if strings.EqualFold(s.ID, id) {
			return s
		}
	}
	return nil
}

// matches reports whether selector is the scenario's ID or family letter.
func (s *Scenario) matches(selector string) bool {
	return strings.EqualFold(s.ID, selector) || strings.EqualFold(s.Family(), selector)
}

func knownSelector(selector string) bool {
	return slices.ContainsFunc(Scenarios(), func(s *Scenario) bool { return s.matches(selector) })
}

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
	"G": "share groups",
	"N": "new and returning replicas",
	"E": "ends without a leader",
}

// FamilyName returns the title of the family with the given letter, or "" if the
// letter is unknown.
func FamilyName(letter string) string { return familyNames[letter] }

func convertAll[From, To any](values []From, convert func(From) To) []To {
	out := slices.Grow([]To(nil), len(values))
	for _, v := range values {
		out = append(out, convert(v))
	}
	return out
}
