package rcconsumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/txns"
	"example.com/readcommitted/rcconsumer/internal/backoff"
	"example.com/readcommitted/rcconsumer/internal/notify"
	"example.com/readcommitted/rcconsumer/internal/partition"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// partitionEnd is the high watermark up to which RecordsToEnd must read a partition.
type partitionEnd struct {
	p           *partition.State
	topicID     topicid.ID
	leaderEpoch int32
	offset      int64
}

func (e partitionEnd) progress() partition.EndProgress {
	return e.p.ProgressTo(e.offset, e.leaderEpoch)
}

func (e partitionEnd) reached() bool { return e.reachedBy(new(e.progress())) }

// reachedBy is false while the position is in another topic of the same name.
func (e partitionEnd) reachedBy(progress *partition.EndProgress) bool {
	return progress.AtEnd && !topicid.Differ(e.topicID, progress.TopicID)
}

func (e partitionEnd) isBlockedAt(pos partition.Position) bool {
	return !pos.ReadUncommitted && 0 <= pos.LastStableOffset && pos.LastStableOffset < e.offset
}

func (e partitionEnd) wrap(err error) error {
	return fmt.Errorf("topic %s partition %d: %w", e.p.Key().Topic, e.p.Key().Partition, err)
}

// topicsOf returns the distinct topics of sorted ends.
func topicsOf(ends []partitionEnd) (topics []string) {
	for _, e := range ends {
		topics = append(topics, e.p.Key().Topic)
	}
	return slices.Compact(topics)
}

// endWatch has the goroutine that lists the ends for a round of RecordsToEnd. While the round lasts, it lists them
// again: a position would wait forever for the end of a log that has been deleted or truncated.
type endWatch struct {
	c       *Consumer
	stopped chan struct{}

	mu       sync.Mutex
	ends     []partitionEnd // sorted; nil until all are listed, and then constant
	fatal    error
	retried  error // of the latest listing
	blockers map[blockedOffset]string
}

// blockedOffset identifies an open transaction by its first offset.
type blockedOffset struct {
	key partition.Key
	lso int64
}

// The time from the first listing to the second, and between the later ones.
const firstEndCheck, endCheckInterval = time.Second, 3 * time.Second

// watchEnds starts the watch of some topics, or of all subscribed ones for nil.
func (c *Consumer) watchEnds(topics []string) *endWatch {
	w := &endWatch{c: c, stopped: make(chan struct{}), blockers: make(map[blockedOffset]string)}
	// The requests have the consumer's context, because kgo closes the connection of one that is cancelled.
	c.spawnIfOpen(func(ctx context.Context) { w.run(ctx, topics) }) // otherwise the round's poll fails
	return w
}

func (w *endWatch) stop() { close(w.stopped) }

// sleep returns false once the watch must end.
func (w *endWatch) sleep(ctx context.Context, d time.Duration) bool {
	notify.Sleep(ctx, d, w.stopped)
	select {
	case <-w.stopped:
		return false
	default:
		return ctx.Err() == nil
	}
}

func (w *endWatch) result() (ends []partitionEnd, fatal error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.ends, w.fatal
}

func (w *endWatch) retriedError() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.retried
}

// blocker describes the transaction at an LSO in parentheses, or returns "".
func (w *endWatch) blocker(p *partition.State, lso int64) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.blockers[blockedOffset{p.Key(), lso}]
}

func (w *endWatch) update(change func()) {
	w.mu.Lock()
	change()
	w.mu.Unlock()
	w.c.pollQueue.changed.Broadcast()
}

func (w *endWatch) run(ctx context.Context, topics []string) {
	ends, ok := w.listUntilComplete(ctx, topics)
	if !ok {
		return
	}
	w.update(func() { w.ends = ends })

	for pause := firstEndCheck; w.sleep(ctx, pause); pause = endCheckInterval {
		left := slices.DeleteFunc(slices.Clone(ends), partitionEnd.reached)
		if len(left) == 0 { // the application is still busy with the last record
			continue
		}
		w.describeBlockers(ctx, left)
		current, ok := w.listUntilComplete(ctx, topicsOf(left))
		if !ok {
			return
		}
		if err := checkEnds(left, current); err != nil {
			w.update(func() { w.fatal = err })
			return
		}
	}
}

