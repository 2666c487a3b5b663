package rcconsumer

import (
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

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/rcconsumer/internal/backoff"
	"example.com/readcommitted/rcconsumer/internal/notify"
	"example.com/readcommitted/rcconsumer/internal/partition"
)

// WaitStable waits until each partition's last stable offset (LSO) is at least
// its target. All transactions below the target are then complete, and their
// committed records are visible to every read_committed consumer. Targets <= 0
// are ignored, and without targets it returns nil immediately.
//
// It works for any partition in the cluster and at either isolation level. It
// uses Fetch responses for consumed partitions and ListOffsets for others, with
// a backoff from 50 ms to 1 s. It does not move positions and may run
// concurrently with polls. It creates a missing topic only with
// kgo.AllowAutoTopicCreation.
//
// WaitStable fails in these cases:
//
//   - ctx is done. The error wraps ctx.Err() and lists the remaining
//     partitions with their LSO, target and last error.
//   - The consumer is closed. The error is kgo.ErrClientClosed.
//   - A topic or partition stays unknown for 3 s, or the Describe ACL is
//     missing (kerr.TopicAuthorizationFailed). The error wraps the broker's and
//     names the partition.
//   - A broker does not support read_committed. The error wraps a
//     [*VersionError].
//   - A login or TLS handshake is rejected. Until a broker has responded to this
//     consumer, a *kgo.ErrFirstReadEOF counts as that.
//
// Retriable failures, such as a leader change, timeout or outage, are retried until
// ctx is done.
func (c *Consumer) WaitStable(ctx context.Context, targets map[string]map[int32]int64) error {
	w := newStableWait(c, targets)
	defer c.pacing.beginStableWait()()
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

// unknownTopicTimeout is how long WaitStable retries an unknown topic or
// partition, which may have just been created.
const unknownTopicTimeout = 3 * time.Second

// maxLSOAge is how long WaitStable relies on a position's LSO before it sends
// ListOffsets.
const maxLSOAge = time.Second

// stableWait is one call of WaitStable.
type stableWait struct {
	c       *Consumer
	changed chan struct{} // capacity 1

	// Used only by the calling goroutine:
	pending   map[partition.Key]*stableTarget
	nextQuery time.Time // earliest time of the next query
	fatal     error

	mu           sync.Mutex
	results      map[partition.Key]partition.ListedOffset // latest result per partition
	permanent    map[partition.Key]bool                   // the result is a non-retriable error
	unknownSince map[partition.Key]time.Time              // first consecutive UNKNOWN_TOPIC_OR_PARTITION
	toQuery      []partition.Key
	inFlight     map[int32]bool // by leader; NoLeader stands for the Metadata request
}

// stableTarget is the state of one partition in WaitStable.
type stableTarget struct {
	target, lso int64 // lso is -1 if unknown
	err         error // error of the latest query
}

func newStableWait(c *Consumer, targets map[string]map[int32]int64) *stableWait {
	w := &stableWait{
		c: c, pending: make(map[partition.Key]*stableTarget), changed: make(chan struct{}, 1),
		results: make(map[partition.Key]partition.ListedOffset), permanent: make(map[partition.Key]bool), unknownSince: make(map[partition.Key]time.Time), inFlight: make(map[int32]bool),
	}
	for topic, ps := range targets {
		for id, target := range ps {
			if target > 0 {
				w.pending[partition.Key{Topic: topic, Partition: id}] = &stableTarget{target: target, lso: -1}
			}
		}
	}
	return w
}

// pause blocks until an LSO may have changed or the next query is due.
func (w *stableWait) pause(ctx context.Context, stable <-chan struct{}) {
	d := time.Until(w.nextQuery)
	if d <= 0 {
		d = maxLSOAge / 2 // no query is scheduled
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

// update removes the partitions that have reached their targets, and reports
// whether any of the rest needs a query.
func (w *stableWait) update() (needsQuery bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.toQuery = w.toQuery[:0]
	now := time.Now()
	for k, t := range w.pending {
		fresh := false
		if p := w.c.partition(k.Topic, k.Partition); p != nil {
			pos := p.Snapshot().Position
			t.lso = max(t.lso, pos.LastStableOffset)
			fresh = pos.LastStableOffset >= 0 && now.Sub(pos.UpdatedAt) < maxLSOAge
		}
		if l, ok := w.results[k]; ok {
			t.lso = max(t.lso, l.Offset)
			t.err = l.Err
		}
		switch {
		case t.lso >= t.target:
			delete(w.pending, k)
		case w.permanent[k]:
			w.fatal = fmt.Errorf("wait for the last stable offset of topic %s partition %d: %w", k.Topic, k.Partition, t.err)
		case !fresh:
			w.toQuery = append(w.toQuery, k)
		}
	}
	return len(w.toQuery) > 0
}

const maxPartitionsInError = 20

// unreachedError wraps cause with the partitions that are still below their
// targets.
func (w *stableWait) unreachedError(cause error) error {
	keys := slices.SortedFunc(maps.Keys(w.pending), partition.Key.Compare)
	named := make([]string, 0, min(len(keys), maxPartitionsInError)+1)
	for _, k := range keys[:min(len(keys), maxPartitionsInError)] {
		t := w.pending[k]
		s := fmt.Sprintf("topic %s partition %d: last stable offset %d, target %d", k.Topic, k.Partition, t.lso, t.target)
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

// query looks up the leaders and queries each in a separate goroutine, so that
// an unresponsive broker does not delay the others.
func (w *stableWait) query(ctx context.Context) {
	if !w.begin(partition.NoLeader) {
		return
	}
	w.mu.Lock()
	keys := slices.Clone(w.toQuery)
	w.mu.Unlock()
	leaders, err := w.leaders(ctx, keys)
	w.end(partition.NoLeader)
	if err != nil {
		for _, k := range keys {
			w.record(k, partition.ListedOffset{Offset: -1, Err: fmt.Errorf("metadata: %w", err)})
		}
	}
	byLeader := make(map[int32][]listQuery)
	for k, leader := range leaders {
		byLeader[leader] = append(byLeader[leader], listQuery{key: k, epoch: -1, timestamp: broker.Latest})
	}
	for leader, queries := range byLeader {
		w.c.spawn(func(ctx context.Context) { w.queryLeader(ctx, leader, queries) })
	}
	w.wake()
}

// begin marks a request to leader as in flight. It returns false if one already
// is.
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
			l = partition.ListedOffset{Offset: -1, Err: err}
		}
		w.record(q.key, l)
	}
	w.wake()
}

// record stores a partition's result and decides whether its error is permanent.
func (w *stableWait) record(k partition.Key, l partition.ListedOffset) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.results[k] = l
	if !errors.Is(l.Err, kerr.UnknownTopicOrPartition) {
		delete(w.unknownSince, k)
		w.permanent[k] = l.Err != nil && !w.c.isRetriable(l.Err)
		return
	}
	now := time.Now()
	if w.unknownSince[k].IsZero() {
		w.unknownSince[k] = now
	}
	w.permanent[k] = now.Sub(w.unknownSince[k]) >= unknownTopicTimeout
}

// isRetriable keeps a wrong TLS or SASL setting from causing an endless wait. A response from any
// broker proves the settings right.
func (c *Consumer) isRetriable(err error) bool {
	if c.monitor.FirstResponse().IsZero() {
		return broker.IsRetriableAtStart(err) || errors.Is(err, context.Canceled)
	}
	return partition.IsRetriable(err)
}

// leaders returns the partitions' leaders, and records an error for each
// partition without one.
func (w *stableWait) leaders(ctx context.Context, keys []partition.Key) (map[partition.Key]int32, error) {
	req := kmsg.NewPtrMetadataRequest()
	topics := make(map[string]bool)
	for _, k := range keys {
		topics[k.Topic] = true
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
	leaders := make(map[partition.Key]int32)
	for _, k := range keys {
		leader, err := leaderIn(resp, k)
		if err != nil {
			w.record(k, partition.ListedOffset{Offset: -1, Err: fmt.Errorf("metadata: %w", err)})
		} else {
			leaders[k] = leader
		}
	}
	return leaders, nil
}

// leaderCacheTTL is the maximum age of cached metadata. It is short, so that a
// retry finds a new leader.
const leaderCacheTTL = 250 * time.Millisecond

// leaderIn returns a partition's leader from a Metadata response.
func leaderIn(resp *kmsg.MetadataResponse, k partition.Key) (int32, error) {
	for i := range resp.Topics {
		t := &resp.Topics[i]
		if t.Topic == nil || *t.Topic != k.Topic {
			continue
		}
		if err := kerr.ErrorForCode(t.ErrorCode); err != nil {
			return partition.NoLeader, err
		}
		for j := range t.Partitions {
			if p := &t.Partitions[j]; p.Partition == k.Partition {
				return p.Leader, leaderError(p)
			}
		}
	}
	return partition.NoLeader, kerr.UnknownTopicOrPartition
}
