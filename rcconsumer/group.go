package rcconsumer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/committrack"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/monitor"
	"example.com/readcommitted/rcconsumer/internal/notify"
)

// group makes the consumer a member of a consumer group. kgo runs the
// membership and nothing else: it joins, beats, fetches committed offsets and
// sends commits. Its callbacks say here which partitions are read, and from
// where; kgo is told that there is nothing to consume, so it never fetches.
type group struct {
	c           *Consumer
	gate        rebalanceGate
	activePolls activePolls
	pollTimer   pollTimer
	committer   committer
	groupTopics
	membership
	ready chan struct{} // closed when callbacks may use the consumer

	// fetchedCommits passes from onOffsetFetch to offsetsFetched,
	// which kgo calls next on the same goroutine.
	fetchedCommits map[partitionKey]fetchedCommit
}

// newGroup returns nil if the options name no group.
func newGroup(c *Consumer) *group {
	if c.cfg.group == "" {
		return nil
	}
	g := &group{c: c, ready: make(chan struct{})}
	g.gate.c, g.committer.c = c, c
	g.pollTimer.g, g.pollTimer.limit = g, c.cfg.maxPollInterval
	return g
}

// isReady reports whether callbacks may use the consumer.
func (g *group) isReady() bool {
	select {
	case <-g.ready:
		return true
	default:
		return false
	}
}

// options go behind the user's, so that they win.
func (g *group) options() []kgo.Opt {
	cfg := &g.c.cfg
	atStart := kgo.NewOffset().AtStart() // stands for "no commit": another start could look like one
	opts := []kgo.Opt{
		kgo.ConsumeStartOffset(atStart), kgo.ConsumeResetOffset(atStart),
		kgo.OnPartitionsAssigned(g.onAssigned),
		kgo.OnOffsetsFetched(g.onOffsetFetch),
		kgo.AdjustFetchOffsetsFn(g.startFetching),
		kgo.OnPartitionsRevoked(g.onRevoked),
		kgo.OnPartitionsLost(g.onLost),
	}
	if cfg.commitMode == commitPlain {
		// With the other modes kgo refuses it; its own auto-commit then finds
		// nothing to commit, since kgo consumes nothing.
		opts = append(opts, kgo.DisableAutoCommit())
	}
	if fn := cfg.onBlocked; fn != nil {
		opts = append(opts, kgo.OnPartitionsCallbackBlocked(func(ctx context.Context, _ *kgo.Client) { fn(ctx, g.c) }))
	}
	return opts
}

// onRevoked ends the reading of partitions that the group takes back.
func (g *group) onRevoked(ctx context.Context, cl *kgo.Client, removed map[string][]int32) {
	<-g.ready
	if len(removed) > 0 && g.pollTimer.expired() {
		g.onLost(ctx, cl, removed)
		return
	}
	g.unassign(g.c.partitionsByID(removed), false, func() {
		if fn := g.c.cfg.onRevoked; fn != nil {
			fn(ctx, g.c, removed)
		} else if g.c.cfg.commitMode.isAutomatic() {
			// The session's context has ended by now.
			g.committer.commitOnRevoke(g.c.cl.Context())
		}
	})
}

// onLost ends the reading of all partitions: they are others' already. kgo may not
// name some that the group was taking back just then.
func (g *group) onLost(ctx context.Context, _ *kgo.Client, removed map[string][]int32) {
	<-g.ready
	g.unassign(g.c.allPartitions(), true, func() {
		if fn := g.c.cfg.onLost; fn != nil {
			fn(ctx, g.c, removed)
		}
	})
}

// unassign drops what is buffered, lets polls return what they have taken, calls last
// with positions as they are then, and forgets the partitions.
func (g *group) unassign(removed []*partition, lost bool, callback func()) {
	for _, p := range removed {
		p.revoke(lost)
	}
	g.activePolls.wait()
	callback()
	for _, p := range g.c.allPartitions() {
		if p.purged() && !slices.Contains(removed, p) {
			removed = append(removed, p)
		}
	}
	for _, p := range removed {
		g.c.release(p)
	}
	g.pollTimer.maybeRejoin()
}

// revoke ends that anything of the partition is handed out. Its offsets can be
// committed until it is released, unless it is lost.
func (p *partition) revoke(lost bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clearBufferLocked()
	p.stopLocked()
	p.revoked = true
	p.lost = lost
}

