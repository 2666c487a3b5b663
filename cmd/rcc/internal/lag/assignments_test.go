package lag

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/leader"
)

func TestStreamsTasksReadTheInputsOfTheirSubtopology(t *testing.T) {
	described := kmsg.StreamsGroupDescribeResponseGroup{
		State: "Stable",
		Topology: &kmsg.StreamsGroupDescribeResponseGroupTopology{Subtopologies: []kmsg.StreamsGroupDescribeResponseGroupTopologySubtopology{
			{SubtopologyID: "0", SourceTopics: []string{"orders", "payments"}, RepartitionSinkTopics: []string{"by-user"}},
			{SubtopologyID: "1", RepartitionSourceTopics: []kmsg.TopicInfo{{Topic: "by-user"}}, StateChangelogTopics: []kmsg.TopicInfo{{Topic: "changelog"}}},
		}},
		Members: []kmsg.StreamsGroupDescribeResponseGroupMember{{Assignment: kmsg.StreamsAssignment{
			ActiveTasks:  []kmsg.TaskIDs{{SubtopologyID: "0", Partitions: []int32{0}}, {SubtopologyID: "1", Partitions: []int32{1}}},
			StandbyTasks: []kmsg.TaskIDs{{SubtopologyID: "1", Partitions: []int32{0}}},
		}}},
	}
	g := &group{name: "app"}
	g.setStreams(described)
	require.Equal(t, map[assignedPartition]bool{{topic: "orders"}: true, {topic: "payments"}: true, {topic: "by-user", index: 1}: true}, g.assigned)
	require.Empty(t, uncovered(map[string]string{"app": streamsType}, []*group{g}))

	described.Topology = nil
	g = &group{name: "app", commits: map[string]map[int32]commit{"orders": {0: {offset: 1}}}}
	g.setStreams(described)
	require.Nil(t, g.isAssigned(&leader.Partition{Topic: "orders", Index: 1}))
	require.Contains(t, uncovered(map[string]string{"app": streamsType}, []*group{g}), "app", "a commit does not cover the other tasks")
}
