package rcconsumer

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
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