// purged reports whether the caller purged the partition's topic, and no
// rebalance has followed yet.
func (p *partition) purged() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.revoked && !p.lost
}

// close leaves the group, with the consumer still running: the last revoke may
// commit.
func (g *group) close() { _ = g.leave() } // kgo logs why; Close has no error to return

// limitCloseWait bounds how long Close waits for AllowRebalance, until the returned
// function is called: after a client's context has ended it is the client's own
// Close that waits.
func (g *group) limitCloseWait() (stop func()) {
	if !g.c.cfg.blockOnPoll {
		return func() {}
	}
	limit := g.c.cfg.rebalanceTimeout
	timer := time.AfterFunc(limit, func() {
		g.c.report.log(kgo.LogLevelWarn, "closing waited for AllowRebalance for as long as a group waits for its members, and goes on without", "waited", limit)
		g.c.AllowRebalance()
	})
	return func() { timer.Stop() }
}

// GroupMetadata returns the member ID and generation (KIP-848: member epoch), as
// kgo.Client.GroupMetadata does: "" and -1 without a group.
func (c *Consumer) GroupMetadata() (memberID string, generation int32) { return c.cl.GroupMetadata() }

// ForceRebalance makes the member join its group again, as
// kgo.Client.ForceRebalance does.
func (c *Consumer) ForceRebalance() { c.cl.ForceRebalance() }

// LeaveGroup leaves the group and waits for it, errors are dropped; see
// [Consumer.LeaveGroupContext].
func (c *Consumer) LeaveGroup() { _ = c.LeaveGroupContext(c.cl.Context()) }

// LeaveGroupContext leaves the group: the last revoke is called, with its
// commits, and nothing more is handed out. Polls go on waiting. It does nothing
// without a group. A nil context does not wait. Do not call it with another
// context from a callback of the group, which it would wait for. With a context
// that has ended the coordinator is not waited for, and Close is quick.
func (c *Consumer) LeaveGroupContext(ctx context.Context) error {
	if c.group != nil {
		c.group.recordLeaving(ctx)
	}
	err := c.cl.LeaveGroupContext(ctx)
	if c.group != nil {
		c.group.releaseAfterLeave()
	}
	return err
}

// leaveHeadStart is how long nobody waits for the end of a membership after
// LeaveGroupContext was called with a context that had ended, not to wait for
// the coordinator: of several calls kgo heeds the context of the one that comes
// first, each on a goroutine of its own.
const leaveHeadStart = 100 * time.Millisecond

// leave leaves the group, if that has not been done, and waits until it is.
func (g *group) leave() error {
	ctx := g.c.cl.Context()
	if called := g.quickLeaveAt.Get(g.c.monitor.Start); !called.IsZero() {
		notify.Sleep(ctx, leaveHeadStart-time.Since(called), nil)
	}
	return g.c.cl.LeaveGroupContext(ctx)
}

// releaseAfterLeave ends the reading of what kgo has named to no callback: a
// partition that the group was taking back when this member left. It does not
// wait for that.
func (g *group) releaseAfterLeave() {
	g.c.mu.Lock()
	defer g.c.mu.Unlock()
	if g.c.closed { // Close does the same
		return
	}
	g.c.clientWG.Go(func() {
		_ = g.leave()
		g.recordLeft()
		for _, p := range g.c.allPartitions() {
			g.c.release(p)
		}
	})
}

// AllowRebalance lets a rebalance that waited for the records of earlier polls
// go on, under kgo.BlockRebalanceOnPoll; it does nothing otherwise. It speaks
// for all polls that have returned, of all goroutines.
func (c *Consumer) AllowRebalance() {
	if c.group != nil {
		c.group.gate.allow()
	}
}

// onAssigned makes the new partitions known, so that the user can seek in them.
// Reading begins with offsetsFetched.
func (g *group) onAssigned(ctx context.Context, _ *kgo.Client, added map[string][]int32) {
	<-g.ready
	for topic, ids := range added {
		for _, id := range ids {
			g.addPartition(topic, id)
		}
	}
	if g.joinedAt.IsSet() {
		// A member that read no partition of a topic does not notice its recreation.
		// kgo needs the new ID to fetch offsets, and the partition count to assign.
		g.c.cl.ForceMetadataRefresh()
	}
	g.recordJoined()
	if fn := g.c.cfg.onAssigned; fn != nil {
		fn(ctx, g.c, added)
	}
	if len(added) == 0 {
		g.c.monitor.SessionStarted()
	} else {
		g.beginOffsetFetch() // what kgo does next
	}
}

