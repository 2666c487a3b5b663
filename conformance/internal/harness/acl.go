package harness

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ACL is leave to do something with one kind of resource, as Kafka's ACLs
// name it: an operation such as Read on a topic, group, transactional-id or
// cluster.
type ACL struct {
	Resource  string
	Operation string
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
var RequiredACLs = map[string][]ACL{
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

// DescribeBrokerConfigs is a DescribeConfigs for a broker, which takes another right
// than one for a topic.
const DescribeBrokerConfigs = "DescribeConfigs:broker"

func requestName(req kmsg.Request) string {
	name := kmsg.NameForKey(req.Key())
	if configs, ok := req.(*kmsg.DescribeConfigsRequest); ok && slices.ContainsFunc(configs.Resources, func(r kmsg.DescribeConfigsRequestResource) bool {
		return r.ResourceType == kmsg.ConfigResourceTypeBroker
	}) {
		return DescribeBrokerConfigs
	}
	return name
}
