package rcconsumer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// group makes the consumer a member of a consumer group. kgo runs the
// membership and nothing else: it joins, beats, fetches committed offsets and
// sends commits. Its callbacks say here which partitions are read, and from
// where; kgo is told that there is nothing to consume, so it never fetches.
type group struct {
	c       *Consumer
	gate    gate
	taking  taking
	guard   stuckGuard
	commits commits
	renewals
	membership
	ready chan struct{} // closed when callbacks may use the consumer

	// fetchedCommits passes from onOffsetFetch to offsetsFetched,
	// which kgo calls next on the same goroutine.
	fetchedCommits map[key]fetchedCommit
}

// newGroup returns nil if the options name no group.
func newGroup(c *Consumer) *group {
	if c.cfg.group == "" {
		return nil
	}
	g := &group{c: c, ready: make(chan struct{})}
	g.gate.c, g.commits.c = c, c
	g.guard.g, g.guard.limit = g, c.cfg.maxPollInterval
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
		kgo.OnPartitionsAssigned(g.assigned),
		kgo.OnOffsetsFetched(g.onOffsetFetch),
		kgo.AdjustFetchOffsetsFn(g.offsetsFetched),
		kgo.OnPartitionsRevoked(g.revoked),
		kgo.OnPartitionsLost(g.lost),
	}
	if cfg.commitMode == commitPlain {
		// With the other modes kgo refuses it; its own auto-commit then finds
		// nothing to commit, since kgo consumes nothing.
		opts = append(opts, kgo.DisableAutoCommit())
	}
	if fn := cfg.blocked; fn != nil {
		opts = append(opts, kgo.OnPartitionsCallbackBlocked(func(ctx context.Context, _ *kgo.Client) { fn(ctx, g.c) }))
	}
	return opts
}

// revoked ends the reading of partitions that the group takes back.
func (g *group) revoked(ctx context.Context, cl *kgo.Client, gone map[string][]int32) {
	<-g.ready
	if len(gone) > 0 && g.guard.stuck() {
		g.lost(ctx, cl, gone)
		return
	}
	g.end(g.c.partitionsByID(gone), false, func() {
		if fn := g.c.cfg.revoked; fn != nil {
			fn(ctx, g.c, gone)
		} else if g.c.cfg.commitMode.byItself() {
			// The session's context has ended by now.
			g.commits.last(g.c.cl.Context())
		}
	})
}

// lost ends the reading of all partitions: they are others' already. kgo may not
// name some that the group was taking back just then.
func (g *group) lost(ctx context.Context, _ *kgo.Client, gone map[string][]int32) {
	<-g.ready
	g.end(g.c.allPartitions(), true, func() {
		if fn := g.c.cfg.lost; fn != nil {
			fn(ctx, g.c, gone)
		}
	})
}

// end drops what is buffered, lets polls return what they have taken, calls last
// with positions as they are then, and forgets the partitions.
func (g *group) end(gone []*partition, lost bool, last func()) {
	for _, p := range gone {
		p.leave(lost)
	}
	g.taking.wait()
	last()
	for _, p := range g.c.allPartitions() {
		if p.purged() && !slices.Contains(gone, p) {
			gone = append(gone, p)
		}
	}
	for _, p := range gone {
		g.c.release(p)
	}
	g.guard.comeBack()
}

// leave ends that anything of the partition is handed out. Its offsets can be
// committed until it is released, unless it is lost.
func (p *partition) leave(lost bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropLocked()
	p.restLocked()
	p.leaving = true
	p.lost = lost
}

// purged reports whether the caller purged the partition's topic, and no
// rebalance has followed yet.
func (p *partition) purged() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.leaving && !p.lost
}

// close leaves the group, with the consumer still running: the last revoke may
// commit.
func (g *group) close() { _ = g.leave() } // kgo logs why; Close has no error to return

