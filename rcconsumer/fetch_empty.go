package rcconsumer

import (
	"context"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/backoff"
)

// tailProbe is the state of a partition that gets empty responses below its end
// offset. Other partitions may have filled the response, a read from tiered
// storage may be slow or over quota, or compaction may have removed the tail of
// the log. The tail counts as read only if tail_check.go rules out tiered
// storage and two requests for this partition alone are empty as well.
type tailProbe struct {
	since time.Time // of the first empty response; zero if there is none

	check     tailCheckState
	checkedAt time.Time

	due     bool  // the next request is for this partition alone
	empties int   // empty responses to such requests
	end     int64 // their smallest end offset, exclusive
}

const probesNeeded = 2

// handleEmptyLocked handles an answer without bytes and without error. The position
// never moves on it: no bytes is no proof that an offset does not exist
// (kafka4beam/brod#326).
//
// It reports whether the partition had its turn: one that waits at the end did,
// one that may have been left out by others did not.
func (p *partition) handleEmptyLocked(pr *partitionResponse, ev *pendingEvents) (served bool) {
	end := pr.part.LastStableOffset
	if p.cfg.readUncommitted {
		end = pr.part.HighWatermark
	}
	switch {
	case pr.part.PreferredReadReplica >= 0:
		// The bytes are at a replica that is not followed, at least not now.
		p.probe = tailProbe{}
		p.backOffEmptyLocked()
	case p.fetchOffset == end || end < 0:
		p.emptyResponses, p.probe = 0, tailProbe{} // the normal wait for more
	case p.fetchOffset > end:
		// Up to the high watermark a broker answers at once here, whatever
		// wait was asked for.
		p.probe = tailProbe{}
		p.backOffEmptyLocked()
	case p.pos.readTo >= end:
		p.backOffEmptyLocked() // nothing is left, known already
	case !pr.probe && !pr.first && pr.totalBytes > 0:
		return false // others used up the answer; the first turn comes soon
	default:
		p.probeLocked(pr.probe, end, ev)
	}
	return true
}

// backOffEmptyLocked parks a partition whose empty answers do not wait.
func (p *partition) backOffEmptyLocked() {
	p.emptyResponses++
	p.backOffLocked(backoff.Exponential(p.emptyResponses, 20*time.Millisecond, 500*time.Millisecond))
}

func (p *partition) probeLocked(isProbe bool, end int64, ev *pendingEvents) {
	now := time.Now()
	if p.probe.since.IsZero() {
		p.probe.since = now
	}
	if p.probe.check != tailLocal {
		if p.probe.check == tailUnproven && now.Sub(p.probe.checkedAt) >= tailCheckInterval {
			p.probe.check, ev.wakeResetter = tailCheckDue, true
		}
		p.backOffEmptyLocked()
		return
	}
	if !isProbe {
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
	p.probe = tailProbe{}
	p.backOffEmptyLocked()
	ev.moved = true // for those who wait until everything is read
}

// cancelProbeIfOmitted ends the probing of a partition that was left out even when asked
// for alone: the others must have their turn.
func (target *fetchTarget) cancelProbeIfOmitted() {
	if target.handled {
		return
	}
	target.p.mu.Lock()
	target.p.probe = tailProbe{}
	target.p.mu.Unlock()
}

// handleUnchanged goes through the partitions that an answer within a session left
// out: the broker has nothing to tell of them.
func (f *fetcher) handleUnchanged(pl *fetchPlan, resp *kmsg.FetchResponse) {
	total := recordBytes(resp)
	for i := range pl.targets {
		target := &pl.targets[i]
		if target.handled {
			continue
		}
		var ev pendingEvents
		target.p.mu.Lock()
		if target.p.gen == target.gen {
			target.p.fetchSucceededLocked(resp.Version)
			target.p.handleUnchangedLocked(total, &ev)
		}
		target.p.mu.Unlock()
		f.c.dispatch(target.p, &ev)
	}
}

// handleUnchangedLocked is emptyLocked for an answer that leaves the partition out. A
// broker leaves one out only if its high watermark is what it was, and the last
// stable offset cannot have passed the fetch offset: the bytes in between would
// be there. At read_uncommitted the fetch offset is far ahead of it and nothing
// tells: then the sampler has to ask.
func (p *partition) handleUnchangedLocked(total int, ev *pendingEvents) {
	if stable := p.pos.LastStableOffset; stable >= 0 && (stable == p.pos.HighWatermark || !p.pos.readUncommitted) {
		p.pos.UpdatedAt = time.Now()
	}
	p.retry.attempts = 0
	p.failures.fetch.Reset()
	end := p.pos.end()
	switch {
	case p.fetchOffset == end || end < 0:
		p.emptyResponses, p.probe = 0, tailProbe{}
	case p.fetchOffset > end:
		p.probe = tailProbe{}
		p.backOffEmptyLocked()
	case p.pos.readTo >= end:
		p.backOffEmptyLocked()
	case total == 0: // nobody used up the answer
		p.probeLocked(false, end, ev)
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
	var queries []listQuery
	for _, t := range checks {
		cfg, known := configs[t.p.topic]
		t.local = cfg.compacted && !cfg.tiered
		if !known || cfg.compacted && cfg.tiered {
			queries = append(queries, listQuery{key: t.p.key(), epoch: -1, timestamp: timestampLocalStart})
		}
	}
	var localStarts listResults
	if len(queries) > 0 {
		localStarts, _ = c.listOffsetsBackground(ctx, leader, isolationUncommitted, queries) // a failure is no evidence; Health reports the wait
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
