package rcconsumer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/backoff"
	"example.com/readcommitted/rcconsumer/internal/monitor"
	"example.com/readcommitted/rcconsumer/internal/notify"
)

// metadata keeps leaders, topic IDs and the partitions of whole topics up to
// date, on a goroutine that lives as long as the consumer.
type metadata struct {
	c      *Consumer
	wake   chan struct{} // capacity 1
	urgent chan struct{} // capacity 1; ends the pause between two requests

	// Of the goroutine alone:
	retries      int
	reported     map[partitionKey]reportedError // last error told; by topic and partition, by neither for the request itself
	missingSince map[string]time.Time           // since when topics that are read are missing

	failures      monitor.SharedStreak         // requests without an answer
	topicFailures monitor.Rounds[partitionKey] // errors of topics and partitions, by answer
}

// minRefreshInterval is the shortest time between two Metadata requests.
const minRefreshInterval = 100 * time.Millisecond

func newMetadata(c *Consumer) *metadata {
	return &metadata{
		c: c, wake: make(chan struct{}, 1), urgent: make(chan struct{}, 1),
		reported: make(map[partitionKey]reportedError), missingSince: make(map[string]time.Time),
	}
}

// refresh asks for metadata soon.
func (m *metadata) refresh() { notify.Signal(m.wake) }

// refreshNow is refresh without the rate limit, for a new assignment.
func (m *metadata) refreshNow() {
	notify.Signal(m.wake)
	notify.Signal(m.urgent)
}

// refreshAfter asks for metadata when d has passed, and every second after that,
// until the returned function is called: a Fetch that is not answered may mean
// that its broker is gone, and its partitions lead elsewhere.
func (m *metadata) refreshAfter(d time.Duration) (done func()) {
	stop := make(chan struct{})
	t := time.AfterFunc(d, func() {
		for {
			m.refresh()
			select {
			case <-stop:
				return
			case <-time.After(time.Second):
			}
		}
	})
	return func() {
		if !t.Stop() {
			close(stop)
		}
	}
}

func (m *metadata) run(ctx context.Context) {
	wake := m.wake
	wait := time.Duration(0)
	for ctx.Err() == nil {
		notify.Sleep(ctx, wait, wake)
		if ctx.Err() != nil {
			return
		}
		started := time.Now()
		wait = m.update(ctx)
		if g := m.c.group; g != nil && m.c.cfg.regex && g.rediscover(time.Now()) {
			wait = min(wait, rediscoverInterval)
		}
		notify.Sleep(ctx, minRefreshInterval-time.Since(started), m.urgent)
	}
}

// update asks once and applies the answer. It returns when to ask again unless
// woken before.
func (m *metadata) update(ctx context.Context) time.Duration {
	named, all := m.c.subscribed()
	// kgo matches a group's patterns, and says nothing if it cannot log in.
	connecting := m.c.group != nil && m.c.monitor.FirstResponse().IsZero()
	if len(named) == 0 && !all && !connecting {
		m.failures.Reset()
		m.topicFailures.EndRound()
		return m.c.cfg.metadataMaxAge
	}
	m.pruneReported(named, all)
	resp, err := m.request(ctx, named, all)
	if err != nil {
		m.retries++
		m.recordRequestFailure(err)
		m.c.reportAuthFailure(fmt.Errorf("metadata: %w", err))
		m.reportError(partitionKey{partition: -1}, fmt.Errorf("metadata: %w", err), false)
		return backoff.Exponential(m.retries, 250*time.Millisecond, 2500*time.Millisecond)
	}
	delete(m.reported, partitionKey{partition: -1})
	complete := m.apply(resp, all)
	m.failures.Reset()
	m.topicFailures.EndRound()
	if !complete {
		m.retries++
		return backoff.Exponential(m.retries, 250*time.Millisecond, 2500*time.Millisecond)
	}
	m.retries = 0
	return m.c.cfg.metadataMaxAge
}

// onDialFailure asks for metadata when a broker cannot be connected to: kgo may go
// on to try that one, and another one may answer. While no other does either,
// the requests have their own pace.
func (c *Consumer) onDialFailure() {
	if !c.meta.failures.Load().Active() {
		c.meta.refresh()
	}
}

// recordRequestFailure notes for Health that there was no answer.
func (m *metadata) recordRequestFailure(err error) {
	if monitor.IsCancelled(err) {
		return
	}
	m.failures.Fail(err, time.Now())
	if monitor.IsTransport(err) {
		m.c.monitor.RequestFailed(err)
	}
}

// reportedError is an error that was told, and the change that had named its topic
// by then: who subscribes anew must hear of it again.
type reportedError struct {
	text    string
	version uint64
	at      time.Time
}

// repeatErrorAfter is how long nothing is said of an error of a topic that will
// not go away by itself, and stays: kgo's pace. Who only looks at polls would
// take silence for an empty topic.
const repeatErrorAfter = 5 * time.Second

