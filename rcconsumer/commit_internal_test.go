package rcconsumer

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/partition"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// commitRequestAt returns a request that commits an offset for partition 0 of
// topic t.
func commitRequestAt(at int64) *kmsg.OffsetCommitRequest {
	req := kmsg.NewPtrOffsetCommitRequest()
	rt := kmsg.NewOffsetCommitRequestTopic()
	rt.Topic = "t"
	rp := kmsg.NewOffsetCommitRequestTopicPartition()
	rp.Offset = at
	rt.Partitions = append(rt.Partitions, rp)
	req.Topics = append(req.Topics, rt)
	return req
}

func groupConfig(t *testing.T) config {
	t.Helper()
	cfg, err := readConfig([]kgo.Opt{kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t")})
	require.NoError(t, err)
	return cfg
}

// A commit can wait for another commit or a rebalance, and be superseded
// meanwhile.
func TestDelayedCommitDoesNotRewind(t *testing.T) {
	commit := func(offset int64) func(*partition.State) {
		return func(p *partition.State) {
			p.RecordCommit(partition.Commit{}, kgo.EpochOffset{Epoch: -1, Offset: offset}, nil)
		}
	}
	seek := func(p *partition.State) { p.Seek(kgo.EpochOffset{Epoch: -1, Offset: 2}) }
	tests := []struct {
		name              string
		interleave        func(*partition.State)
		exact, auto, sent bool
	}{
		{"no change", func(*partition.State) {}, false, true, true},
		{"lower offset committed", commit(3), false, true, true},
		{"same offset committed", commit(5), false, false, true},
		{"higher offset committed before auto-commit", commit(8), false, true, false},
		{"higher offset committed before manual commit", commit(8), false, false, false},
		{"higher offset committed before explicit offset", commit(8), true, false, true},
		{"seek before auto-commit", seek, false, true, false},
		{"seek before manual commit", seek, false, false, true},
		{"partition lost", func(p *partition.State) { p.Revoke(true) }, true, false, false},
		{"partition being revoked", func(p *partition.State) { p.Revoke(false) }, false, true, true},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			c := newConsumer(groupConfig(t))
			p := c.ensurePartition("t", 0, kgoopt.Offset{Epoch: -1})
			respond(c, p, batchtest.Log{batchtest.Data(0, 9)}.Partition(nil))
			require.Equal(t, 10, c.take(0).NumRecords())
			cr := &commitRequest{committer: &c.group.committer, auto: test.auto, offsets: pendingOffsets{
				partition.Key{Topic: "t"}: {Partition: p, At: kgo.EpochOffset{Epoch: -1, Offset: 5}, Exact: test.exact},
			}}
			test.interleave(p)
			req := commitRequestAt(5)
			cr.keepOwned(req)
			require.Equal(t, test.sent, len(req.Topics) == 1)
		})
	}
}

var oldTopicID, newTopicID = topicid.ID{1}, topicid.ID{2}

// memberOfRecreatedTopic returns a member that has kept partition 0 of the old topic through a
// rebalance, and got partition 1 of the new one. Both have reached offset 2, by returning records
// or only by passing aborted ones.
func memberOfRecreatedTopic(t *testing.T, returned ...int32) *Consumer {
	t.Helper()
	c := newConsumer(groupConfig(t))
	c.cl = offlineClient(t)
	c.group.committer.verifier.recordVersion(minOffsetCommitByID)
	for i, id := range []topicid.ID{oldTopicID, newTopicID} {
		c.groupTopics.observe("t", id)
		p := c.ensurePartition("t", int32(i), kgoopt.Offset{Epoch: -1})
		p.ObserveTopicID(id)
		part := batchtest.Log{batchtest.Data(0, 0).Txn(7), batchtest.Abort(1, 7)}.Partition(batchtest.Aborted(7, 0))
		if slices.Contains(returned, int32(i)) {
			part = batchtest.Log{batchtest.Data(0, 1)}.Partition(nil)
		}
		respond(c, p, part)
	}
	require.Equal(t, 2*len(returned), c.take(0).NumRecords())
	return c
}

func TestOldOffsetIsNotCommittedUnderTheIDOfAnotherPartition(t *testing.T) {
	cm := &memberOfRecreatedTopic(t, 0, 1).group.committer
	cr := &commitRequest{committer: cm, offsets: cm.gather(partition.SelectReturned)}
	req := kmsg.NewPtrOffsetCommitRequest()
	require.NoError(t, cr.preCommit(t.Context(), req, nil))
	cr.stopTimer()
	require.Len(t, req.Topics[0].Partitions, 1)
	require.EqualValues(t, 1, req.Topics[0].Partitions[0].Partition)
	require.Equal(t, newTopicID, req.Topics[0].TopicID)
	resp := kmsg.NewPtrOffsetCommitResponse()
	cr.rejected.addToResponse(resp)
	require.ErrorIs(t, firstCommitError(resp), kerr.UnknownTopicID)
}

