package rcconsumer

import (
	"context"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// probing is the state of a partition that gets empty responses below its end
// offset. Other partitions may have filled the response, a read from tiered
// storage may be slow or over quota, or compaction may have removed the tail of
// the log. The tail counts as read only if tail_check.go rules out tiered
// storage and two requests for this partition alone are empty as well.
type probing struct {
	since time.Time // of the first empty response; zero if there is none

	check     tailCheckState
	checkedAt time.Time

	due     bool  // the next request is for this partition alone
	empties int   // empty responses to such requests
	end     int64 // their smallest end offset, exclusive
}

const probesNeeded = 2

// emptyLocked handles an answer without bytes and without error. The position
// never moves on it: no bytes is no proof that an offset does not exist
// (kafka4beam/brod#326).
//
// It reports whether the partition had its turn: one that waits at the end did,
// one that may have been left out by others did not.
func (p *partition) emptyLocked(a *answer, n *notices) (served bool) {
	end := a.part.LastStableOffset
	if p.cfg.readUncommitted {
		end = a.part.HighWatermark
	}
	switch {
	case a.part.PreferredReadReplica >= 0:
		// The bytes are at a replica that is not followed, at least not now.
		p.probe = probing{}
		p.quietLocked()
	case p.fetchOffset == end || end < 0:
		p.quiet, p.probe = 0, probing{} // the normal wait for more
	case p.fetchOffset > end:
		// Up to the high watermark a broker answers at once here, whatever
		// wait was asked for.
		p.probe = probing{}
		p.quietLocked()
	case p.pos.readTo >= end:
		p.quietLocked() // nothing is left, known already
	case !a.alone && !a.first && a.total > 0:
		return false // others used up the answer; the first turn comes soon
	default:
		p.probeLocked(a.alone, end, n)
	}
	return true
}

// quietLocked parks a partition whose empty answers do not wait.
func (p *partition) quietLocked() {
	p.quiet++
	p.parkLocked(backoff(p.quiet, 20*time.Millisecond, 500*time.Millisecond))
}

func (p *partition) probeLocked(alone bool, end int64, n *notices) {
	now := time.Now()
	if p.probe.since.IsZero() {
		p.probe.since = now
	}
	if p.probe.check != tailLocal {
		if p.probe.check == tailUnproven && now.Sub(p.probe.checkedAt) >= tailCheckInterval {
			p.probe.check, n.awaits = tailCheckDue, true
		}
		p.quietLocked()
		return
	}
	if !alone {
		p.probe.due = true
		return
	}
	if p.probe.empties == 0 || end < p.probe.end {
		p.probe.end = end
	}
	if p.probe.empties++; p.probe.empties < probesNeeded {
		return
	}
	p.pos.readTo = p.probe.end
	p.probe = probing{}
	p.quietLocked()
	n.moved = true // for those who wait until everything is read
}

// unprobed ends the probing of a partition that was left out even when asked
// for alone: the others must have their turn.
func (w *wanted) unprobed() {
	if w.settled {
		return
	}
	w.p.mu.Lock()
	w.p.probe = probing{}
	w.p.mu.Unlock()
}

// unchanged goes through the partitions that an answer within a session left
// out: the broker has nothing to tell of them.
func (b *broker) unchanged(pl *plan, resp *kmsg.FetchResponse) {
	total := bytesIn(resp)
	for i := range pl.wanted {
		w := &pl.wanted[i]
		if w.settled {
			continue
		}
		var n notices
		w.p.mu.Lock()
		if w.p.gen == w.gen {
			w.p.fetchSucceededLocked(resp.Version)
			w.p.unchangedLocked(total, &n)
		}
		w.p.mu.Unlock()
		b.c.tell(w.p, &n)
	}
}

// unchangedLocked is emptyLocked for an answer that leaves the partition out. A
// broker leaves one out only if its high watermark is what it was, and the last
// stable offset cannot have passed the fetch offset: the bytes in between would
// be there. At read_uncommitted the fetch offset is far ahead of it and nothing
// tells: then the sampler has to ask.
func (p *partition) unchangedLocked(total int, n *notices) {
	if stable := p.pos.LastStableOffset; stable >= 0 && (stable == p.pos.HighWatermark || !p.pos.readUncommitted) {
		p.pos.UpdatedAt = time.Now()
	}
	p.trouble.streak = 0
	p.ails.fetch.ended()
	end := p.pos.end()
	switch {
	case p.fetchOffset == end || end < 0:
		p.quiet, p.probe = 0, probing{}
	case p.fetchOffset > end:
		p.probe = probing{}
		p.quietLocked()
	case p.pos.readTo >= end:
		p.quietLocked()
	case total == 0: // nobody used up the answer
		p.probeLocked(false, end, n)
	}
}

// tailCheckState tracks the search for evidence that an empty Fetch response
// below the end offset is caused by compaction and not by tiered storage.
type tailCheckState uint8

const (
	tailUnproven tailCheckState = iota
	tailCheckDue
	tailCheckInFlight
	tailLocal // the broker would have returned any remaining record
)

// tailCheckInterval is the pause after a check that found no evidence.
const tailCheckInterval = 10 * time.Second

// tailCheck is the check of one partition.
type tailCheck struct {
	p      *partition
	offset int64
	since  time.Time // identifies the series of empty responses
	local  bool
}

// dueTailChecks returns the checks to start, by leader.
func (r *resetter) dueTailChecks() map[int32][]*tailCheck {
	due := make(map[int32][]*tailCheck)
	for _, p := range r.c.allPartitions() {
		p.mu.Lock()
		if p.probe.check == tailCheckDue {
			p.probe.check = tailCheckInFlight
			due[p.leader] = append(due[p.leader], &tailCheck{p: p, offset: p.fetchOffset, since: p.probe.since})
		}
		p.mu.Unlock()
	}
	return due
}

// checkTails reads the topic configs. If they may not be read, or a topic is
// both compacted and tiered, the local log start offset decides.
func (c *Consumer) checkTails(ctx context.Context, leader int32, checks []*tailCheck) {
	configs := c.describeStorage(ctx, leader, checks)
	var questions []question
	for _, t := range checks {
		cfg, known := configs[t.p.topic]
		t.local = cfg.compacted && !cfg.tiered
		if !known || cfg.compacted && cfg.tiered {
			questions = append(questions, question{key: t.p.key(), epoch: -1, timestamp: timestampLocalStart})
		}
	}
	var localStarts ends
	if len(questions) > 0 {
		localStarts, _ = c.listEnds(ctx, leader, isolationUncommitted, questions) // a failure is no evidence; Health reports the wait
	}
	for _, t := range checks {
		if start, ok := localStarts[t.p.key()]; ok {
			t.local = start.offset >= 0 && start.offset <= t.offset
		}
		t.apply()
	}
}

func (t *tailCheck) apply() {
	p := t.p
	p.mu.Lock()
	if p.probe.check == tailCheckInFlight && p.probe.since.Equal(t.since) && p.fetchOffset == t.offset {
		p.probe.check, p.probe.checkedAt = tailUnproven, time.Now()
		if t.local {
			p.probe.check, p.probe.due = tailLocal, true
		}
	}
	p.mu.Unlock()
}

// topicStorage is the part of a topic's config that explains empty responses.
type topicStorage struct{ compacted, tiered bool }

const (
	configCleanupPolicy = "cleanup.policy"
	configRemoteStorage = "remote.storage.enable"
)

// describeStorage returns the configs of the topics that could be described.
func (c *Consumer) describeStorage(ctx context.Context, broker int32, checks []*tailCheck) map[string]topicStorage {
	req := kmsg.NewPtrDescribeConfigsRequest()
	requested := make(map[string]bool)
	for _, t := range checks {
		if requested[t.p.topic] {
			continue
		}
		requested[t.p.topic] = true
		r := kmsg.NewDescribeConfigsRequestResource()
		r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeTopic, t.p.topic
		r.ConfigNames = []string{configCleanupPolicy, configRemoteStorage}
		req.Resources = append(req.Resources, r)
	}
	resp, err := req.RequestWith(ctx, c.cl.Broker(int(broker)))
	if err != nil {
		c.report.log(kgo.LogLevelDebug, "DescribeConfigs failed", "broker", broker, "err", err)
		return nil
	}
	configs := make(map[string]topicStorage)
	for _, r := range resp.Resources {
		if r.ErrorCode == 0 {
			configs[r.ResourceName] = storageOf(r.Configs)
		}
	}
	return configs
}

func storageOf(configs []kmsg.DescribeConfigsResponseResourceConfig) (s topicStorage) {
	for _, cfg := range configs {
		switch {
		case cfg.Value == nil:
		case cfg.Name == configCleanupPolicy:
			s.compacted = strings.Contains(*cfg.Value, "compact")
		case cfg.Name == configRemoteStorage:
			s.tiered = strings.EqualFold(*cfg.Value, "true")
		}
	}
	return s
}