// reportError reports an error once per change. One that may go away by itself is not
// told again while it stays, since it is asked for every few seconds.
func (m *metadata) reportError(k partitionKey, err error, permanent bool) (reported bool) {
	current := reportedError{err.Error(), m.c.subscriptionVersion(k.topic), time.Now()}
	last := m.reported[k]
	again := permanent && current.at.Sub(last.at) >= repeatErrorAfter
	if last.text == current.text && last.version == current.version && !again {
		return false
	}
	m.reported[k] = current
	m.c.report.fetchError(k.topic, k.partition, err)
	return true
}

// pruneReported forgets errors of topics that are not asked for by name any more.
func (m *metadata) pruneReported(named []string, all bool) {
	maps.DeleteFunc(m.reported, func(k partitionKey, _ reportedError) bool {
		return !all && k.topic != "" && !slices.Contains(named, k.topic)
	})
}

// apply adopts what an answer says, and reports whether everything that is to
// be read has a leader.
func (m *metadata) apply(resp *kmsg.MetadataResponse, all bool) (complete bool) {
	complete = true
	m.c.updateBrokers(resp.Brokers) // first: a leader may name one of them in its first answer
	seen := make(map[string]bool, len(resp.Topics))
	for i := range resp.Topics {
		t := &resp.Topics[i]
		if t.Topic == nil || all && (t.IsInternal || !m.c.cfg.matches(*t.Topic)) {
			continue
		}
		name := *t.Topic
		seen[name] = true
		if err := kerr.ErrorForCode(t.ErrorCode); err != nil {
			m.handleTopicError(partitionKey{topic: name, partition: -1}, err)
			complete = false
			continue
		}
		delete(m.reported, partitionKey{topic: name, partition: -1})
		if !m.applyTopic(name, t) {
			complete = false
		}
	}
	if all {
		m.releaseMissing(seen)
	}
	m.c.stopUnusedFetchers()
	return complete
}

// handleTopicError reports that a topic, or one partition, cannot be read. As in kgo an
// error that may go away is retried and only logged, any other is handed out as
// well.
func (m *metadata) handleTopicError(k partitionKey, err error) {
	m.topicFailures.Fail(k, err, time.Now())
	wrapped := fmt.Errorf("topic %s: metadata: %w", k.topic, err)
	if k.partition >= 0 {
		wrapped = fmt.Errorf("topic %s partition %d: metadata: %w", k.topic, k.partition, err)
	}
	permanent := !kerr.IsRetriable(err)
	if !m.reportError(k, wrapped, permanent) {
		return
	}
	if permanent || m.c.cfg.keepRetryable {
		m.c.injectIfSubscribed(k, wrapped)
	}
	if g := m.c.group; g != nil && errors.Is(err, kerr.UnknownTopicOrPartition) {
		g.expect(k.topic)
	}
}

// releaseMissing ends the reading of topics of a pattern that are gone. One
// answer without a topic proves nothing: a broker that has just started knows
// few. Begun anew after that the topic would be read twice, or not at all.
func (m *metadata) releaseMissing(seen map[string]bool) {
	now := time.Now()
	for _, topic := range m.c.assignedTopics() {
		if seen[topic] {
			delete(m.missingSince, topic)
			continue
		}
		since, known := m.missingSince[topic]
		if !known {
			m.missingSince[topic] = now
		} else if now.Sub(since) >= m.c.cfg.missingAfter {
			delete(m.missingSince, topic)
			m.c.report.log(kgo.LogLevelWarn, "a topic is gone and no longer read", "topic", topic, "missing_for", now.Sub(since))
			m.c.releaseTopic(topic)
		}
	}
}

// metadataHedgeDelay is how long the broker that was asked may think before
// another one is asked too: it may be the one that hangs, and a slow one must
// still be heard. metadataAsks is how many are asked at most.
const (
	metadataHedgeDelay  = time.Second
	maxMetadataRequests = 4
)

type metadataResult struct {
	resp *kmsg.MetadataResponse
	err  error
}

// request returns the first response that arrives. The timeouts are kgo's.
func (m *metadata) request(ctx context.Context, named []string, all bool) (*kmsg.MetadataResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	results := make(chan metadataResult, maxMetadataRequests)
	return firstResponse(results, func() {
		wg.Go(func() {
			resp, err := m.requestOnce(ctx, named, all)
			results <- metadataResult{resp, err}
		})
	})
}

// firstResponse has one broker asked after the other until one answers, or all
// that were asked have failed.
func firstResponse(results <-chan metadataResult, send func()) (*kmsg.MetadataResponse, error) {
	next := time.NewTicker(metadataHedgeDelay)
	defer next.Stop()
	send()
	for sent, failed := 1, 0; ; {
		select {
		case <-next.C:
			if sent < maxMetadataRequests {
				sent++
				send()
			}
		case res := <-results:
			if res.err != nil {
				failed++
			}
			if res.err == nil || failed == sent {
				return res.resp, res.err
			}
		}
	}
}