// fetchedCommit is the part of an OffsetFetch response that kgo.Offset lacks.
type fetchedCommit struct {
	metadata *string
	topicID  [16]byte // zero if the offsets were fetched by name
}

// minOffsetFetchByID is the first OffsetFetch version with topic IDs.
const minOffsetFetchByID = 10

// onOffsetFetch records the metadata of the group's commits and calls the
// application's OnOffsetsFetched.
func (g *group) onOffsetFetch(ctx context.Context, _ *kgo.Client, resp *kmsg.OffsetFetchResponse) error {
	<-g.ready
	g.endOffsetFetch() // the callbacks that follow may be slow
	g.fetchedCommits = make(map[partitionKey]fetchedCommit)
	for _, rg := range resp.Groups {
		for _, t := range rg.Topics {
			if resp.Version < minOffsetFetchByID {
				t.TopicID = noTopicID
			}
			for _, rp := range t.Partitions {
				g.fetchedCommits[partitionKey{topic: t.Topic, partition: rp.Partition}] = fetchedCommit{rp.Metadata, t.TopicID}
			}
		}
	}
	if fn := g.c.cfg.onFetched; fn != nil {
		return fn(ctx, g.c, resp)
	}
	return nil
}

// startFetching begins to read partitions: at the group's commits, or where the
// options say. Partitions that are read already were taken out and assigned
// anew: they begin anew too. Nothing is left for kgo to consume.
func (g *group) startFetching(ctx context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	fetched := make(map[partitionKey]bool)
	committed := make(map[partitionKey]kgo.EpochOffset)
	for topic, ps := range offsets {
		for id, o := range ps {
			fetched[partitionKey{topic: topic, partition: id}] = true
			if eo := o.EpochOffset(); eo.Offset >= 0 {
				committed[partitionKey{topic: topic, partition: id}] = kgo.EpochOffset{Epoch: eo.Epoch, Offset: eo.Offset}
			} else {
				ps[id] = g.c.cfg.rawStart
			}
		}
	}
	if fn := g.c.cfg.adjust; fn != nil {
		adjusted, err := fn(ctx, offsets)
		if err != nil {
			return nil, err
		}
		offsets = adjusted
	}
	for topic, ps := range offsets {
		if !g.c.cfg.regex && !g.isWanted(topic) { // purged since; a pattern finds it again
			continue
		}
		for id, o := range ps {
			at, ok := committed[partitionKey{topic: topic, partition: id}]
			if !ok {
				at = committrack.NoOffset
			}
			start := kgoopt.ParseOffset(o)
			start.Stored = ok || o != g.c.cfg.rawStart
			g.startPartition(topic, id, start, at)
		}
	}
	g.stopUninitialized(fetched)
	g.c.monitor.SessionStarted()
	g.c.meta.refreshNow()
	return nil, nil //nolint:nilnil // an empty map: kgo has nothing to consume
}

// stopUninitialized ends the wait for the group's offset where none will come: the
// coordinator refused it, or the user's function left the partition out. It is
// read once somebody seeks in it.
func (g *group) stopUninitialized(fetched map[partitionKey]bool) {
	for _, p := range g.c.allPartitions() {
		if !fetched[p.key()] {
			p.recordMissingGroupOffset()
		}
		if p.initialize(kgoopt.Offset{At: kgoopt.AwaitSeek}, committrack.NoOffset) {
			g.c.route(p)
		}
	}
}

// startPartition begins to read one partition.
func (g *group) startPartition(topic string, id int32, start kgoopt.Offset, committed kgo.EpochOffset) {
	c := g.c
	g.pollTimer.start()
	p := g.addPartition(topic, id)
	if !p.initialize(start, committed) { // it is read already
		c.release(p)
		p = g.addPartition(topic, id)
		p.initialize(start, committed)
	}
	fetched := g.fetchedCommits[p.key()]
	p.setCommitMetadata(fetched.metadata)
	c.checkTopicID(p, fetched.topicID) // the offset is valid in this topic only
	c.route(p)
	if start.At == kgoopt.AtCommitted && p.isStopped() {
		c.injectError(topic, id, fmt.Errorf("topic %s partition %d: %w", topic, id, errNoCommittedOffset))
	}
}

