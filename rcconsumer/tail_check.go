package rcconsumer

import (
	"context"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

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
