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
			func(c *rcconsumer.Consumer) { c.PauseFetchTopics(Topic) },
			func(c *rcconsumer.Consumer) { c.ResumeFetchTopics(Topic) },
		},
		"partition": {
			func(c *rcconsumer.Consumer) { c.PauseFetchPartitions(map[string][]int32{Topic: {0}}) },
			func(c *rcconsumer.Consumer) { c.ResumeFetchPartitions(map[string][]int32{Topic: {0}}) },
		},
	}
	for name, p := range pauses {
		pause, resume := p[0], p[1]
		t.Run(name, func(t *testing.T) {
			WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
				env.Stub(0, batchtest.Data(0, 9), batchtest.Data(10, 19))
				c := env.Consumer(StartAt(0))
				require.Equal(t, OffsetRange(0, 2), Offsets(c.PollRecords(t.Context(), 3)))
				pause(c)
				RequireEmptyPoll(t, c, 10*time.Second)
				require.Zero(t, env.FetchesDuring(10*time.Second))
				resume(c)
				require.Equal(t, OffsetRange(3, 19), ReadOffsets(t, c, 17))
				pause(c)
				Seek(c, 15)
				RequireEmptyPoll(t, c, 5*time.Second)
				resume(c)
				require.Equal(t, OffsetRange(15, 19), ReadOffsets(t, c, 5))
			})
		})
	}
}

func TestTopicAndPartitionPausesAreIndependent(t *testing.T) {
	WithEnv(t, 1, 2, func(t *testing.T, env *Env) {
		env.Stub(0, batchtest.Data(0, 9))
		env.Stub(1, batchtest.Data(0, 4))
		c := env.Consumer(kgo.ConsumeTopics(Topic))
		require.Equal(t, []string{"later", Topic}, c.PauseFetchTopics(Topic, "later"))
		require.Equal(t, map[string][]int32{Topic: {0}, "later": {}}, c.PauseFetchPartitions(map[string][]int32{Topic: {0}}))
		RequireEmptyPoll(t, c, 5*time.Second)
		c.ResumeFetchTopics(Topic)
		require.Equal(t, []string{"later"}, c.PauseFetchTopics())
		for _, r := range Read(t, c, 5) {
			require.Equal(t, int32(1), r.Partition)
		}
		RequireEmptyPoll(t, c, 5*time.Second)
		c.ResumeFetchPartitions(map[string][]int32{Topic: {0}})
		require.Equal(t, OffsetRange(0, 9), ReadOffsets(t, c, 10))
		require.Equal(t, map[string][]int32{"later": {}}, c.PauseFetchPartitions(nil))
	})
}

func TestPausedPartitionErrorIsReturnedAfterResume(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		stub := env.Stub(0, SingleRecordBatches(0, 9)...)
		c := env.Consumer(StartAt(0), kgo.ConsumeResetOffset(kgo.NoResetOffset()))
		ReadOffsets(t, c, 10)
		env.Update(func() { stub.LSO, stub.HW, stub.Log = 5, 5, stub.Log[:5] })
		Eventually(t, "the loss to be detected", func() bool { return Position(c).HighWatermark == 5 })
		c.PauseFetchTopics(Topic)
		RequireEmptyPoll(t, c, 5*time.Second)
		c.ResumeFetchTopics(Topic)
		require.ErrorIs(t, PollError(t, c).Err, kerr.OffsetOutOfRange)
	})
}

func TestPauseKeepsPendingDataLossError(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		stub := env.Stub(0, batchtest.Data(0, 9))
		var hook ResetHook
		c := env.Consumer(StartAt(0), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), rcconsumer.WithHooks(&hook))
		require.Equal(t, OffsetRange(0, 9), ReadOffsets(t, c, 10))
		env.Update(func() { stub.Log, stub.LSO, stub.HW = batchtest.Log{batchtest.Data(0, 4)}, 5, 5 })
		Eventually(t, "the reset", func() bool { return len(hook.All()) > 0 })
		c.PauseFetchTopics(Topic)
		env.Update(func() {
			stub.Log, stub.LSO, stub.HW = batchtest.Log{batchtest.Data(0, 4), batchtest.Data(5, 14)}, 15, 15
		})
		c.ResumeFetchTopics(Topic)
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, PollError(t, c).Err, &lost)
		require.Equal(t, int64(5), lost.ResetTo)
		require.Equal(t, OffsetRange(5, 14), ReadOffsets(t, c, 10))
	})
}
