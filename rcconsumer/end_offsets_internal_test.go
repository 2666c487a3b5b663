package rcconsumer

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// A refresh includes each partition that could not wait for the next one.
func TestRefreshBatchesPartitionsByLeader(t *testing.T) {
	c := newConsumer(config{ownOptions: ownOptions{stableInterval: 10 * time.Second}})
	s := newEndOffsetRefresher(c)
	c.closed = true // so that a leader starts no fetcher
	now := time.Now().Add(time.Hour)
	for id, age := range []time.Duration{9 * time.Second, 2 * time.Second, 1 * time.Second} {
		p := c.ensurePartition("t", int32(id), kgoopt.Offset{At: 0, Epoch: -1})
		p.SetLeader(1, -1)
		p.ApplyEndOffsets(p.EndOffsetsQuery(now, now), now.Add(-age), 0, 0)
	}
	due, _ := s.due(now)
	require.Len(t, due[1], 2, "the freshest partition can wait another eight seconds")
	due, next := s.due(now.Add(time.Hour))
	require.Empty(t, due, "only one refresh may be in flight")
	require.Equal(t, 8*time.Second, next)

	s.done(1, now, nil)
	due, next = s.due(now.Add(time.Second))
	require.Empty(t, due)
	require.Equal(t, 7*time.Second, next, "eight seconds after the last refresh")
	due, _ = s.due(now.Add(8 * time.Second))
	require.Len(t, due[1], 3)
}
