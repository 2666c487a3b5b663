package rcconsumer

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// fetchFunc sends one Fetch to one broker and waits for the answer. release is
// called when nothing of the answer's bytes is needed any more; it may be nil.
// It is the one seam between the engine and the network.
type fetchFunc func(ctx context.Context, broker int32, req kmsg.Request) (resp *kmsg.FetchResponse, release func(), err error)

// fetchThroughKgo sends over kgo's fetch connection of the broker. There is one
// such connection and a broker serves one request of it at a time, so a caller
// keeps one Fetch in flight per broker. Cancelling ctx closes the connection.
func (c *Consumer) fetchThroughKgo(ctx context.Context, broker int32, req kmsg.Request) (*kmsg.FetchResponse, func(), error) {
	resp, err := c.cl.Broker(int(broker)).Request(ctx, req)
	if err != nil {
		return nil, nil, err
	}
	return resp.(*kmsg.FetchResponse), nil, nil //nolint:forcetypeassert // kgo answers a FetchRequest with nothing else
}

// wanted is one partition of a request.
type wanted struct {
	p       *partition
	gen     uint64 // of the partition when it was asked for
	offset  int64
	lag     int64 // to the high watermark
	epoch   int32
	topicID [16]byte

	followed bool // asked for at a follower
	rackless bool // its leader is not to name a follower
	settled  bool // answered
}

// plan is what one Fetch asks for.
type plan struct {
	wanted      []wanted
	leftOut     bool      // a partition that wants data has no room for it
	expectsData bool      // a partition is known to be behind its end
	alone       bool      // asks whether anything is left, see probing
	next        time.Time // when the next parked partition wants in; zero if none
}

func (pl *plan) index(version int16) map[key]*wanted {
	index := make(map[key]*wanted, len(pl.wanted))
	for i := range pl.wanted {
		w := &pl.wanted[i]
		k := key{partition: w.p.id}
		if version >= 13 {
			k.topicID = w.topicID
		} else {
			k.topic = w.p.topic
		}
		index[k] = w
	}
	return index
}

// maxVersionWithoutIDs is the last Fetch version that names topics.
const maxVersionWithoutIDs = 12

// namedFetch is a Fetch that must go out with topic names, because the ID of
// one of its topics is not known.
type namedFetch struct{ *kmsg.FetchRequest }

func (namedFetch) MaxVersion() int16     { return maxVersionWithoutIDs }
func (f namedFetch) Timeout() int32      { return f.MaxWaitMillis } // kgo adds it to its read timeout
func (f namedFetch) SetTimeout(ms int32) { f.MaxWaitMillis = ms }

// request writes the plan as a Fetch for at most maxBytes, and for at most
// maxPartBytes of each partition.
func (pl *plan) request(cfg *config, maxBytes, maxPartBytes int32, wait time.Duration) kmsg.Request {
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis = int32(wait.Milliseconds())
	req.MinBytes = cfg.minBytes
	req.MaxBytes = maxBytes
	if !slices.ContainsFunc(pl.wanted, func(w wanted) bool { return w.rackless }) {
		req.Rack = cfg.rack
	}
	if !cfg.readUncommitted {
		req.IsolationLevel = isolationCommitted
	}
	haveIDs := true
	at := make(map[string]int)
	for _, w := range pl.wanted {
		i, ok := at[w.p.topic]
		if !ok {
			i = len(req.Topics)
			at[w.p.topic] = i
			t := kmsg.NewFetchRequestTopic()
			t.Topic, t.TopicID = w.p.topic, w.topicID
			req.Topics = append(req.Topics, t)
			haveIDs = haveIDs && w.topicID != [16]byte{}
		}
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition = w.p.id
		p.CurrentLeaderEpoch = w.epoch
		p.FetchOffset = w.offset
		p.PartitionMaxBytes = min(maxPartBytes, maxBytes)
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, p)
	}
	if !haveIDs {
		return namedFetch{req}
	}
	return req
}

