package trace

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// maxItems limits the items that an itemList prints.
const maxItems = 8

// itemList formats a list, truncated to maxItems.
type itemList struct {
	prefix string // precedes each item; defaults to a space
	parts  []string
}

func (s *itemList) add(format string, args ...any) {
	s.parts = append(s.parts, fmt.Sprintf(format, args...))
}

func (s *itemList) String() string {
	prefix := s.prefix
	if prefix == "" {
		prefix = " "
	}
	var b strings.Builder
	for _, part := range s.parts[:min(len(s.parts), maxItems)] {
		b.WriteString(prefix + part)
	}
	if more := len(s.parts) - maxItems; more > 0 {
		fmt.Fprintf(&b, " and %d more", more)
	}
	return b.String()
}

func formatPartitions(ps []model.Partition) string {
	var out itemList
	for _, p := range ps {
		out.add("%s", p)
	}
	return out.String()
}

// describeAdminRequest formats a metadata or admin request. For other requests
// it lists their partitions, if any.
func describeAdminRequest(req kmsg.Request) string {
	var out itemList
	switch req := req.(type) {
	case *kmsg.FindCoordinatorRequest:
		out.add("for %s", req.CoordinatorKey)
	case *kmsg.MetadataRequest:
		for _, topic := range req.Topics {
			out.add("%s", topicName(topic.Topic))
		}
	case *kmsg.CreateTopicsRequest:
		for _, topic := range req.Topics {
			out.add("%s with %d partitions%s", topic.Topic, topic.NumPartitions, formatConfigs(topic.Configs))
		}
	case *kmsg.DeleteTopicsRequest:
		for _, name := range req.TopicNames {
			out.add("%s", name)
		}
	case *kmsg.DeleteRecordsRequest:
		for _, topic := range req.Topics {
			for _, p := range topic.Partitions {
				out.add("%s/%d below %d", topic.Topic, p.Partition, p.Offset)
			}
		}
	case *kmsg.DescribeTransactionsRequest:
		for _, id := range req.TransactionalIDs {
			out.add("%s", id)
		}
	case *kmsg.ListTransactionsRequest:
		for _, state := range req.StateFilters {
			out.add("%s", state)
		}
		for _, id := range req.ProducerIDFilters {
			out.add("pid %d", id)
		}
	default:
		return formatPartitions(partitionsIn(req))
	}
	return out.String()
}

func formatConfigs(configs []kmsg.CreateTopicsRequestTopicConfig) string {
	out := ""
	for _, c := range configs {
		out += " " + c.Name
		if c.Value != nil {
			out += "=" + *c.Value
		}
	}
	return out
}

func topicName(name *string) string {
	if name == nil {
		return "(topic ID)"
	}
	return *name
}

// describeAdminResponse formats a metadata or admin response. It returns "" for
// other responses.
func describeAdminResponse(resp kmsg.Response) string {
	out := itemList{prefix: ": "}
	switch resp := resp.(type) {
	case *kmsg.FindCoordinatorResponse:
		out.add("%s broker %d", wire.ErrorName(resp.ErrorCode), resp.NodeID)
	case *kmsg.MetadataResponse:
		for _, topic := range resp.Topics {
			out.add("%s %s%s", topicName(topic.Topic), wire.ErrorName(topic.ErrorCode), formatLeaders(topic.Partitions))
		}
	case *kmsg.CreateTopicsResponse:
		for _, topic := range resp.Topics {
			out.add("%s %s", topic.Topic, wire.ErrorName(topic.ErrorCode))
		}
	case *kmsg.DeleteTopicsResponse:
		for _, topic := range resp.Topics {
			out.add("%s %s", topicName(topic.Topic), wire.ErrorName(topic.ErrorCode))
		}
	case *kmsg.DeleteRecordsResponse:
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				out.add("%s/%d %s log start offset %d", topic.Topic, p.Partition, wire.ErrorName(p.ErrorCode), p.LowWatermark)
			}
		}
	default:
		return describeStateResponse(resp)
	}
	return out.String()
}

func formatLeaders(partitions []kmsg.MetadataResponseTopicPartition) string {
	partitions = slices.Clone(partitions)
	slices.SortFunc(partitions, func(a, b kmsg.MetadataResponseTopicPartition) int { return int(a.Partition) - int(b.Partition) })
	var out itemList
	for _, p := range partitions {
		if p.ErrorCode != 0 {
			out.add("%d %s", p.Partition, wire.ErrorName(p.ErrorCode))
			continue
		}
		out.add("%d led by %d in epoch %d", p.Partition, p.Leader, p.LeaderEpoch)
	}
	return out.String()
}

// describeStateResponse formats a response about producers, transactions,
// configs, leader elections or reassignments. It returns "" for other responses.
func describeStateResponse(resp kmsg.Response) string {
	out := itemList{prefix: ": "}
	switch resp := resp.(type) {
	case *kmsg.DescribeProducersResponse:
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				out.add("%s/%d %s%s", topic.Topic, p.Partition, wire.ErrorName(p.ErrorCode), formatProducers(p.ActiveProducers))
			}
		}
	case *kmsg.DescribeTransactionsResponse:
		for _, s := range resp.TransactionStates {
			item := fmt.Sprintf("%s %s %s pid %d/%d", s.TransactionalID, wire.ErrorName(s.ErrorCode), s.State, s.ProducerID, s.ProducerEpoch)
			for _, topic := range s.Topics {
				item += fmt.Sprintf(" %s %v", topic.Topic, topic.Partitions)
			}
			out.add("%s", item)
		}
	case *kmsg.ListTransactionsResponse:
		out.add("%s", wire.ErrorName(resp.ErrorCode))
		for _, s := range resp.TransactionStates {
			out.add("%s %s pid %d", s.TransactionalID, s.TransactionState, s.ProducerID)
		}
	case *kmsg.DescribeConfigsResponse:
		for _, r := range resp.Resources {
			out.add("%s %s", r.ResourceName, wire.ErrorName(r.ErrorCode))
		}
	case *kmsg.ElectLeadersResponse:
		out.add("%s", wire.ErrorName(resp.ErrorCode))
	case *kmsg.AlterPartitionAssignmentsResponse:
		out.add("%s", wire.ErrorName(resp.ErrorCode))
	}
	return out.String()
}

func formatProducers(active []kmsg.DescribeProducersResponseTopicPartitionActiveProducer) string {
	var out itemList
	for _, a := range active {
		out.add("pid %d/%d last sequence %d transaction from %d", a.ProducerID, a.ProducerEpoch, a.LastSequence, a.CurrentTxnStartOffset)
	}
	return out.String()
}
