package rcconsumer

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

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
