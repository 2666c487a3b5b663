package rcconsumer

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// A leader or log change invalidates a refresh in flight. A seek or eviction
// does not.
func TestStaleEndOffsetsAreDropped(t *testing.T) {
	tests := []struct {
		name       string
		interleave func(*partition)
		want       int64
	}{
		{"no change", func(*partition) {}, 90},
		{"a seek", func(p *partition) { p.seekLocked(7, -1) }, 90},
		{"an eviction", func(p *partition) { p.evictLocked() }, 90},
		{"a new leader", func(p *partition) { p.setLeaderLocked(2, 4) }, 50},
		{"a new epoch", func(p *partition) { p.setLeaderLocked(1, 4) }, 50},
		{"a truncation", func(p *partition) { p.resetEndOffsetsLocked(0, 60) }, -1},
		{"a recreated topic", func(p *partition) { p.restartRecreatedLocked() }, -1},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			c, err := New(kgo.SeedBrokers("127.0.0.1:1"))
			require.NoError(t, err)
			defer c.Close()
			p := c.ensurePartition("t", 0, kgoopt.Offset{At: 0, Epoch: -1})
			p.lock()
			p.setLeaderLocked(1, 3)
			p.updateEndOffsetsLocked(3, 0, 50, 70, time.Now())
			p.pos.UpdatedAt = time.Now().Add(-time.Hour)
			m := refreshTarget{p: p, logVersion: p.logVersion, epoch: 3}
			test.interleave(p)
			p.unlock()
			sentAt := time.Now().Add(-time.Second)
			require.NoError(t, c.applyEndOffsets(m, sentAt, listedOffset{offset: 90}, listedOffset{offset: 95}))
			require.Equal(t, test.want, p.position().LastStableOffset)
			require.Equal(t, test.want == 90, sentAt.Equal(p.position().UpdatedAt), "UpdatedAt is the request time")
			fetchedAt := time.Now()
			p.lock()
			p.pos.UpdatedAt = fetchedAt
			p.unlock()
			require.NoError(t, c.applyEndOffsets(m, sentAt, listedOffset{offset: 90}, listedOffset{offset: 95}))
			require.True(t, fetchedAt.Equal(p.position().UpdatedAt), "a newer Fetch response keeps its UpdatedAt")
		})
	}
}

// A refresh includes each partition that could not wait for the next one.
func TestRefreshBatchesPartitionsByLeader(t *testing.T) {
	c := newConsumer(config{ownOptions: ownOptions{stableInterval: 10 * time.Second}})
	s := newEndOffsetRefresher(c)
	now := time.Now()
	for id, age := range []time.Duration{9 * time.Second, 2 * time.Second, 1 * time.Second} {
		p := c.ensurePartition("t", int32(id), kgoopt.Offset{At: 0, Epoch: -1})
		p.leader = 1
		p.startedAt = now.Add(-time.Hour)
		p.pos.UpdatedAt = now.Add(-age)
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

// An incremental response omits a partition whose high watermark is unchanged,
// but its LSO may still have moved.
func TestOmittedPartitionIsFreshOnlyIfLSOIsUnchanged(t *testing.T) {
	for _, test := range []struct {
		name    string
		opts    []kgo.Opt
		offset  int64
		lso, hw int64
		fresh   bool
	}{
		{"blocked at the last stable offset", nil, 50, 50, 70, true},
		{"read to the end", []kgo.Opt{ReadUncommitted()}, 70, 70, 70, true},
		{"read past an open transaction", []kgo.Opt{ReadUncommitted()}, 70, 50, 70, false},
		{"above the last stable offset", nil, 60, 50, 70, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			c, err := New(append(test.opts, kgo.SeedBrokers("127.0.0.1:1"))...)
			require.NoError(t, err)
			defer c.Close()
			p := c.ensurePartition("t", 0, kgoopt.Offset{At: test.offset, Epoch: -1})
			p.lock()
			defer p.unlock()
			p.updateEndOffsetsLocked(0, 0, test.lso, test.hw, time.Now())
			old := time.Now().Add(-time.Hour)
			p.pos.UpdatedAt = old
			p.handleResponseLocked(omittedResponse(p, test.lso, test.hw), nil)
			require.Equal(t, test.fresh, p.pos.UpdatedAt.After(old))
		})
	}
}

// omittedResponse returns an incremental response that omits p.
func omittedResponse(p *partition, lso, hw int64) *partitionResponse {
	part := kmsg.NewFetchResponseTopicPartition()
	part.LastStableOffset = lso
	part.HighWatermark = hw
	return &partitionResponse{
		fetchResponse: &fetchResponse{FetchResponse: &kmsg.FetchResponse{Version: 13}, plan: new(fetchPlan), incremental: true, received: time.Now()},
		target:        &fetchTarget{p: p, gen: p.cursor.Gen(), offset: p.cursor.Offset()}, part: &part, omitted: true,
	}
}
