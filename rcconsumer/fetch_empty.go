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
// the log. The partition is caught up only if a tailCheck rules out tiered
// storage and two probes, which fetch only this partition, are empty as well.
type tailProbe struct {
	since time.Time // time of the first empty response; zero if none

	check     tailCheckState
	checkedAt time.Time

	due     bool  // the next request is a probe
	empties int   // empty responses to probes
	end     int64 // their smallest end offset, exclusive
}

const probesNeeded = 2

// handleEmptyLocked handles a partition response with no records and no error.
// It never moves the position, because an empty response does not prove that an
// offset is absent (kafka4beam/brod#326).
//
// It returns false if other partitions may have filled the response.
func (p *partition) handleEmptyLocked(pr *partitionResponse, ev *pendingEvents) (served bool) {
	end := pr.part.LastStableOffset
	if p.cfg.readUncommitted {
		end = pr.part.HighWatermark
	}
	switch {
	case pr.part.PreferredReadReplica >= 0:
		// The leader redirected to a replica that the consumer is not using.
		p.probe = tailProbe{}
		p.backOffEmptyLocked()
	case p.fetchOffset == end || end < 0:
		p.emptyResponses, p.probe = 0, tailProbe{} // idle at the end of the log
	case p.fetchOffset > end:
		// Between the LSO and the high watermark, a broker ignores the max wait and
		// responds immediately.
		p.probe = tailProbe{}
		p.backOffEmptyLocked()
	case p.pos.compactedTo >= end:
		p.backOffEmptyLocked() // the tail is known to be compacted
	case !pr.probe && !pr.first && pr.totalBytes > 0:
		return false // rotation soon puts this partition first
	default:
		p.probeLocked(pr.probe, end, ev)
	}
	return true
}

// backOffEmptyLocked backs off a partition whose empty responses return
// immediately.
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
	p.pos.compactedTo = p.probe.end
	p.probe = tailProbe{}
	p.backOffEmptyLocked()
	ev.moved = true // the partition may have caught up
}

// cancelProbeIfOmitted stops probing a partition that the broker omitted from
// the response. Repeated probes would starve the other partitions.
func (target *fetchTarget) cancelProbeIfOmitted() {
	if target.handled {
		return
	}
	target.p.mu.Lock()
	target.p.probe = tailProbe{}
	target.p.mu.Unlock()
}

// handleUnchanged handles the partitions that an incremental response omits.
func (f *fetcher) handleUnchanged(pl *fetchPlan, resp *kmsg.FetchResponse) {
	total, now := recordBytes(resp), time.Now()
	for i := range pl.targets {
		target := &pl.targets[i]
		if target.handled {
			continue
		}
		var ev pendingEvents
		target.p.mu.Lock()
		if target.p.gen == target.gen {
			target.p.fetchSucceededLocked(resp.Version)
			target.p.handleUnchangedLocked(total, now, &ev)
		}
		target.p.mu.Unlock()
		f.c.dispatch(target.p, &ev)
	}
}

// handleUnchangedLocked is the counterpart of handleEmptyLocked for a partition
// that an incremental response omits.
//
// The omission shows that the high watermark is unchanged. At read_committed the
// LSO is unchanged too, or the response would have had records. At
// read_uncommitted, an LSO below the high watermark may have moved, so it is
// left to endOffsetRefresher.
func (p *partition) handleUnchangedLocked(total int, now time.Time, ev *pendingEvents) {
	if stable := p.pos.LastStableOffset; stable >= 0 && (stable == p.pos.HighWatermark || !p.pos.readUncommitted) {
		p.pos.UpdatedAt = now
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
	case p.pos.compactedTo >= end:
		p.backOffEmptyLocked()
	case total == 0: // other partitions did not fill the response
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

// checkTails decides from the topic configs whether empty responses are due to
// compaction. If DescribeConfigs fails, or a topic is both compacted and tiered,
// it compares the fetch offset with the local log start offset.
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