// bound bounds how long Close waits for AllowRebalance, until the returned
// function is called: after a client's context has ended it is the client's own
// Close that waits.
func (g *group) bound() (closed func()) {
	if !g.c.cfg.blockOnPoll {
		return func() {}
	}
	limit := g.c.cfg.rebalanceTimeout
	late := time.AfterFunc(limit, func() {
		g.c.report.log(kgo.LogLevelWarn, "closing waited for AllowRebalance for as long as a group waits for its members, and goes on without", "waited", limit)
		g.c.AllowRebalance()
	})
	return func() { late.Stop() }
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
		c.group.leaving(ctx)
	}
	err := c.cl.LeaveGroupContext(ctx)
	if c.group != nil {
		c.group.afterLeaving()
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
	if called := g.hurries.get(g.c.watch.began); !called.IsZero() {
		sleep(ctx, leaveHeadStart-time.Since(called), nil)
	}
	return g.c.cl.LeaveGroupContext(ctx)
}

// afterLeaving ends the reading of what kgo has named to no callback: a
// partition that the group was taking back when this member left. It does not
// wait for that.
func (g *group) afterLeaving() {
	g.c.mu.Lock()
	defer g.c.mu.Unlock()
	if g.c.closed { // Close does the same
		return
	}
	g.c.last.Go(func() {
		_ = g.leave()
		g.gone()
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

// assigned makes the new partitions known, so that the user can seek in them.
// Reading begins with offsetsFetched.
func (g *group) assigned(ctx context.Context, _ *kgo.Client, added map[string][]int32) {
	<-g.ready
	for topic, ids := range added {
		for _, id := range ids {
			g.await(topic, id)
		}
	}
	if g.joined.isSet() {
		// A member that read no partition of a topic does not notice its recreation.
		// kgo needs the new ID to fetch offsets, and the partition count to assign.
		g.c.cl.ForceMetadataRefresh()
	}
	g.joins()
	if fn := g.c.cfg.assigned; fn != nil {
		fn(ctx, g.c, added)
	}
	if len(added) == 0 {
		g.c.watch.SessionStarted()
	} else {
		g.asks() // what kgo does next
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
	g.named() // the callbacks that follow may be slow
	g.fetchedCommits = make(map[key]fetchedCommit)
	for _, rg := range resp.Groups {
		for _, t := range rg.Topics {
			if resp.Version < minOffsetFetchByID {
				t.TopicID = noTopicID
			}
			for _, rp := range t.Partitions {
				g.fetchedCommits[key{topic: t.Topic, partition: rp.Partition}] = fetchedCommit{rp.Metadata, t.TopicID}
			}
		}
	}
	if fn := g.c.cfg.fetched; fn != nil {
		return fn(ctx, g.c, resp)
	}
	return nil
}

// offsetsFetched begins to read partitions: at the group's commits, or where the
// options say. Partitions that are read already were taken out and assigned
// anew: they begin anew too. Nothing is left for kgo to consume.
func (g *group) offsetsFetched(ctx context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	fetched := make(map[key]bool)
	committed := make(map[key]kgo.EpochOffset)
	for topic, ps := range offsets {
		for id, o := range ps {
			fetched[key{topic: topic, partition: id}] = true
			if eo := o.EpochOffset(); eo.Offset >= 0 {
				committed[key{topic: topic, partition: id}] = kgo.EpochOffset{Epoch: eo.Epoch, Offset: eo.Offset}
			} else {
				ps[id] = g.c.cfg.startAsSet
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
		if !g.c.cfg.regex && !g.wanted(topic) { // purged since; a pattern finds it again
			continue
		}
		for id, o := range ps {
			at, ok := committed[key{topic: topic, partition: id}]
			if !ok {
				at = noOffset
			}
			start := specOf(o)
			start.stored = ok || o != g.c.cfg.startAsSet
			g.begin(topic, id, start, at)
		}
	}
	g.leftOut(fetched)
	g.c.watch.SessionStarted()
	g.c.meta.refreshNow()
	return nil, nil //nolint:nilnil // an empty map: kgo has nothing to consume
}

// leftOut ends the wait for the group's offset where none will come: the
// coordinator refused it, or the user's function left the partition out. It is
// read once somebody seeks in it.
func (g *group) leftOut(fetched map[key]bool) {
	for _, p := range g.c.allPartitions() {
		if !fetched[p.key()] {
			p.unnamed()
		}
		if p.started(offsetSpec{at: atNowhere}, noOffset) {
			g.c.place(p)
		}
	}
}

// begin begins to read one partition.
func (g *group) begin(topic string, id int32, start offsetSpec, committed kgo.EpochOffset) {
	c := g.c
	g.guard.starts()
	p := g.await(topic, id)
	if !p.started(start, committed) { // it is read already
		c.release(p)
		p = g.await(topic, id)
		p.started(start, committed)
	}
	fetched := g.fetchedCommits[p.key()]
	p.setCommitMetadata(fetched.metadata)
	c.identify(p, fetched.topicID) // the offset is valid in this topic only
	c.place(p)
	if start.at == atCommitted && p.rests() {
		c.inject(topic, id, fmt.Errorf("topic %s partition %d: %w", topic, id, errNoCommittedOffset))
	}
}

// await makes a partition known that waits for the group's offset.
func (g *group) await(topic string, id int32) *partition {
	return g.c.ensure(topic, id, offsetSpec{at: atAssigned})
}

func (p *partition) rests() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.phase == resting
}

// started ends the wait for the group's offsets, unless it has ended before. A
// seek that came meanwhile wins.
func (p *partition) started(start offsetSpec, committed kgo.EpochOffset) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.phase != assigned {
		return false
	}
	p.phase = awaiting
	p.began = time.Now()
	p.pos.Committed = committed.Offset
	if at, ok := start.exact(); p.sought != nil || ok && at == committed.Offset {
		// Elsewhere, by the user's kgo.AdjustFetchOffsetsFn, the group's
		// commit is not what reading goes on from, and the next commit may
		// go back behind it.
		p.progress.SetCommitted(committed)
	}
	switch {
	case p.sought != nil:
		p.soughtLocked(*p.sought)
	case start.at == atCommitted:
		p.stopLocked(errNoCommittedOffset)
	case start.at == atNowhere:
		p.restLocked()
	default:
		p.beginLocked(start)
	}
	return true
}

// unnamed stops a partition for which the group named no offset: what it said of
// it was an error.
func (p *partition) unnamed() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.phase == assigned && p.sought == nil {
		p.ails.stopped.failed(errNoGroupOffset, time.Now())
	}
}

// membership is what a group's member has come to.
type membership struct {
	joined  moment // the first time
	leaves  moment // LeaveGroup was called, or the member gave up
	hurries moment // LeaveGroupContext was called with a context that had ended
	left    moment // it is done
	asking  moment // since when the group has not said where to begin; unset if it has
	asked   moment // when it was asked last
}

// errNoGroupOffset stops a partition for which the group named no offset.
var errNoGroupOffset = errors.New("the group gave no offset to begin at")

// joins notes that the member has joined.
func (g *group) joins() {
	if !g.joined.isSet() {
		g.joined.set(g.c.watch.began, time.Now())
	}
}

// leaving and gone note that the member leaves for good, and that it has left.
func (g *group) leaving(ctx context.Context) {
	now := time.Now()
	if !g.leaves.isSet() {
		g.leaves.set(g.c.watch.began, now)
	}
	if ctx != nil && ctx.Err() != nil && !g.hurries.isSet() {
		g.hurries.set(g.c.watch.began, now)
	}
}

func (g *group) gone() { g.left.set(g.c.watch.began, time.Now()) }

// asks notes that the group is about to say where to begin. An attempt that
// follows a failed one goes on with it.
func (g *group) asks() {
	began, now := g.c.watch.began, time.Now()
	if latest := g.asked.get(began); !g.asking.isSet() || now.Sub(latest) > sessionProof {
		g.asking.set(began, now)
	}
	g.asked.set(began, now)
	g.c.watch.SetFetchingOffsets(true)
}

// named notes that the group has said where to begin.
func (g *group) named() {
	g.asking.unset()
	g.c.watch.SetFetchingOffsets(false)
}

// unanswered is since when the group has not said where to begin, if that is
// long ago.
func (g *group) unanswered(now time.Time) (since time.Time, long bool) {
	since = g.asking.get(g.c.watch.began)
	return since, !since.IsZero() && now.Sub(since) > offsetsPatience
}
