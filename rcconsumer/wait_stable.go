package rcconsumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/backoff"
	"example.com/readcommitted/rcconsumer/internal/notify"
)

// WaitStable waits until the last stable offset of each partition has reached
// its target, target <= LSO: everything below the target is then decided and
// visible to every read_committed reader of the cluster. It works for any
// partition of the cluster, read by this consumer or not. A target <= 0 is
// reached from the start. Without targets it returns nil at once.
//
// Partitions that this consumer fetches are watched through its Fetch answers;
// the others are asked for, with pauses that grow from 50 ms to 1 s. Whether
// the consumer reads at read_uncommitted makes no difference. It does not read:
// positions do not move by it, and it may be called beside polls. A topic that
// is not there is created by the question only under kgo.AllowAutoTopicCreation.
//
// Errors:
//   - the end of ctx: wraps ctx.Err() and names the partitions whose LSO is
//     still below the target, with both;
//   - a closed consumer: kgo.ErrClientClosed;
//   - a topic or partition that stays unknown for 3 s, or that may not be
//     described (kerr.TopicAuthorizationFailed): wraps the broker's error and
//     names topic and partition;
//   - a broker that cannot be asked at read_committed: [*VersionError].
//
// What may go away by itself (a moving leader, a silent broker) is retried until
// ctx ends and named then.
func (c *Consumer) WaitStable(ctx context.Context, targets map[string]map[int32]int64) error {
	w := newStableWait(c, targets)
	for try := 1; ; {
		lsoChanged := c.lsoChanged.Wait()
		needsQuery := w.update()
		switch {
		case len(w.pending) == 0:
			return nil
		case c.ctx.Err() != nil:
			return kgo.ErrClientClosed
		case w.fatal != nil:
			return w.fatal
		case ctx.Err() != nil:
			return w.unreachedError(ctx.Err())
		}
		now := time.Now()
		if needsQuery && !w.nextQuery.After(now) {
			if !c.spawnIfOpen(w.query) {
				return kgo.ErrClientClosed
			}
			w.nextQuery = now.Add(backoff.Exponential(try, 50*time.Millisecond, time.Second))
			try++
		}
		w.pause(ctx, lsoChanged)
	}
}

// unknownTopicTimeout is how long a topic or partition may be unknown: a new one is
// so for a moment, one that is not there for ever.
const unknownTopicTimeout = 3 * time.Second

// maxLSOAge is how long what a Fetch answer said of a partition is waited on
// without asking.
const maxLSOAge = time.Second

// stableWait is one call of WaitStable.
type stableWait struct {
	c       *Consumer
	changed chan struct{} // capacity 1

	// Of the caller's goroutine alone:
	pending   map[partitionKey]*stableTarget
	nextQuery time.Time // nothing is asked before
	fatal     error

	mu           sync.Mutex
	results      map[partitionKey]listedOffset // what brokers said of partitions asked for
	permanent    map[partitionKey]bool         // heard an error that does not go away by itself
	unknownSince map[partitionKey]time.Time    // when they were first unknown
	toQuery      []partitionKey                // to be asked
	inFlight     map[int32]bool                // leaders that have not answered; noLeader: Metadata
}

// stableTarget is one partition waited for.
type stableTarget struct {
	target, lso int64 // lso -1: not known
	err         error // why it is not known
}

func newStableWait(c *Consumer, targets map[string]map[int32]int64) *stableWait {
	w := &stableWait{
		c: c, pending: make(map[partitionKey]*stableTarget), changed: make(chan struct{}, 1),
		results: make(map[partitionKey]listedOffset), permanent: make(map[partitionKey]bool), unknownSince: make(map[partitionKey]time.Time), inFlight: make(map[int32]bool),
	}
	for topic, ps := range targets {
		for id, target := range ps {
			if target > 0 {
				w.pending[partitionKey{topic: topic, partition: id}] = &stableTarget{target: target, lso: -1}
			}
		}
	}
	return w
}

// pause waits until there may be something new.
func (w *stableWait) pause(ctx context.Context, stable <-chan struct{}) {
	d := time.Until(w.nextQuery)
	if d <= 0 {
		d = maxLSOAge / 2 // nothing to ask now
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-stable:
	case <-w.changed:
	case <-t.C:
	case <-ctx.Done():
	case <-w.c.ctx.Done():
	}
}

// update takes out what has reached its target, and reports whether anything is
// to be asked for.
func (w *stableWait) update() (needsQuery bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.toQuery = w.toQuery[:0]
	now := time.Now()
	for k, t := range w.pending {
		fresh := false
		if p := w.c.partition(k.topic, k.partition); p != nil {
			pos := p.position()
			t.lso = max(t.lso, pos.LastStableOffset)
			fresh = pos.LastStableOffset >= 0 && now.Sub(pos.UpdatedAt) < maxLSOAge
		}
		if l, ok := w.results[k]; ok {
			t.lso, t.err = max(t.lso, l.offset), l.err
		}
		switch {
		case t.lso >= t.target:
			delete(w.pending, k)
		case w.permanent[k]:
			w.fatal = fmt.Errorf("wait for the last stable offset of topic %s partition %d: %w", k.topic, k.partition, t.err)
		case !fresh:
			w.toQuery = append(w.toQuery, k)
		}
	}
	return len(w.toQuery) > 0
}

