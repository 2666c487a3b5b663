package txncommit

import (
	"context"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// history holds the last offsets that one producer epoch wrote. Without KIP-890 an epoch
// spans transactions, so a purge between two of them can also make the broker discard
// a batch; see errDiscarded.
type history struct {
	producer identity
	topics   map[string]*topicHistory
	pruned   time.Time
}

type topicHistory struct {
	id      topicid.ID // None if unknown
	last    map[int32]int64
	written time.Time
}

// producerRetention is the longest default for which brokers remember an idle producer.
const producerRetention = 7 * 24 * time.Hour

// add records a transaction's offsets. It returns an error if one was acknowledged before.
func (h *history) add(ctx context.Context, cl *kgo.Client, r results) (err error) {
	if len(r.written) == 0 {
		return nil
	}
	now := time.Now()
	if h.topics == nil || h.producer != r.producer {
		// Sequence numbers start over with each epoch, so the broker cannot confuse a batch with an earlier epoch's.
		h.producer = r.producer
		h.topics = make(map[string]*topicHistory)
	}
	if now.Sub(h.pruned) > time.Hour {
		// A producer that keeps writing to new topics would otherwise remember them all.
		maps.DeleteFunc(h.topics, func(_ string, t *topicHistory) bool { return now.Sub(t.written) > producerRetention })
		h.pruned = now
	}
	for p, offsets := range r.written {
		t := h.topics[p.topic]
		if t == nil || t.repeats(p.id, offsets.first) {
			id := cachedTopicID(ctx, cl, p.topic)
			if t == nil || topicid.Differ(id, t.id) {
				// The offsets of a recreated topic start over. Beside the old topic's, they would look like discarded
				// batches, and abort healthy transactions.
				t = &topicHistory{id: id, last: make(map[int32]int64)}
				h.topics[p.topic] = t
			}
		}
		if t.repeats(p.id, offsets.first) {
			// The broker took the batch for a retry, and returned the earlier one's offset. A commit would pass input
			// whose output was never written.
			err = errDiscarded(p, offsets.first)
		}
		t.last[p.id] = max(t.last[p.id], offsets.last)
		t.written = now
	}
	return err
}

func (t *topicHistory) repeats(partition int32, offset int64) bool {
	last, ok := t.last[partition]
	return ok && offset >= 0 && offset <= last
}

// cachedTopicID returns the ID under which kgo produces to the topic, or None.
func cachedTopicID(ctx context.Context, cl *kgo.Client, topic string) (id topicid.ID) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	if resp, err := cl.RequestCachedMetadata(ctx, req, time.Minute); err == nil && len(resp.Topics) == 1 {
		id = resp.Topics[0].TopicID
	}
	return id
}