func TestOldOffsetDoesNotEnterATransactionUnderTheIDOfAnotherPartition(t *testing.T) {
	txn := transaction{s: new(GroupTransactSession), c: memberOfRecreatedTopic(t, 0, 1)}
	require.ErrorContains(t, txn.prepare(), "recreated")

	txn.c = memberOfRecreatedTopic(t, 1)
	require.ErrorIs(t, txn.prepare(), errRevoked, "the client has no generation")
	require.Len(t, txn.offsets, 1, "the optional offset is left out")
	require.Contains(t, txn.offsets, partition.Key{Topic: "t", Partition: 1})
}

func TestRejectedPartitionsAppearInResponse(t *testing.T) {
	req, rejected := commitRequestAt(5), commitRequestAt(7)
	rejected.Topics[0].Partitions[0].Partition = 3
	var settled settledOffsets
	settled.add(&rejected.Topics[0], rejected.Topics[0].Partitions[0], kerr.RebalanceInProgress.Code)
	settled.addToRequest(req)
	require.Len(t, req.Topics, 1)
	require.Len(t, req.Topics[0].Partitions, 2)
	resp := &kmsg.OffsetCommitResponse{Topics: []kmsg.OffsetCommitResponseTopic{{Topic: "t", Partitions: make([]kmsg.OffsetCommitResponseTopicPartition, 1)}}}
	settled.addToResponse(resp)
	require.Len(t, resp.Topics, 1)
	require.EqualValues(t, 3, resp.Topics[0].Partitions[1].Partition)
	require.Error(t, firstCommitError(resp))
}

func TestHighestOfInterleavedRecordsIsCommitted(t *testing.T) {
	c, p := offlineMember(t)
	polled := c.take(0).Records()
	pending, err := c.group.committer.offsetsForRecords([]*kgo.Record{polled[7], {Topic: "t", Partition: 1}, polled[2]})
	require.NoError(t, err)
	require.EqualValues(t, 8, pending[p.Key()].At.Offset)
}

func TestExplicitOffsetOfAnEarlierAssignmentIsRejected(t *testing.T) {
	_, earlier := offlineMember(t)
	c, p := offlineMember(t)
	c.cl = offlineClient(t)
	cr := &commitRequest{committer: &c.group.committer, offsets: pendingOffsets{p.Key(): earlier.CommitFor(kgo.EpochOffset{Epoch: -1, Offset: 5})}}
	require.Equal(t, partition.RejectCommit, cr.actionFor(p.Key(), 5))
}

func TestLeavingDoesNotLimitACommitOfRecords(t *testing.T) {
	c, p := offlineMember(t)
	ctx, cancel := c.group.committer.limitOptional(t.Context(), pendingOffsets{p.Key(): {}}, 0)
	defer cancel()
	require.Same(t, t.Context(), ctx)
}

func TestMixedCommitLeavesToKgoOnlyWhatItHasNotHandled(t *testing.T) {
	for err, final := range map[*kerr.Error]bool{kerr.StaleMemberEpoch: false, kerr.NotCoordinator: true} {
		resp := &kmsg.OffsetCommitResponse{Topics: []kmsg.OffsetCommitResponseTopic{
			{Topic: "t", Partitions: []kmsg.OffsetCommitResponseTopicPartition{{ErrorCode: err.Code}}},
		}}
		require.Equal(t, final, new(commitRequest).settle(commitRequestAt(5), resp), err.Message)
	}
}

func TestOffsetOfALostPartitionIsNoFailureForHealth(t *testing.T) {
	c, p := offlineMember(t)
	c.take(0)
	cm := &c.group.committer
	cr := &commitRequest{committer: cm, offsets: cm.gather(partition.SelectReturned)}
	p.Revoke(true)
	req, resp := commitRequestAt(10), kmsg.NewPtrOffsetCommitResponse()
	cr.keepOwned(req)
	cm.sending.Store(cr) // as the pre-commit function does

	cr.onResponse(func(*Consumer, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error) {})(nil, req, resp, nil)
	require.ErrorIs(t, firstCommitError(resp), kerr.RebalanceInProgress)
	require.NoError(t, cm.failures.Load().Err)
}
