package harness

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Right is an ACL operation, such as Read, on a resource type: topic, group,
// transactional-id or cluster.
type Right struct {
	Resource  string `json:"resource"`
	Operation string `json:"operation"`
}

// ACL resource types.
const (
	ResourceTopic           = "topic"
	ResourceGroup           = "group"
	ResourceTransactionalID = "transactional-id"
	ResourceCluster         = "cluster"
)

// RequiredACLs maps each API to the ACLs it requires. It omits Describe where
// Read, Write, Delete or Alter implies it.
var RequiredACLs = map[string][]Right{
	"CreateTopics":                  {{ResourceTopic, "Create"}},
	"DeleteTopics":                  {{ResourceTopic, "Delete"}},
	"DeleteRecords":                 {{ResourceTopic, "Delete"}},
	"CreatePartitions":              {{ResourceTopic, "Alter"}},
	"Produce":                       {{ResourceTopic, "Write"}},
	"Fetch":                         {{ResourceTopic, "Read"}},
	"OffsetForLeaderEpoch":          {{ResourceTopic, "Read"}},
	"DescribeProducers":             {{ResourceTopic, "Read"}},
	"DescribeConfigs":               {{ResourceTopic, "DescribeConfigs"}},
	DescribeBrokerConfigs:           {{ResourceCluster, "DescribeConfigs"}},
	"AlterConfigs":                  {{ResourceTopic, "AlterConfigs"}},
	"IncrementalAlterConfigs":       {{ResourceTopic, "AlterConfigs"}},
	"InitProducerID":                {{ResourceTransactionalID, "Write"}},
	"AddPartitionsToTxn":            {{ResourceTransactionalID, "Write"}, {ResourceTopic, "Write"}},
	"EndTxn":                        {{ResourceTransactionalID, "Write"}},
	"AddOffsetsToTxn":               {{ResourceTransactionalID, "Write"}, {ResourceGroup, "Read"}},
	"TxnOffsetCommit":               {{ResourceTransactionalID, "Write"}, {ResourceGroup, "Read"}, {ResourceTopic, "Read"}},
	"OffsetCommit":                  {{ResourceGroup, "Read"}, {ResourceTopic, "Read"}},
	"OffsetFetch":                   {{ResourceGroup, "Read"}},
	"JoinGroup":                     {{ResourceGroup, "Read"}},
	"SyncGroup":                     {{ResourceGroup, "Read"}},
	"LeaveGroup":                    {{ResourceGroup, "Read"}},
	"ShareFetch":                    {{ResourceGroup, "Read"}, {ResourceTopic, "Read"}},
	"ShareAcknowledge":              {{ResourceGroup, "Read"}, {ResourceTopic, "Read"}},
	"AlterShareGroupOffsets":        {{ResourceGroup, "Read"}, {ResourceTopic, "Read"}},
	"ShareGroupHeartbeat":           {{ResourceGroup, "Read"}},
	"IncrementalAlterConfigs:group": {{ResourceGroup, "AlterConfigs"}},
	"DescribeConfigs:group":         {{ResourceGroup, "AlterConfigs"}}, // which implies DescribeConfigs
	"DeleteGroups":                  {{ResourceGroup, "Delete"}},
	"WriteTxnMarkers":               {{ResourceCluster, "ClusterAction"}},
	"ElectLeaders":                  {{ResourceCluster, "Alter"}},
	"AlterPartitionAssignments":     {{ResourceCluster, "Alter"}},
	"AlterReplicaLogDirs":           {{ResourceCluster, "Alter"}},
	"DescribeLogDirs":               {{ResourceCluster, "Alter"}}, // which implies Describe, and which the move needs
	"ListPartitionReassignments":    {{ResourceCluster, "Describe"}},
}

// resourceOf maps authorization error codes to resource types.
var resourceOf = map[int16]string{
	kerr.TopicAuthorizationFailed.Code: ResourceTopic, kerr.GroupAuthorizationFailed.Code: ResourceGroup,
	kerr.TransactionalIDAuthorizationFailed.Code: ResourceTransactionalID, kerr.ClusterAuthorizationFailed.Code: ResourceCluster,
}

// missingACLHint returns a message suffix naming the ACL that a denied request
// lacks, or "" if code is not an authorization error. APIs absent from
// RequiredACLs require Describe.
func missingACLHint(req kmsg.Request, code int16) string {
	resource := resourceOf[code]
	if resource == "" {
		return ""
	}
	operation := "an ACL"
	if req != nil {
		acls, known := RequiredACLs[requestName(req)]
		if !known {
			operation = "Describe"
		}
		for _, r := range acls {
			if r.Resource == resource {
				operation = r.Operation
			}
		}
	}
	return ", needs " + operation + " on the " + resource
}

// DescribeBrokerConfigs is the RequiredACLs key for DescribeConfigs on a broker,
// which requires a different ACL than on a topic.
const DescribeBrokerConfigs = "DescribeConfigs:broker"

// requestName returns the RequiredACLs key of a request.
func requestName(req kmsg.Request) string {
	var kind kmsg.ConfigResourceType
	switch req := req.(type) {
	case *kmsg.DescribeConfigsRequest:
		for _, r := range req.Resources {
			kind = r.ResourceType
		}
	case *kmsg.IncrementalAlterConfigsRequest:
		for _, r := range req.Resources {
			kind = r.ResourceType
		}
	}
	return kmsg.NameForKey(req.Key()) + configSuffixes[kind]
}

var configSuffixes = map[kmsg.ConfigResourceType]string{kmsg.ConfigResourceTypeBroker: ":broker", kmsg.ConfigResourceTypeGroupConfig: ":group"}
