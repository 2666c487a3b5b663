package rcconsumer

import (
	"cmp"
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/rcconsumer/internal/notify"
	"example.com/readcommitted/rcconsumer/internal/partition"
)

// A full buffer or a pause leaves partitions out of Fetch requests. If one was fetched up to its end
// offset, Position.CaughtUp depends on whether that has moved. ListOffsets tells, and needs no room in the
// buffer. It is repeated until the partition has a backlog or is fetched again.

const (
	// listInterval is the pause between those requests. Each partition adds listIntervalPerPartition,
	// which bounds the broker's work.
	listInterval             = partition.MaxEndsAge / 2
	listIntervalPerPartition = 100 * time.Microsecond
	// slowListInterval is the longest pause. It follows a failure, and applies if the application has not
	// polled for inactiveAfter.
	slowListInterval = 250 * time.Millisecond
	// inactiveAfter also ends the requests for a paused partition, counted from its pause or the last delivery.
	inactiveAfter = 30 * time.Second
	// idleAfter is how long polls find no records before the consumer counts as idle.
	idleAfter = time.Second
)

// listLeftOut runs until ctx is done. A signal on f.leftOut makes it look for such partitions.
func (f *fetcher) listLeftOut(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-f.leftOut:
		}
		for pause := listInterval; pause > 0; pause = f.listLeftOutOnce(ctx) {
			contexts.Sleep(ctx, pause)
		}
	}
}

// listLeftOutOnce returns the pause before the next call, or 0 if no partition needs one.
func (f *fetcher) listLeftOutOnce(ctx context.Context) time.Duration {
	c, now := f.c, time.Now()
	since, lastPoll, lastDelivery := f.waitingSince.Get(c.monitor.Start), c.activity.lastPoll(now), c.activity.lastDelivery()
	state := partition.LeftOut{
		Waiting: !since.IsZero() && now.Sub(since) >= listInterval,
		Idle:    c.budget.Buffered() == 0 && lastPoll.Sub(lastDelivery) >= idleAfter,
	}
	if now.Sub(lastDelivery) < inactiveAfter {
		state.MaxPause = inactiveAfter
	}

	byLeader := make(map[int32][]partition.EndOffsetsQuery)
	for _, p := range f.Partitions() {
		if q, due := p.LeftOutQuery(now, state); due {
			byLeader[q.Leader] = append(byLeader[q.Leader], q)
		}
	}
	if len(byLeader) == 0 || ctx.Err() != nil {
		return 0
	}

	pause := listInterval
	for leader, targets := range byLeader {
		pause += time.Duration(len(targets)) * listIntervalPerPartition
		retrying := f.Failing() && !state.Waiting // more failures would only cause more dials and Metadata requests
		if retrying || !f.listEnds(ctx, leader, targets) {
			pause = slowListInterval
		}
	}

	if now.Sub(lastPoll) >= inactiveAfter {
		return slowListInterval
	}
	return min(pause, slowListInterval)
}

// listEnds refreshes the end offsets for the isolation level, and reports whether it got them all. As
// after a failed Fetch, an outage does not outdate them: a loop may never call CaughtUp again.
func (f *fetcher) listEnds(ctx context.Context, leader int32, targets []partition.EndOffsetsQuery) (ok bool) {
	c := f.c
	isolation := broker.ReadCommitted
	if c.cfg.readUncommitted {
		isolation = broker.ReadUncommitted
	}
	ends, err := c.listOffsetsBackground(ctx, leader, isolation, latestOffsetsOf(targets))
	if err != nil {
		c.report.log(kgo.LogLevelDebug, "ListOffsets for end offsets failed", "broker", leader, "err", err)
	}

	ok = true
	for _, target := range targets {
		p := target.Partition
		end := ends[p.Key()]
		if failure := cmp.Or(err, end.Err); failure != nil {
			ok = false
			// No retry will confirm the old end offset, so CaughtUp must not rely on it.
			if broker.IsPermanent(failure) {
				p.Outdate()
			}
		} else if backlog := p.ApplyEnd(target, end.Offset); backlog {
			notify.Signal(f.wake) // it may now be worth an eviction
		}
	}
	return ok
}
