package rcconsumer_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

func TestPauseResultsMatchKgo(t *testing.T) {
	type pauser interface {
		PauseFetchTopics(topics ...string) []string
		PauseFetchPartitions(partitions map[string][]int32) map[string][]int32
		ResumeFetchTopics(topics ...string)
		ResumeFetchPartitions(partitions map[string][]int32)
	}
	ref, err := kgo.NewClient()
	require.NoError(t, err)
	t.Cleanup(ref.Close)
	ours, err := rcconsumer.New()
	require.NoError(t, err)
	t.Cleanup(ours.Close)
	for _, step := range []struct {
		name string
		do   func(pauser)
	}{
		{"nothing is paused", func(pauser) {}},
		{"pause a topic", func(p pauser) { p.PauseFetchTopics("whole") }},
		{"pause partitions of another topic", func(p pauser) { p.PauseFetchPartitions(map[string][]int32{"some": {2, 1}}) }},
		{"pause a partition of the paused topic", func(p pauser) { p.PauseFetchPartitions(map[string][]int32{"whole": {7}}) }},
		{"resume the topic", func(p pauser) { p.ResumeFetchTopics("whole") }},
		{"resume one partition", func(p pauser) { p.ResumeFetchPartitions(map[string][]int32{"some": {1}, "never": {0}}) }},
		{"resume all partitions", func(p pauser) { p.ResumeFetchPartitions(map[string][]int32{"some": {2}, "whole": {7}}) }},
	} {
		lists := func(p pauser) ([]string, map[string][]int32) {
			step.do(p)
			topics, partitions := p.PauseFetchTopics(), p.PauseFetchPartitions(nil)
			slices.Sort(topics)
			for _, ids := range partitions {
				slices.Sort(ids)
			}
			return topics, partitions
		}
		wantTopics, wantPartitions := lists(ref)
		topics, partitions := lists(ours)
		require.Equal(t, wantTopics, topics, step.name)
		require.Equal(t, wantPartitions, partitions, step.name)
	}
}