// checkEnds returns an error if a later listing shows that an end can no longer be reached.
func checkEnds(ends, current []partitionEnd) error {
	for _, e := range ends {
		i, found := slices.BinarySearchFunc(current, e, compareEnds)
		switch {
		case !found: // the round notices a partition that was removed
		case topicid.Differ(e.topicID, current[i].topicID):
			return e.wrap(errors.New(lossMessages[LossTopicRecreated]))
		case current[i].offset < e.offset: // even a new leader lists no lower one, unless it has lost records (KIP-207)
			return e.wrap(fmt.Errorf("the log was truncated from offset %d to %d, and records may be lost", e.offset, current[i].offset))
		}
	}
	return nil
}

func compareEnds(a, b partitionEnd) int { return a.p.Key().Compare(b.p.Key()) }

// describeBlockers looks each blocking transaction up once, while there is still time to.
func (w *endWatch) describeBlockers(ctx context.Context, left []partitionEnd) {
	var scope []txns.TopicPartition
	lsos := make(map[partition.Key]int64)
	for _, e := range left[:min(len(left), maxPartitionsInError)] {
		if pos := e.progress().Position; e.isBlockedAt(pos) && w.blocker(e.p, pos.LastStableOffset) == "" {
			scope = append(scope, txns.TopicPartition(e.p.Key()))
			lsos[e.p.Key()] = pos.LastStableOffset
		}
	}
	if len(scope) == 0 {
		return
	}
	inspector := txns.Inspector{Client: w.c.cl}
	found, _ := inspector.Blocked(ctx, scope) // the error names the offset in any case
	w.update(func() {
		for _, f := range found {
			k := partition.Key{Topic: f.Topic, Partition: f.Partition}
			w.blockers[blockedOffset{k, lsos[k]}] = fmt.Sprintf(" (%s)", f.Line())
		}
	})
}

var (
	errNoMatch    = errors.New("no topic that this client may describe matches the subscription's patterns")
	errNotStarted = errors.New("the consumer has yet to start it")
)

// listUntilComplete retries list like WaitStable. It returns false if the watch must end.
func (w *endWatch) listUntilComplete(ctx context.Context, topics []string) (ends []partitionEnd, ok bool) {
	var missingSince time.Time
	for try := 1; ; try++ {
		ends, errs := w.list(ctx, topics)
		var fatal error
		missing := false
		for _, err := range errs {
			switch {
			case errors.Is(err, kerr.UnknownTopicOrPartition), errors.Is(err, errNoMatch): // it may have just been created
				missing = true
				missingSince = cmp.Or(missingSince, time.Now())
				if time.Since(missingSince) >= unknownTopicTimeout {
					fatal = cmp.Or(fatal, err)
				}
			case errors.Is(err, errNotStarted):
				w.c.meta.refresh()
			case !w.c.isRetriable(err) && NeedsAction(w.c.classifyLogin(err)) && ctx.Err() == nil:
				fatal = cmp.Or(fatal, err)
			}
		}
		if !missing {
			missingSince = time.Time{}
		}
		w.update(func() {
			w.fatal = fatal
			w.retried = cmp.Or(errs...)
		})
		if len(errs) == 0 {
			return ends, true
		}
		if fatal != nil || !w.sleep(ctx, backoff.Exponential(try, 10*time.Millisecond, time.Second)) {
			return nil, false
		}
	}
}

