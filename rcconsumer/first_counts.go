package rcconsumer

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
)

// A stale broker can omit partitions, or a whole topic. Those would then count as late (see late_partitions.go), and a
// consumer that wants the end would read their old records. So a first count is the highest that several brokers give.

const (
	// Two responses suffice, since one must be from another broker than the first. A third request spares the wait for
	// a broker that hangs.
	countRequests, countResponses = 3, 2
)

// observeFirstCounts precedes the use of a Metadata response, so that the commit of a start has the count.
func (m *metadata) observeFirstCounts(ctx context.Context, resp *kmsg.MetadataResponse, all bool) {
	counts := partitionCounts(resp)
	maps.DeleteFunc(counts, func(topic string, n int32) bool {
		return (all && !m.c.cfg.matches(topic)) || !m.c.needsFirstCount(topic, n)
	})
	if len(counts) == 0 {
		return
	}

	others := m.requestFromSeveral(ctx, resp.Brokers, slices.Sorted(maps.Keys(counts)))
	if len(others) < min(countResponses, len(resp.Brokers)) {
		return // they may all be from the stale broker; the next Metadata response tries again
	}
	confirmed := make(map[string]int32)
	for _, other := range others {
		for topic, n := range partitionCounts(other) {
			confirmed[topic] = max(confirmed[topic], counts[topic], n)
		}
	}
	for topic, n := range confirmed {
		if m.c.needsFirstCount(topic, n) { // it may have been purged meanwhile
			m.c.groupTopics.update(topic, func(t *groupTopic) { t.lowerFirstCount(n) })
		}
	}
}

// needsFirstCount reports whether a topic with n partitions lacks a first count, and a later partition would start at its end.
func (c *Consumer) needsFirstCount(topic string, n int32) bool {
	c.mu.Lock()
	moving := c.sub.HasMovingStart(topic, n)
	c.mu.Unlock()
	return moving && c.groupTopics.get(topic).firstCount == nil
}

// partitionCounts has 0 for a topic that does not exist, and omits one with another error.
func partitionCounts(resp *kmsg.MetadataResponse) map[string]int32 {
	counts := make(map[string]int32)
	for _, t := range resp.Topics {
		if t.Topic != nil && (t.ErrorCode == 0 || t.ErrorCode == kerr.UnknownTopicOrPartition.Code) {
			counts[*t.Topic] = int32(len(t.Partitions))
		}
	}
	return counts
}

// requestFromSeveral returns up to countResponses responses, each from another broker.
func (m *metadata) requestFromSeveral(ctx context.Context, brokers []kmsg.MetadataResponseBroker, topics []string) (responses []*kmsg.MetadataResponse) {
	brokers = brokers[:min(len(brokers), countRequests)]
	results := make(chan *kmsg.MetadataResponse, len(brokers)) // nil after a failure
	for _, b := range brokers {
		// A cancellation would close a connection that other requests share, so a spare request runs to its end.
		m.c.spawnIfOpen(func(ctx context.Context) {
			resp, _ := m.c.cl.Broker(int(b.NodeID)).Request(ctx, newMetadataRequest(topics))
			metadata, _ := resp.(*kmsg.MetadataResponse)
			results <- metadata
		})
	}

	var slow <-chan time.Time // it starts at the first response, because a login can take longer
	timeout := time.After(m.c.cfg.requestTimeout)
	for range brokers {
		select {
		case resp := <-results:
			if resp == nil {
				continue
			}
			responses = append(responses, resp)
			if len(responses) == countResponses {
				return responses
			}
			slow = time.After(broker.SlowAfter)
		case <-slow:
			return responses
		case <-timeout:
			return responses
		case <-ctx.Done():
			return responses
		}
	}
	return responses
}
