package conformance

import (
	"cmp"
	"slices"

	"example.com/readcommitted/conformance/internal/harness"
)

// Right is leave to do something with one kind of resource, as Kafka's ACLs
// name it: an operation such as Read on a topic, group, transactional-id or
// cluster.
type Right struct {
	Resource  string `json:"resource"`
	Operation string `json:"operation"`
}

// alternatives are the operations that newer brokers take in place of others:
// Alter for WriteTxnMarkers, since Kafka 3.8 (KIP-1037).
var alternatives = map[Right]string{{harness.ResourceCluster, "ClusterAction"}: "Alter"}

// RightNeeded is a right and what is lost without it.
type RightNeeded struct {
	Right
	// Or is another operation on the resource that newer brokers take in its
	// place, "" for none: who may do that loses nothing there.
	Or string `json:"or,omitempty"`
	// Without are the scenarios that are skipped, or not decided, without the
	// right. Empty: the run only leaves more behind, or tells less.
	Without []string `json:"scenarios"`
}

// Rights are the rights that a run needs on names that begin with
// [NamePrefix], and on the cluster.
func (e *Examination) Rights() []RightNeeded {
	var out []RightNeeded
	add := func(r Right, id string) {
		i := slices.IndexFunc(out, func(n RightNeeded) bool { return n.Right == r })
		if i < 0 {
			i = len(out)
			out = append(out, RightNeeded{Right: r, Or: alternatives[r], Without: []string{}})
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
					add(Right(r), "") // the scenario goes on without
					continue
				}
				add(Right(r), s.ID)
			}
		}
		if f.Groups > 0 {
			add(Right{harness.ResourceGroup, "Delete"}, "") // to clean up
		}
		add(Right{harness.ResourceTopic, "Delete"}, "")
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
