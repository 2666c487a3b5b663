package rcconsumer

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// These tests play the part of a release of kgo that commits in another way.

func newIdleCommitter(t *testing.T) *committer {
	c, err := New(kgo.ConsumerGroup("g")) // without topics, it never connects
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return &c.group.committer
}

func TestCommitWithoutItsPreCommitFunctionIsAnError(t *testing.T) {
	cm := newIdleCommitter(t)
	cr := &commitRequest{committer: cm, offsets: pendingOffsets{{Topic: "t"}: {}}}
	var result error
	respond := cr.onResponse(func(_ *Consumer, _ *kmsg.OffsetCommitRequest, _ *kmsg.OffsetCommitResponse, err error) { result = err })
	respond(nil, kmsg.NewPtrOffsetCommitRequest(), kmsg.NewPtrOffsetCommitResponse(), nil)
	require.ErrorContains(t, result, "without calling the function of PreCommitFnContext")
	require.Equal(t, result, cm.c.PollFetches(t.Context()).Err())
}

func TestCommitBesideAnotherIsNotSent(t *testing.T) {
	cm := newIdleCommitter(t)
	prepare := func(cr *commitRequest) error {
		return kgoopt.PreCommitFnOf(cr.context(t.Context()))(kmsg.NewPtrOffsetCommitRequest())
	}
	finish := func(cr *commitRequest) {
		ignore := func(*Consumer, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error) {}
		cr.onResponse(ignore)(nil, kmsg.NewPtrOffsetCommitRequest(), kmsg.NewPtrOffsetCommitResponse(), nil)
	}
	first := &commitRequest{committer: cm}
	second := &commitRequest{committer: cm}
	require.NoError(t, prepare(first))
	require.ErrorContains(t, prepare(second), "two commits at once")
	finish(first)
	require.NoError(t, prepare(second))
	finish(second)
}
