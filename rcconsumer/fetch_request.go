package rcconsumer

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/recycle"
)

// sendFetch uses kgo's single fetch connection to the broker. A broker serves a
// connection's requests one at a time, so callers keep only one Fetch in flight
// per broker. Cancelling ctx closes the connection. The buffer is nil unless the
// response is in reusable memory.
func (c *Consumer) sendFetch(ctx context.Context, broker int32, req kmsg.Request) (*kmsg.FetchResponse, *recycle.Buffer, error) {
	resp, err := c.cl.Broker(int(broker)).Request(ctx, req)
	if err != nil {
		return nil, nil, err
	}
	return resp.(*kmsg.FetchResponse), nil, nil //nolint:forcetypeassert // kgo returns the matching response type
}

// fetchTarget is one partition of a Fetch request.
type fetchTarget struct {
	p       *partition
	gen     uint64 // the partition's value when the request was built
	offset  int64
	lag     int64 // distance to the high watermark
	epoch   int32
	topicID [16]byte

	fromFollower bool
	omitRack     bool // keeps the leader from redirecting to a follower
	handled      bool // the response included this partition
}

// fetchPlan describes the next Fetch request.
type fetchPlan struct {
	targets     []fetchTarget
	skippedFull bool      // a partition was skipped because its buffer is full
	expectsData bool      // a fetch offset is below its end offset
	probe       bool      // see tailProbe
	nextRetry   time.Time // earliest end of a skipped partition's backoff; zero if none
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

// namedFetch restricts a Fetch to versions with topic names, for use when a
// topic ID is unknown.
type namedFetch struct{ *kmsg.FetchRequest }

func (namedFetch) MaxVersion() int16     { return maxVersionWithoutIDs }
func (f namedFetch) Timeout() int32      { return f.MaxWaitMillis } // kgo adds it to its read timeout
func (f namedFetch) SetTimeout(ms int32) { f.MaxWaitMillis = ms }

// request builds a Fetch for at most maxBytes in total and maxPartBytes per
// partition.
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

// idleTime returns how long a fetcher with nothing to fetch may sleep.
func (pl *fetchPlan) idleTime(now time.Time) time.Duration {
	if pl.nextRetry.IsZero() {
		return time.Hour
	}
	return pl.nextRetry.Sub(now)
}

// plan selects the partitions for the next request.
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

// fetchTargetLocked returns the partition's entry for the next request. If the
// partition has to wait, it returns a zero target and records the reason in pl.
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
// unnoticed, and how long a retry waits for the Fetch in flight.
const maxLongPoll = 5 * time.Second

// maxWait returns how long the broker may wait for data.
func (pl *fetchPlan) maxWait(limit time.Duration) time.Duration {
	switch {
	case pl.skippedFull, pl.probe:
		return 0 // a long poll would delay the skipped partitions
	case !pl.nextRetry.IsZero():
		return min(limit, maxStall) // a partition's backoff ends soon
	default:
		return min(limit, maxLongPoll)
	}
}

// fetchLimits holds the size limits of a Fetch, in bytes. UpdateFetchMaxBytes
// changes them at run time.
type fetchLimits struct {
	response  atomic.Int32
	partition atomic.Int32
}

// set stores the limits, raised to at least 1. A broker returns a whole batch
// for any positive limit, but a limit of 0 would stall the consumer.
func (l *fetchLimits) set(response, partition int32) {
	l.response.Store(max(1, response))
	l.partition.Store(max(1, partition))
}

// UpdateFetchMaxBytes replaces kgo.FetchMaxBytes and kgo.FetchMaxPartitionBytes
// for subsequent Fetch requests. Values below 1 are treated as 1, for which a
// broker returns one batch. [BufferBytes] still limits the request size.
func (c *Consumer) UpdateFetchMaxBytes(maxBytes, maxPartBytes int32) {
	c.limits.set(maxBytes, maxPartBytes)
	c.wakeFetchers() // a higher limit may make room for a partition
}
