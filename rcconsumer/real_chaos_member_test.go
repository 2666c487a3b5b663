package rcconsumer_test

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// assigned starts an assignmentRun for each partition at its committed offset.
func (m *groupMember) assigned(_ context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	m.g.mu.Lock()
	defer m.g.mu.Unlock()
	for p, o := range offsets[m.g.x.topic] {
		s := &assignmentRun{member: m.name, start: max(o.EpochOffset().Offset, 0)} // 0 if there is no commit
		m.current[p] = s
		m.g.history[p] = append(m.g.history[p], s)
	}
	return offsets, nil
}

func (m *groupMember) revoked(ctx context.Context, c *rcconsumer.Consumer, revoked map[string][]int32) {
	switch m.style {
	case commitAfterPolls:
		m.commit(ctx, c)
	case commitMarked:
		if err := c.CommitMarkedOffsets(ctx); err != nil {
			m.g.x.t.Logf("%s: commit marks: %v", m.name, err)
		}
	default: // auto-commit
	}
	m.lost(ctx, c, revoked)
}

func (m *groupMember) lost(_ context.Context, _ *rcconsumer.Consumer, revoked map[string][]int32) {
	m.g.mu.Lock()
	defer m.g.mu.Unlock()
	for _, p := range revoked[m.g.x.topic] {
		delete(m.current, p)
	}
}

func (m *groupMember) commit(ctx context.Context, c *rcconsumer.Consumer) {
	if err := c.CommitUncommittedOffsets(ctx); err != nil && ctx.Err() == nil {
		m.g.x.t.Logf("%s: commit: %v", m.name, err)
	}
}

// run is the poll loop. It allows a rebalance only after recording the polled
// records.
func (m *groupMember) run(ctx context.Context) {
	for polls := 1; ctx.Err() == nil; polls++ {
		soon, cancel := context.WithTimeout(ctx, time.Second)
		fetches := m.c.PollRecords(soon, 500)
		cancel()
		m.record(ctx, fetches)
		idle := fetches.NumRecords() == 0
		switch {
		case m.style == commitMarked:
			m.c.MarkCommitRecords(fetches.Records()...)
		case m.style == commitAfterPolls && (polls%5 == 0 || idle):
			m.commit(ctx, m.c)
		}
		m.c.AllowRebalance()
	}
}

func (m *groupMember) record(ctx context.Context, fetches kgo.Fetches) {
	fetches.EachError(func(_ string, partition int32, err error) {
		var session *kgo.ErrGroupSession
		switch {
		case ctx.Err() != nil, errors.Is(err, context.DeadlineExceeded) && partition < 0: // poll cancelled or timed out
		case errors.As(err, &session): // coordinator unavailable
			m.g.x.t.Logf("%s: %v", m.name, err)
		default:
			m.g.x.errorf("%s: partition %d: %v", m.name, partition, err)
		}
	})
	m.g.mu.Lock()
	defer m.g.mu.Unlock()
	fetches.EachRecord(func(r *kgo.Record) {
		s := m.current[r.Partition]
		if s == nil {
			m.g.x.errorf("%s: partition %d offset %d: delivered without an assignment", m.name, r.Partition, r.Offset)
			return
		}
		m.g.x.recordDelivery(s, r)
	})
}

func (m *groupMember) leave() {
	m.cancel()
	m.wg.Wait()
	m.c.CloseAllowingRebalance()
}
