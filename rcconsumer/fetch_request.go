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

// fetchTarget is one partition of a request.
type fetchTarget struct {
	p       *partition
	gen     uint64 // of the partition when it was asked for
	offset  int64
	lag     int64 // to the high watermark
	epoch   int32
	topicID [16]byte

	fromFollower bool // asked for at a follower
	omitRack     bool // its leader is not to name a follower
	handled      bool // answered
}

// fetchPlan is what one Fetch asks for.
type fetchPlan struct {
	targets     []fetchTarget
	skippedFull bool      // a partition that wants data has no room for it
	expectsData bool      // a partition is known to be behind its end
	probe       bool      // asks whether anything is left, see probing
	nextRetry   time.Time // when the next parked partition wants in; zero if none
}

func (pl *fetchPlan) index(version int16) map[partitionKey]*fetchTarget {
	index := make(map[partitionKey]*fetchTarget, len(pl.targets))
	for i := range pl.targets {
		target := &pl.targets[i]
		k := partitionKey{partition: target.p.id}
		if version >= 13 {
			k.topicID = target.topicID
		} else {
			k.topic = target.p.topic
		}
		index[k] = target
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
func (pl *fetchPlan) request(cfg *config, maxBytes, maxPartBytes int32, wait time.Duration) kmsg.Request {
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis = int32(wait.Milliseconds())
	req.MinBytes = cfg.minBytes
	req.MaxBytes = maxBytes
	if !slices.ContainsFunc(pl.targets, func(w fetchTarget) bool { return w.omitRack }) {
		req.Rack = cfg.rack
	}
	if !cfg.readUncommitted {
		req.IsolationLevel = isolationCommitted
	}
	haveIDs := true
	at := make(map[string]int)
	for _, w := range pl.targets {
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
func (pl *fetchPlan) preferLag(fn kgo.PreferLagFn) {
	if fn == nil {
		return
	}
	var topics []string
	partitions := make(map[string][]int32)
	lag := make(map[string]map[int32]int64)
	for _, target := range pl.targets {
		if lag[target.p.topic] == nil {
			lag[target.p.topic] = make(map[int32]int64)
			topics = append(topics, target.p.topic)
		}
		lag[target.p.topic][target.p.id] = target.lag
		partitions[target.p.topic] = append(partitions[target.p.topic], target.p.id)
	}
	firstTopics, firstPartitions := fn(lag, topics, partitions)
	rank := make(map[partitionKey]int, len(pl.targets))
	for _, topic := range slices.Concat(firstTopics, topics) {
		for _, id := range slices.Concat(firstPartitions[topic], partitions[topic]) {
			if k := (partitionKey{topic: topic, partition: id}); rank[k] == 0 {
				rank[k] = len(rank) + 1
			}
		}
	}
	slices.SortStableFunc(pl.targets, func(a, b fetchTarget) int { return rank[a.p.key()] - rank[b.p.key()] })
}

// idleTime is how long there is nothing to do, unless poked.
func (pl *fetchPlan) idleTime(now time.Time) time.Duration {
	if pl.nextRetry.IsZero() {
		return time.Hour
	}
	return pl.nextRetry.Sub(now)
}

// plan collects what the broker can be asked for now.
func (f *fetcher) plan(now time.Time) fetchPlan {
	var pl fetchPlan
	for _, p := range f.partitions() {
		p.mu.Lock()
		expired := p.expireReadReplicaLocked(now)
		target, probing := p.fetchTargetLocked(f.id, now, &pl)
		p.mu.Unlock()
		if expired {
			f.c.route(p)
		}
		switch {
		case target.p == nil:
		case probing:
			return fetchPlan{targets: []fetchTarget{target}, probe: true}
		default:
			pl.targets = append(pl.targets, target)
		}
	}
	return pl
}

// fetchTargetLocked returns the partition's entry in the next request, if it has one,
// and notes in pl if the partition has to wait.
func (p *partition) fetchTargetLocked(broker int32, now time.Time, pl *fetchPlan) (target fetchTarget, probing bool) {
	if p.sourceLocked() != broker {
		return target, false
	}
	p.planned = false
	switch {
	case !p.fetchableLocked():
		return target, false
	case p.backoffUntil.After(now):
		if pl.nextRetry.IsZero() || p.backoffUntil.Before(pl.nextRetry) {
			pl.nextRetry = p.backoffUntil
		}
		return target, false
	case !p.hasRoomLocked():
		pl.skippedFull = true
		return target, false
	}
	p.planned, p.plannedGen = true, p.gen
	pl.expectsData = pl.expectsData || p.fetchOffset < p.pos.end() && p.emptyResponses == 0
	return fetchTarget{
		p: p, gen: p.gen, offset: p.fetchOffset, epoch: p.leaderEpoch, topicID: p.topicID,
		lag:          max(0, p.pos.HighWatermark-p.fetchOffset),
		fromFollower: p.leader != broker, omitRack: p.leader == broker && p.followersSuspendedLocked(now),
	}, p.probe.due
}

// fetchableLocked reports whether the partition has a valid offset and is not paused.
func (p *partition) fetchableLocked() bool {
	return p.state == stateFetching && !p.mustValidateLocked() && !p.awaitsTopicIDLocked() && !p.pauses.IsPaused(p.topic, p.id)
}

// maxLongPoll caps kgo.FetchMaxWait. It bounds how long a dead connection goes
// unnoticed, and how long a retry waits behind the Fetch in flight.
const maxLongPoll = 5 * time.Second

// maxWait is how long the broker may wait for data before it answers.
func (pl *fetchPlan) maxWait(limit time.Duration) time.Duration {
	switch {
	case pl.skippedFull, pl.probe:
		return 0 // a long poll would keep those left out from their room
	case !pl.nextRetry.IsZero():
		return min(limit, maxStall) // parked ones want in
	default:
		return min(limit, maxLongPoll)
	}
}

// fetchLimits are the sizes of a Fetch, in bytes. They may change while the consumer
// runs.
type fetchLimits struct {
	response  atomic.Int32 // of a whole answer
	partition atomic.Int32 // of one partition in it
}

// set keeps both limits above 0: a broker sends a whole batch for any limit,
// but where nothing may be asked for nothing is read.
func (l *fetchLimits) set(response, partition int32) {
	l.response.Store(max(1, response))
	l.partition.Store(max(1, partition))
}

// UpdateFetchMaxBytes replaces kgo.FetchMaxBytes and kgo.FetchMaxPartitionBytes
// for all Fetch requests sent from now on, in bytes; below 1 counts as 1, for
// which a broker sends one batch. [BufferBytes] still bounds what is asked for.
func (c *Consumer) UpdateFetchMaxBytes(maxBytes, maxPartBytes int32) {
	c.limits.set(maxBytes, maxPartBytes)
	c.wakeFetchers() // a partition may have room now
}
