package conformance

import (
	"cmp"
	"slices"

	"example.com/readcommitted/conformance/internal/harness"
)

// Right is an ACL: an Operation, such as Read, on a type of Resource, which is topic,
// group, transactional-id or cluster.
type Right = harness.Right

// alternativeOperations maps an ACL to another operation that newer brokers also accept.
// Since Kafka 3.8, Alter authorizes WriteTxnMarkers (KIP-1037).
var alternativeOperations = map[Right]string{{Resource: harness.ResourceCluster, Operation: "ClusterAction"}: "Alter"}

// RightNeeded is an ACL that a run needs, with the scenarios that depend on it.
type RightNeeded struct {
	Right
	// Or is another operation on the resource that newer brokers accept instead,
	// or "" if there is none.
	Or string `json:"or,omitempty"`
	// Without lists the scenarios that are skipped or inconclusive without the
	// ACL. If it is empty, the ACL affects only cleanup or the report's detail.
	Without []string `json:"scenarios"`
}

// Rights returns the ACLs that the run needs on the cluster and on resources
// prefixed with [NamePrefix].
func (e *Examination) Rights() []RightNeeded {
	var out []RightNeeded
	add := func(r Right, id string) {
		i := slices.IndexFunc(out, func(n RightNeeded) bool { return n.Right == r })
		if i < 0 {
			i = len(out)
			out = append(out, RightNeeded{Right: r, Or: alternativeOperations[r], Without: []string{}})
		}
		if id != "" && !slices.Contains(out[i].Without, id) {
			out[i].Without = append(out[i].Without, id)
		}
	}
	for _, s := range e.Running() {
		f, _ := s.Footprint()
		for _, request := range f.Requests {
			for _, r := range harness.RequiredACLs[request] {
				if request == harness.DescribeBrokerConfigs {
					add(r, "") // optional for the scenario
					continue
				}
				add(r, s.ID)
			}
		}
		if f.Groups > 0 {
			add(Right{Resource: harness.ResourceGroup, Operation: "Delete"}, "") // for cleanup
		}
		add(Right{Resource: harness.ResourceTopic, Operation: "Delete"}, "")
	}
	order := []string{harness.ResourceTopic, harness.ResourceGroup, harness.ResourceTransactionalID, harness.ResourceCluster}
	slices.SortStableFunc(out, func(a, b RightNeeded) int {
		return cmp.Or(
			cmp.Compare(slices.Index(order, a.Resource), slices.Index(order, b.Resource)),
			cmp.Compare(len(b.Without), len(a.Without)),
			cmp.Compare(a.Operation, b.Operation),
		)
	})
	return out
}