// preferLag reorders the plan by kgo.ConsumePreferringLagFn. Topics and partitions
// that fn does not return follow the others, in their previous order.
func (pl *plan) preferLag(fn kgo.PreferLagFn) {
	if fn == nil {
		return
	}
	var topics []string
	partitions := make(map[string][]int32)
	lag := make(map[string]map[int32]int64)
	for _, w := range pl.wanted {
		if lag[w.p.topic] == nil {
			lag[w.p.topic] = make(map[int32]int64)
			topics = append(topics, w.p.topic)
		}
		lag[w.p.topic][w.p.id] = w.lag
		partitions[w.p.topic] = append(partitions[w.p.topic], w.p.id)
	}
	firstTopics, firstPartitions := fn(lag, topics, partitions)
	rank := make(map[key]int, len(pl.wanted))
	for _, topic := range slices.Concat(firstTopics, topics) {
		for _, id := range slices.Concat(firstPartitions[topic], partitions[topic]) {
			if k := (key{topic: topic, partition: id}); rank[k] == 0 {
				rank[k] = len(rank) + 1
			}
		}
	}
	slices.SortStableFunc(pl.wanted, func(a, b wanted) int { return rank[a.p.key()] - rank[b.p.key()] })
}

// wait is how long there is nothing to do, unless poked.
func (pl *plan) wait(now time.Time) time.Duration {
	if pl.next.IsZero() {
		return time.Hour
	}
	return pl.next.Sub(now)
}

// plan collects what the broker can be asked for now.
func (b *broker) plan(now time.Time) plan {
	var pl plan
	for _, p := range b.turn() {
		p.mu.Lock()
		back := p.recheckLocked(now)
		w, probing := p.wantLocked(b.id, now, &pl)
		p.mu.Unlock()
		if back {
			b.c.place(p)
		}
		switch {
		case w.p == nil:
		case probing:
			return plan{wanted: []wanted{w}, alone: true}
		default:
			pl.wanted = append(pl.wanted, w)
		}
	}
	return pl
}

// wantLocked returns the partition's entry in the next request, if it has one,
// and notes in pl if the partition has to wait.
func (p *partition) wantLocked(broker int32, now time.Time, pl *plan) (w wanted, probing bool) {
	if p.sourceLocked() != broker {
		return w, false
	}
	p.planned = false
	switch {
	case !p.fetchableLocked():
		return w, false
	case p.parked.After(now):
		if pl.next.IsZero() || p.parked.Before(pl.next) {
			pl.next = p.parked
		}
		return w, false
	case !p.roomLocked():
		pl.leftOut = true
		return w, false
	}
	p.planned, p.plannedGen = true, p.gen
	pl.expectsData = pl.expectsData || p.fetchOffset < p.pos.end() && p.quiet == 0
	return wanted{
		p: p, gen: p.gen, offset: p.fetchOffset, epoch: p.leaderEpoch, topicID: p.topicID,
		lag:      max(0, p.pos.HighWatermark-p.fetchOffset),
		followed: p.leader != broker, rackless: p.leader == broker && p.shunsLocked(now),
	}, p.probe.due
}

// fetchableLocked reports whether the partition has a valid offset and is not paused.
func (p *partition) fetchableLocked() bool {
	return p.phase == fetching && !p.mustValidateLocked() && !p.awaitsTopicIDLocked() && !p.pauses.paused(p.topic, p.id)
}

// maxLongPoll caps kgo.FetchMaxWait. It bounds how long a dead connection goes
// unnoticed, and how long a retry waits behind the Fetch in flight.
const maxLongPoll = 5 * time.Second

// longPoll is how long the broker may wait for data before it answers.
func (pl *plan) longPoll(most time.Duration) time.Duration {
	switch {
	case pl.leftOut, pl.alone:
		return 0 // a long poll would keep those left out from their room
	case !pl.next.IsZero():
		return min(most, aside) // parked ones want in
	default:
		return min(most, maxLongPoll)
	}
}

// limits are the sizes of a Fetch, in bytes. They may change while the consumer
// runs.
type limits struct {
	answer    atomic.Int32 // of a whole answer
	partition atomic.Int32 // of one partition in it
}

// set keeps both limits above 0: a broker sends a whole batch for any limit,
// but where nothing may be asked for nothing is read.
func (l *limits) set(answer, partition int32) {
	l.answer.Store(max(1, answer))
	l.partition.Store(max(1, partition))
}

// UpdateFetchMaxBytes replaces kgo.FetchMaxBytes and kgo.FetchMaxPartitionBytes
// for all Fetch requests sent from now on, in bytes; below 1 counts as 1, for
// which a broker sends one batch. [BufferBytes] still bounds what is asked for.
func (c *Consumer) UpdateFetchMaxBytes(maxBytes, maxPartBytes int32) {
	c.limits.set(maxBytes, maxPartBytes)
	c.pokeBrokers() // a partition may have room now
}