// addPartition makes a partition known that waits for the group's offset.
func (g *group) addPartition(topic string, id int32) *partition {
	return g.c.ensurePartition(topic, id, kgoopt.Offset{At: kgoopt.AwaitGroup})
}

func (p *partition) isStopped() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state == stateStopped
}

// initialize ends the wait for the group's offsets, unless it has ended before. A
// seek that came meanwhile wins.
func (p *partition) initialize(start kgoopt.Offset, committed kgo.EpochOffset) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state != stateInitializing {
		return false
	}
	p.state = stateAwaitReset
	p.startedAt = time.Now()
	p.pos.Committed = committed.Offset
	if at, ok := start.Exact(); p.pendingSeek != nil || ok && at == committed.Offset {
		// Elsewhere, by the user's kgo.AdjustFetchOffsetsFn, the group's
		// commit is not what reading goes on from, and the next commit may
		// go back behind it.
		p.tracker.SetCommitted(committed)
	}
	switch {
	case p.pendingSeek != nil:
		p.userSeekLocked(*p.pendingSeek)
	case start.At == kgoopt.AtCommitted:
		p.stopWithErrorLocked(errNoCommittedOffset)
	case start.At == kgoopt.AwaitSeek:
		p.stopLocked()
	default:
		p.startAtLocked(start)
	}
	return true
}

// recordMissingGroupOffset stops a partition for which the group named no offset: what it said of
// it was an error.
func (p *partition) recordMissingGroupOffset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state == stateInitializing && p.pendingSeek == nil {
		p.failures.stopped.Fail(errNoGroupOffset, time.Now())
	}
}

// membership is what a group's member has come to.
type membership struct {
	joinedAt         monitor.AtomicTime // the first time
	leaveStartedAt   monitor.AtomicTime // LeaveGroup was called, or the member gave up
	quickLeaveAt     monitor.AtomicTime // LeaveGroupContext was called with a context that had ended
	leftAt           monitor.AtomicTime // it is done
	offsetFetchSince monitor.AtomicTime // since when the group has not said where to begin; unset if it has
	lastOffsetFetch  monitor.AtomicTime // when it was asked last
}

// errNoGroupOffset stops a partition for which the group named no offset.
var errNoGroupOffset = errors.New("the group gave no offset to begin at")

// recordJoined notes that the member has joined.
func (g *group) recordJoined() {
	if !g.joinedAt.IsSet() {
		g.joinedAt.Set(g.c.monitor.Start, time.Now())
	}
}

// recordLeaving and gone note that the member leaves for good, and that it has left.
func (g *group) recordLeaving(ctx context.Context) {
	now := time.Now()
	if !g.leaveStartedAt.IsSet() {
		g.leaveStartedAt.Set(g.c.monitor.Start, now)
	}
	if ctx != nil && ctx.Err() != nil && !g.quickLeaveAt.IsSet() {
		g.quickLeaveAt.Set(g.c.monitor.Start, now)
	}
}

func (g *group) recordLeft() { g.leftAt.Set(g.c.monitor.Start, time.Now()) }

// beginOffsetFetch notes that the group is about to say where to begin. An attempt that
// follows a failed one goes on with it.
func (g *group) beginOffsetFetch() {
	base, now := g.c.monitor.Start, time.Now()
	if latest := g.lastOffsetFetch.Get(base); !g.offsetFetchSince.IsSet() || now.Sub(latest) > monitor.StableSessionAge {
		g.offsetFetchSince.Set(base, now)
	}
	g.lastOffsetFetch.Set(base, now)
	g.c.monitor.SetFetchingOffsets(true)
}

// endOffsetFetch notes that the group has said where to begin.
func (g *group) endOffsetFetch() {
	g.offsetFetchSince.Clear()
	g.c.monitor.SetFetchingOffsets(false)
}

// offsetFetchPending is since when the group has not said where to begin, if that is
// long ago.
func (g *group) offsetFetchPending(now time.Time) (since time.Time, overdue bool) {
	since = g.offsetFetchSince.Get(g.c.monitor.Start)
	return since, !since.IsZero() && now.Sub(since) > slowOffsetFetchAfter
}