// maxPartitionsInError bounds how many partitions an error names.
const maxPartitionsInError = 20

// unreachedError is the error of a wait that ended too early.
func (w *stableWait) unreachedError(cause error) error {
	keys := slices.SortedFunc(maps.Keys(w.pending), func(a, b partitionKey) int {
		return cmp.Or(strings.Compare(a.topic, b.topic), cmp.Compare(a.partition, b.partition))
	})
	named := make([]string, 0, min(len(keys), maxPartitionsInError)+1)
	for _, k := range keys[:min(len(keys), maxPartitionsInError)] {
		t := w.pending[k]
		s := fmt.Sprintf("topic %s partition %d: last stable offset %d, target %d", k.topic, k.partition, t.lso, t.target)
		if t.err != nil {
			s += fmt.Sprintf(" (%v)", t.err)
		}
		named = append(named, s)
	}
	if len(keys) > maxPartitionsInError {
		named = append(named, fmt.Sprintf("and %d more", len(keys)-maxPartitionsInError))
	}
	return fmt.Errorf("wait for last stable offsets: %s: %w", strings.Join(named, ", "), cause)
}

// query finds the leaders and asks each on a goroutine of its own: a silent one
// must not keep the answers of the others.
func (w *stableWait) query(ctx context.Context) {
	if !w.begin(noLeader) {
		return
	}
	w.mu.Lock()
	keys := slices.Clone(w.toQuery)
	w.mu.Unlock()
	leaders, err := w.leaders(ctx, keys)
	w.end(noLeader)
	if err != nil {
		for _, k := range keys {
			w.record(k, listedOffset{offset: -1, err: fmt.Errorf("metadata: %w", err)})
		}
	}
	byLeader := make(map[int32][]listQuery)
	for k, leader := range leaders {
		byLeader[leader] = append(byLeader[leader], listQuery{key: k, epoch: -1, timestamp: timestampEnd})
	}
	for leader, queries := range byLeader {
		w.c.spawn(func(ctx context.Context) { w.queryLeader(ctx, leader, queries) })
	}
	w.wake()
}

// begin marks a leader as being asked; false if it is already.
func (w *stableWait) begin(leader int32) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	was := w.inFlight[leader]
	w.inFlight[leader] = true
	return !was
}

func (w *stableWait) end(leader int32) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.inFlight, leader)
}

func (w *stableWait) wake() {
	notify.Signal(w.changed)
}

func (w *stableWait) queryLeader(ctx context.Context, leader int32, queries []listQuery) {
	if !w.begin(leader) {
		return
	}
	results, err := w.c.listOffsetsBackground(ctx, leader, isolationCommitted, queries)
	w.end(leader)
	for _, q := range queries {
		l := results[q.key]
		if err != nil {
			l = listedOffset{offset: -1, err: err}
		}
		w.record(q.key, l)
	}
	w.wake()
}

// record takes over what was heard of a partition.
func (w *stableWait) record(k partitionKey, l listedOffset) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.results[k] = l
	if !errors.Is(l.err, kerr.UnknownTopicOrPartition) {
		delete(w.unknownSince, k)
		w.permanent[k] = l.err != nil && !isRetriable(l.err)
		return
	}
	now := time.Now()
	if w.unknownSince[k].IsZero() {
		w.unknownSince[k] = now
	}
	w.permanent[k] = now.Sub(w.unknownSince[k]) >= unknownTopicTimeout
}

// leaders asks for metadata, and notes why a partition has no leader.
func (w *stableWait) leaders(ctx context.Context, keys []partitionKey) (map[partitionKey]int32, error) {
	req := kmsg.NewPtrMetadataRequest()
	topics := make(map[string]bool)
	for _, k := range keys {
		topics[k.topic] = true
	}
	for _, topic := range slices.Sorted(maps.Keys(topics)) {
		t := kmsg.NewMetadataRequestTopic()
		t.Topic = kmsg.StringPtr(topic)
		req.Topics = append(req.Topics, t)
	}
	resp, err := w.c.cl.RequestCachedMetadata(ctx, req, leaderCacheTTL)
	if err != nil {
		return nil, err
	}
	leaders := make(map[partitionKey]int32)
	for _, k := range keys {
		leader, err := leaderIn(resp, k)
		if err != nil {
			w.record(k, listedOffset{offset: -1, err: fmt.Errorf("metadata: %w", err)})
		} else {
			leaders[k] = leader
		}
	}
	return leaders, nil
}

// leaderCacheTTL is how long a Metadata answer is used: little, since what is behind
// a partition that cannot be asked may be a new leader.
const leaderCacheTTL = 250 * time.Millisecond

// leaderIn finds the leader of a partition in a Metadata answer.
func leaderIn(resp *kmsg.MetadataResponse, k partitionKey) (int32, error) {
	for i := range resp.Topics {
		t := &resp.Topics[i]
		if t.Topic == nil || *t.Topic != k.topic {
			continue
		}
		if err := kerr.ErrorForCode(t.ErrorCode); err != nil {
			return noLeader, err
		}
		for j := range t.Partitions {
			if p := &t.Partitions[j]; p.Partition == k.partition {
				return p.Leader, leaderError(p)
			}
		}
	}
	return noLeader, kerr.UnknownTopicOrPartition
}