// list returns the ends of the topics' subscribed partitions. It sends a Metadata request of its own, because the
// consumer can lack a new partition, or a pattern's new topic, for minutes.
func (w *endWatch) list(ctx context.Context, topics []string) (ends []partitionEnd, errs []error) {
	c, byPattern := w.c, false
	if topics == nil {
		topics, byPattern = c.subscribed()
	}
	if len(topics) == 0 && !byPattern {
		return nil, []error{errors.New("the consumer has no subscription; set kgo.ConsumeTopics")}
	}
	resp, err := c.meta.request(ctx, topics, byPattern)
	if err != nil {
		return nil, []error{fmt.Errorf("metadata: %w", err)}
	}

	ends = []partitionEnd{}
	byLeader := make(map[int32][]listQuery)
	for i := range resp.Topics {
		t := &resp.Topics[i]
		if c.ignoresListed(t, byPattern) {
			continue
		}
		if err := kerr.ErrorForCode(t.ErrorCode); err != nil {
			errs = append(errs, fmt.Errorf("topic %s: %w", *t.Topic, err))
			continue
		}
		for id, meta := range c.subscribedPartitions(t) {
			k, p := partition.Key{Topic: *t.Topic, Partition: id}, c.partition(*t.Topic, id)
			switch {
			case meta == nil:
				errs = append(errs, listError(k, kerr.UnknownTopicOrPartition))
			case leaderError(meta) != nil:
				errs = append(errs, listError(k, leaderError(meta)))
			case p == nil:
				errs = append(errs, listError(k, errNotStarted))
			default:
				if epoch := p.Snapshot().LeaderEpoch; 0 <= epoch && epoch < meta.LeaderEpoch { // its end counts only under that leader
					c.meta.refresh()
				}
				ends = append(ends, partitionEnd{p: p, topicID: t.TopicID, leaderEpoch: meta.LeaderEpoch})
				byLeader[meta.Leader] = append(byLeader[meta.Leader], listQuery{key: k, epoch: meta.LeaderEpoch, timestamp: broker.Latest})
			}
		}
	}
	if byPattern && len(ends)+len(errs) == 0 {
		errs = append(errs, errNoMatch)
	}
	if len(errs) > 0 {
		return nil, errs
	}
	slices.SortFunc(ends, compareEnds)
	return ends, w.listHighWatermarks(ctx, byLeader, ends)
}

// listHighWatermarks sets the offsets of ends.
func (w *endWatch) listHighWatermarks(ctx context.Context, byLeader map[int32][]listQuery, ends []partitionEnd) (errs []error) {
	all := make(listResults, len(ends))
	var mu sync.Mutex
	var listing sync.WaitGroup
	for leader, queries := range byLeader {
		listing.Go(func() {
			results, err := w.c.listOffsetsBackground(ctx, leader, isolationUncommitted, queries)
			mu.Lock()
			defer mu.Unlock()
			for _, q := range queries {
				all[q.key] = partition.ListedOffset{Offset: results[q.key].Offset, Err: cmp.Or(err, results[q.key].Err)}
			}
		})
	}
	listing.Wait()
	for i := range ends {
		listed := all[ends[i].p.Key()]
		ends[i].offset = listed.Offset
		if listed.Err != nil {
			errs = append(errs, listed.Err)
		}
	}
	return errs
}

// subscribedPartitions returns the metadata of a topic's subscribed and consumed partitions. That is nil if one does not exist.
func (c *Consumer) subscribedPartitions(t *kmsg.MetadataResponseTopic) map[int32]*kmsg.MetadataResponseTopicPartition {
	existing := partitionsIn(t)
	subscribed := make(map[int32]*kmsg.MetadataResponseTopicPartition)
	for _, p := range c.partitionsOf(*t.Topic) {
		// A topic that was recreated with fewer partitions leaves some without end offsets. One that has those is only
		// missing from a stale response.
		if id := p.Key().Partition; existing[id] != nil || p.Snapshot().Position.HighWatermark >= 0 {
			subscribed[id] = existing[id]
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for id := range c.sub.StartOffsets(*t.Topic, slices.Collect(maps.Keys(existing))) {
		subscribed[id] = existing[id]
	}
	return subscribed
}
