package subscription

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

func TestExplicitPartitionsReplaceWholeTopic(t *testing.T) {
	start, existing := kgoopt.Offset{At: kgoopt.AtEnd}, []int32{0, 1}
	s := New(Config{Topics: []string{"t"}, Start: start})
	require.Equal(t, map[int32]kgoopt.Offset{0: start, 1: start}, s.StartOffsets("t", existing))

	s.AddPartition("t", 1, kgoopt.Offset{At: 5})
	require.Equal(t, map[int32]kgoopt.Offset{1: {At: 5, Assigned: true}}, s.StartOffsets("t", existing))

	s.RemovePartition("t", 1)
	require.Empty(t, s.StartOffsets("t", existing))
	require.Equal(t, []string{"t"}, slices.Collect(s.Topics()), "the topic is tracked until it is purged")
	s.Purge("t")
	require.True(t, s.Empty())
}

func TestGroupSubscriptionStartsNoPartitions(t *testing.T) {
	s := New(Config{Topics: []string{"t"}, Regex: true, Group: true})
	require.False(t, s.Empty())
	require.Empty(t, s.StartOffsets("t", []int32{0}))
}

func TestTopicAndPartitionPausesAreIndependent(t *testing.T) {
	var p Pauses
	partitions := map[string][]int32{"t": {1}}
	p.SetTopics([]string{"t"}, true)
	p.SetPartitions(partitions, true)
	require.True(t, p.IsPaused("t", 0))

	p.SetTopics([]string{"t"}, false)
	require.False(t, p.IsPaused("t", 0))
	require.True(t, p.IsPaused("t", 1))

	p.SetPartitions(partitions, false)
	require.True(t, p.Empty())
}
