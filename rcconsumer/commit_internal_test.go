package rcconsumer

import (
	"context"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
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

// A commit can wait for another commit or a rebalance, and be superseded
// meanwhile.
func TestDelayedCommitDoesNotRewind(t *testing.T) {
	commit := func(offset int64) func(*partition) {
		return func(p *partition) { p.recordCommit(kgo.EpochOffset{Epoch: -1, Offset: offset}, nil, 0) }
	}
	seek := func(p *partition) { p.userSeekLocked(kgo.EpochOffset{Epoch: -1, Offset: 2}) }
	tests := []struct {
		name              string
		interleave        func(*partition)
		exact, auto, sent bool
	}{
		{"no change", func(*partition) {}, false, true, true},
		{"lower offset committed", commit(3), false, true, true},
		{"same offset committed", commit(5), false, false, true},
		{"higher offset committed before auto-commit", commit(8), false, true, false},
		{"higher offset committed before manual commit", commit(8), false, false, false},
		{"higher offset committed before explicit offset", commit(8), true, false, true},
		{"seek before auto-commit", seek, false, true, false},
		{"seek before manual commit", seek, false, false, true},
		{"partition lost", func(p *partition) { p.revoke(true) }, true, false, false},
		{"partition being revoked", func(p *partition) { p.revoke(false) }, false, true, true},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			c := newConsumer(config{group: "g"})
			p := c.ensurePartition("t", 0, kgoopt.Offset{Epoch: -1})
			p.group.tracker.AddReturned(0, 9, 1, -1)
			cr := &commitRequest{committer: &c.group.committer, auto: test.auto, offsets: pendingOffsets{
				partitionKey{topic: "t"}: {p: p, at: kgo.EpochOffset{Epoch: -1, Offset: 5}, exact: test.exact},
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
	c := newConsumer(config{group: "g", requestTimeout: time.Second})
	cl, err := kgo.NewClient(kgo.Dialer(func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }))
	require.NoError(t, err)
	t.Cleanup(cl.Close)
	c.cl = cl
	c.group.committer.verifier.recordVersion(minOffsetCommitByID)
	for i, id := range []topicid.ID{oldTopicID, newTopicID} {
		c.groupTopics.observe("t", id)
		p := c.ensurePartition("t", int32(i), kgoopt.Offset{Epoch: -1})
		p.topicID.Observe(id, time.Now())
		p.pos.Next = 2
		if slices.Contains(returned, p.id) {
			p.group.tracker.BeginProcessing(kgo.EpochOffset{Epoch: -1})
			p.group.tracker.AddReturned(0, 1, -1, -1)
		}
	}
	return c
}

func TestOldOffsetIsNotCommittedUnderTheIDOfAnotherPartition(t *testing.T) {
	cm := &memberOfRecreatedTopic(t, 0, 1).group.committer
	cr := &commitRequest{committer: cm, offsets: cm.uncommitted()}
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
	require.Contains(t, txn.offsets, partitionKey{topic: "t", partition: 1})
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
