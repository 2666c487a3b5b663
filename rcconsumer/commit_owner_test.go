package rcconsumer_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// commitResult holds the arguments of a commit callback.
type commitResult struct {
	requested, results []string
	err                error
}

// startBlockedCommit starts a commit and blocks it just before it is sent.
// release unblocks it and returns the result.
func startBlockedCommit(c *rcconsumer.Consumer, offsets map[string]map[int32]kgo.EpochOffset) (release func() commitResult) {
	hold, done := make(chan struct{}), make(chan commitResult, 1)
	ctx := beforeCommit(context.Background(), func(*kmsg.OffsetCommitRequest) { <-hold })
	go c.CommitOffsetsSync(ctx, offsets, func(_ *rcconsumer.Consumer, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		done <- commitResult{formatCommitRequest(req), formatCommitResponse(resp), err}
	})
	time.Sleep(settleTime)
	return func() commitResult {
		close(hold)
		return <-done
	}
}

// waitForSinglePartition waits until c is assigned exactly one partition, and
// returns it.
func waitForSinglePartition(t *testing.T, c *rcconsumer.Consumer) (id int32) {
	t.Helper()
	eventually(t, "one partition", func() bool {
		ps := c.Positions()[topic]
		for id = range ps {
		}
		return len(ps) == 1
	})
	return id
}

// A classic rebalance waits for in-flight commits, but a KIP-848 rebalance does
// not.
func TestDelayedCommitSkipsRevokedPartition(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(9)...)
		env.produce(topic, 1, values(9)...)
		one := env.joinedConsumer(kgo.ServerSideBalancer(), manualCommit)
		rs := pollBuffered(t, one, 0)
		require.Len(t, rs, 18)
		release := startBlockedCommit(one, epochOffsets(1, 3, 4))
		two := env.joinedConsumer(kgo.ServerSideBalancer(), manualCommit)
		revoked := waitForSinglePartition(t, two)
		require.Len(t, pollBuffered(t, two, 0), 9)
		require.NoError(t, two.CommitUncommittedOffsets(t.Context()))
		require.Equal(t, 1-revoked, waitForSinglePartition(t, one))

		got := release()
		require.NoError(t, got.err)
		require.Equal(t, []string{"t/0@3 e1", "t/1@4 e1"}, got.requested)
		want := []string{"t/0 <nil>", "t/1 <nil>"}
		want[revoked] = want[revoked][:len("t/0 ")] + kerr.RebalanceInProgress.Error()
		require.Equal(t, want, got.results)
		require.EqualValues(t, 9, env.committed(revoked), "the new owner's commit must survive")
		require.EqualValues(t, 3+1-revoked, env.committed(1-revoked), "the retained partition must be committed")

		for _, r := range rs {
			if r.Partition == revoked {
				require.ErrorIs(t, one.CommitRecords(t.Context(), r), kerr.RebalanceInProgress, "later commits of the revoked partition must also fail")
				break
			}
		}
		require.EqualValues(t, 9, env.committed(revoked))
	})
}

func TestDelayedCommitSkipsReassignedPartition(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(9)...)
		env.produce(topic, 1, values(9)...)
		one := env.joinedConsumer(kgo.ServerSideBalancer(), manualCommit)
		pollBuffered(t, one, 0)
		release := startBlockedCommit(one, epochOffsets(1, 3, 3))
		two := env.joinedConsumer(kgo.ServerSideBalancer(), manualCommit)
		revoked := waitForSinglePartition(t, two)
		require.Len(t, pollBuffered(t, two, 0), 9)
		require.NoError(t, two.CommitUncommittedOffsets(t.Context()))
		two.Close()
		eventually(t, "both partitions", func() bool { return len(one.Positions()[topic]) == 2 })
		release()
		require.EqualValues(t, 9, env.committed(revoked), "the interim owner's commit must survive")
		require.EqualValues(t, 3, env.committed(1-revoked))
	})
}

func TestCommitOfLostPartitionFails(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(9)...)
		lost := make(chan error, 1)
		c := env.joinedConsumer(manualCommit, rcconsumer.OnPartitionsLost(func(ctx context.Context, c *rcconsumer.Consumer, _ map[string][]int32) {
			if len(c.UncommittedOffsets()) > 0 {
				lost <- c.CommitUncommittedOffsets(context.WithoutCancel(ctx))
			}
		}))
		pollBuffered(t, c, 0)
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Err: kerr.UnknownMemberID, TopLevel: true})
		require.ErrorIs(t, <-lost, kerr.RebalanceInProgress)
		require.EqualValues(t, -1, env.committed(0))
		require.Equal(t, offsetRange(0, 8), readIgnoringErrors(t, c, 9), "records must be redelivered after the session error")
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		require.EqualValues(t, 9, env.committed(0))
	})
}

func TestCommitOfUnconsumedTopicIsAllowed(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		require.NoError(t, env.CreateTopic("other", 1, nil))
		c := env.joinedConsumer(manualCommit)
		var err error
		c.CommitOffsetsSync(t.Context(), map[string]map[int32]kgo.EpochOffset{"other": {0: {Epoch: -1, Offset: 7}}},
			func(_ *rcconsumer.Consumer, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, failed error) {
				if err = failed; err == nil {
					err = kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
				}
			})
		require.NoError(t, err)
		require.EqualValues(t, 7, env.GroupInfo("g").Commits["other"][0].Offset)
	})
}

func TestCommitRewindsAfterDataLoss(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 49), batchtest.Data(50, 99))
		c := env.joinedConsumer(kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))
		require.Len(t, pollBuffered(t, c, 0), 100)
		c.PollFetches(cancelledContext())
		time.Sleep(commitInterval + settleTime)
		require.EqualValues(t, 100, env.committed(0))
		env.update(func() { stub.log, stub.lso, stub.hw = stub.log[:1], 50, 50 })
		var loss *kgo.ErrDataLoss
		require.ErrorAs(t, pollError(t, c).Err, &loss)
		require.EqualValues(t, 50, loss.ResetTo)
		require.EqualValues(t, 50, position(c).Next)
		time.Sleep(commitInterval + settleTime)
		require.EqualValues(t, 50, env.committed(0))
	})
}
