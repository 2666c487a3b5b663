package conformance

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Right is leave to do something with one kind of resource, as Kafka's ACLs
// name it: an operation such as Read on a topic, group, transactional-id or
// cluster.
type Right struct {
	Resource  string `json:"resource"`
	Operation string `json:"operation"`
}

// The resources.
const (
	ResourceTopic           = "topic"
	ResourceGroup           = "group"
	ResourceTransactionalID = "transactional-id"
	ResourceCluster         = "cluster"
)

// RequiredACLs are the rights that a request needs, without those that others of
// its resource contain: who may read, write, delete or alter something may
// describe it.
var RequiredACLs = map[string][]Right{
	"CreateTopics":               {{ResourceTopic, "Create"}},
	"DeleteTopics":               {{ResourceTopic, "Delete"}},
	"DeleteRecords":              {{ResourceTopic, "Delete"}},
	"CreatePartitions":           {{ResourceTopic, "Alter"}},
	"Produce":                    {{ResourceTopic, "Write"}},
	"Fetch":                      {{ResourceTopic, "Read"}},
	"OffsetForLeaderEpoch":       {{ResourceTopic, "Read"}},
	"DescribeProducers":          {{ResourceTopic, "Read"}},
	"DescribeConfigs":            {{ResourceTopic, "DescribeConfigs"}},
	DescribeBrokerConfigs:        {{ResourceCluster, "DescribeConfigs"}},
	"AlterConfigs":               {{ResourceTopic, "AlterConfigs"}},
	"IncrementalAlterConfigs":    {{ResourceTopic, "AlterConfigs"}},
	"InitProducerID":             {{ResourceTransactionalID, "Write"}},
	"AddPartitionsToTxn":         {{ResourceTransactionalID, "Write"}, {ResourceTopic, "Write"}},
	"EndTxn":                     {{ResourceTransactionalID, "Write"}},
	"AddOffsetsToTxn":            {{ResourceTransactionalID, "Write"}, {ResourceGroup, "Read"}},
	"TxnOffsetCommit":            {{ResourceTransactionalID, "Write"}, {ResourceGroup, "Read"}, {ResourceTopic, "Read"}},
	"OffsetCommit":               {{ResourceGroup, "Read"}, {ResourceTopic, "Read"}},
	"OffsetFetch":                {{ResourceGroup, "Read"}},
	"JoinGroup":                  {{ResourceGroup, "Read"}},
	"SyncGroup":                  {{ResourceGroup, "Read"}},
	"LeaveGroup":                 {{ResourceGroup, "Read"}},
	"DeleteGroups":               {{ResourceGroup, "Delete"}},
	"WriteTxnMarkers":            {{ResourceCluster, "ClusterAction"}},
	"ElectLeaders":               {{ResourceCluster, "Alter"}},
	"AlterPartitionAssignments":  {{ResourceCluster, "Alter"}},
	"ListPartitionReassignments": {{ResourceCluster, "Describe"}},
}

// alternatives are the operations that newer brokers take in place of others:
// Alter for WriteTxnMarkers, since Kafka 3.8 (KIP-1037).
var alternatives = map[Right]string{{ResourceCluster, "ClusterAction"}: "Alter"}

// resourceOf are the resources that error codes speak of.
var resourceOf = map[int16]string{
	kerr.TopicAuthorizationFailed.Code: ResourceTopic, kerr.GroupAuthorizationFailed.Code: ResourceGroup,
	kerr.TransactionalIDAuthorizationFailed.Code: ResourceTransactionalID, kerr.ClusterAuthorizationFailed.Code: ResourceCluster,
}

// rightMissed says which right a refused request lacks, as far as that is known:
// requests without an entry in RequiredACLs ask for a description.
func rightMissed(req kmsg.Request, code int16) string {
	resource := resourceOf[code]
	if resource == "" {
		return ""
	}
	operation := "a right"
	if req != nil {
		rights, known := RequiredACLs[requestName(req)]
		if !known {
			operation = "Describe"
		}
		for _, r := range rights {
			if r.Resource == resource {
				operation = r.Operation
			}
		}
	}
	return ", needs " + operation + " on the " + resource
}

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
			for _, r := range RequiredACLs[request] {
				if request == DescribeBrokerConfigs {
					add(r, "") // the scenario goes on without
					continue
				}
				add(r, s.ID)
			}
		}
		if f.Groups > 0 {
			add(Right{ResourceGroup, "Delete"}, "") // to clean up
		}
		add(Right{ResourceTopic, "Delete"}, "")
	}
	order := []string{ResourceTopic, ResourceGroup, ResourceTransactionalID, ResourceCluster}
	slices.SortStableFunc(out, func(a, b RightNeeded) int {
		return cmp.Or(
			cmp.Compare(slices.Index(order, a.Resource), slices.Index(order, b.Resource)),
			cmp.Compare(len(b.Without), len(a.Without)),
			cmp.Compare(a.Operation, b.Operation),
		)
	})
	return out
}
