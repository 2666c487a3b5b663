package rcconsumer_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/batchtest"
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

func TestPauseAndResume(t *testing.T) {
	pauses := map[string][2]func(*rcconsumer.Consumer){
		"topic": {
			func(c *rcconsumer.Consumer) { c.PauseFetchTopics(topic) },
			func(c *rcconsumer.Consumer) { c.ResumeFetchTopics(topic) },
		},
		"partition": {
			func(c *rcconsumer.Consumer) { c.PauseFetchPartitions(map[string][]int32{topic: {0}}) },
			func(c *rcconsumer.Consumer) { c.ResumeFetchPartitions(map[string][]int32{topic: {0}}) },
		},
	}
	for name, p := range pauses {
		pause, resume := p[0], p[1]
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.stub(0, batchtest.Data(0, 9), batchtest.Data(10, 19))
				c := env.consumer(startAt(0))
				require.Equal(t, offsetRange(0, 2), offsets(c.PollRecords(t.Context(), 3)))
				pause(c)
				requireEmptyPoll(t, c, 10*time.Second)
				require.Zero(t, env.fetchesDuring(10*time.Second))
				resume(c)
				require.Equal(t, offsetRange(3, 19), readOffsets(t, c, 17))
				pause(c)
				seek(c, 15)
				requireEmptyPoll(t, c, 5*time.Second)
				resume(c)
				require.Equal(t, offsetRange(15, 19), readOffsets(t, c, 5))
			})
		})
	}
}

func TestTopicAndPartitionPausesAreIndependent(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 9))
		env.stub(1, batchtest.Data(0, 4))
		c := env.consumer(kgo.ConsumeTopics(topic))
		require.Equal(t, []string{"later", topic}, c.PauseFetchTopics(topic, "later"))
		require.Equal(t, map[string][]int32{topic: {0}, "later": {}}, c.PauseFetchPartitions(map[string][]int32{topic: {0}}))
		requireEmptyPoll(t, c, 5*time.Second)
		c.ResumeFetchTopics(topic)
		require.Equal(t, []string{"later"}, c.PauseFetchTopics())
		for _, r := range read(t, c, 5) {
			require.Equal(t, int32(1), r.Partition)
		}
		requireEmptyPoll(t, c, 5*time.Second)
		c.ResumeFetchPartitions(map[string][]int32{topic: {0}})
		require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
		require.Equal(t, map[string][]int32{"later": {}}, c.PauseFetchPartitions(nil))
	})
}

func TestPausedPartitionErrorIsReturnedAfterResume(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, singleRecordBatches(0, 9)...)
		c := env.consumer(startAt(0), kgo.ConsumeResetOffset(kgo.NoResetOffset()))
		readOffsets(t, c, 10)
		env.update(func() { stub.lso, stub.hw, stub.log = 5, 5, stub.log[:5] })
		eventually(t, "the loss to be detected", func() bool { return position(c).HighWatermark == 5 })
		c.PauseFetchTopics(topic)
		requireEmptyPoll(t, c, 5*time.Second)
		c.ResumeFetchTopics(topic)
		require.ErrorIs(t, pollError(t, c).Err, kerr.OffsetOutOfRange)
	})
}

func TestPauseKeepsPendingDataLossError(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 9))
		var hook resetHook
		c := env.consumer(startAt(0), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), rcconsumer.WithHooks(&hook))
		require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
		env.update(func() { stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 4)}, 5, 5 })
		eventually(t, "the reset", func() bool { return len(hook.all()) > 0 })
		c.PauseFetchTopics(topic)
		env.update(func() {
			stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 4), batchtest.Data(5, 14)}, 15, 15
		})
		c.ResumeFetchTopics(topic)
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, pollError(t, c).Err, &lost)
		require.Equal(t, int64(5), lost.ResetTo)
		require.Equal(t, offsetRange(5, 14), readOffsets(t, c, 10))
	})
}