// requestOnce asks one broker; kgo chooses another one each time.
func (m *metadata) requestOnce(ctx context.Context, named []string, all bool) (*kmsg.MetadataResponse, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation = m.c.cfg.autoCreate && !all && m.c.subscribedByName(named)
	if !all {
		req.Topics = make([]kmsg.MetadataRequestTopic, 0, len(named))
		for _, name := range named {
			t := kmsg.NewMetadataRequestTopic()
			t.Topic = kmsg.StringPtr(name)
			req.Topics = append(req.Topics, t)
		}
	}
	if !all && req.AllowAutoTopicCreation == m.c.cfg.autoCreate {
		// This path reports a failure after fewer retries, but it always uses the
		// client's AllowAutoTopicCreation. No cached entry is young enough.
		return m.c.cl.RequestCachedMetadata(ctx, req, time.Nanosecond)
	}
	return req.RequestWith(ctx, m.c.cl)
}

// applyTopic takes over what metadata says of one topic: new partitions, its ID,
// leaders. It reports whether all partitions that are to be read have one.
func (m *metadata) applyTopic(topic string, t *kmsg.MetadataResponseTopic) (complete bool) {
	metas := make(map[int32]*kmsg.MetadataResponseTopicPartition, len(t.Partitions))
	for i := range t.Partitions {
		metas[t.Partitions[i].Partition] = &t.Partitions[i]
	}
	complete = true
	for _, id := range m.c.startSubscribed(topic, metas) { // named by the caller, not there yet
		m.handleTopicError(partitionKey{topic: topic, partition: id}, kerr.UnknownTopicOrPartition)
		complete = false
	}
	for _, p := range m.c.partitionsOf(topic) {
		if !m.applyPartition(p, t.TopicID, metas[p.id]) {
			complete = false
		}
	}
	return complete
}

// applyPartition takes over what metadata says of one partition that is read, and reports
// whether it has a leader. A partition that is not mentioned is read on: one
// answer without it proves nothing.
func (m *metadata) applyPartition(p *partition, topicID [16]byte, meta *kmsg.MetadataResponseTopicPartition) (complete bool) {
	k := p.key()
	if !m.c.checkTopicID(p, topicID) {
		return false
	}
	if meta == nil {
		m.handleTopicError(k, kerr.UnknownTopicOrPartition)
		return false
	}
	if err := leaderError(meta); err != nil {
		m.handleTopicError(k, err)
	} else {
		delete(m.reported, k)
	}
	moved, stale := p.updateLeader(meta.Leader, meta.LeaderEpoch)
	if moved {
		m.c.route(p)
	}
	return meta.Leader >= 0 && !stale
}

// leaderError is why a partition has no leader, nil if it has one.
func leaderError(p *kmsg.MetadataResponseTopicPartition) error {
	if p.Leader >= 0 {
		return nil
	}
	if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
		return err
	}
	return kerr.LeaderNotAvailable
}

// setLeaderLocked adopts what metadata or a broker's hint says, if it is not
// older than what is known, and reports whether anything changed.
func (p *partition) setLeaderLocked(leader, epoch int32) bool {
	if leader < 0 {
		leader = noLeader
	}
	if leader < 0 || epoch < 0 {
		epoch = p.leaderEpoch // no epoch undoes none that is known, else a truncation would go unseen: twmb/franz-go#1331
	}
	if p.closed || epoch < p.leaderEpoch || leader == p.leader && epoch == p.leaderEpoch {
		return false
	}
	newEpoch := epoch > p.leaderEpoch
	p.leader, p.leaderEpoch = leader, epoch
	if newEpoch {
		p.requireValidationLocked()
	}
	p.logVersion++
	p.setReadReplicaLocked(noLeader) // the new leader may prefer another replica
	return true
}

// maxStaleMetadata is how many Metadata answers in a row may name an older leader
// epoch before it is believed: kgo's number. A lagging broker answers so for a
// moment, a cluster that lost its epochs for ever.
const maxStaleMetadata = 5

// updateLeader adopts a Metadata answer. A broker that is behind is not believed, until
// it has said the same for so long that it must be right.
func (p *partition) updateLeader(leader, epoch int32) (changed, stale bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	stale = epoch >= 0 && epoch < p.leaderEpoch
	if !stale {
		p.staleEpochs = 0
	} else if p.staleEpochs++; p.staleEpochs >= maxStaleMetadata {
		p.staleEpochs, p.leaderEpoch, p.endOffsetsEpoch, stale = 0, -1, -1, false
	}
	return p.setLeaderLocked(leader, epoch), stale
}
