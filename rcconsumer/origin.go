package rcconsumer

import (
	"iter"
	"slices"
	"strings"
	"sync"
	"unsafe"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/committrack"
)

// origins maps a returned record to the log that it was read from. Topic,
// partition and offset do not identify a record: a recreated topic and a
// truncated log both reuse offsets.
//
// kgo.Record has no field for this, and its Context belongs to the application.
// Each log therefore gets its own copy of the topic name, and the address of
// that copy in Record.Topic identifies the log. This costs nothing per record
// and survives a copy of the record. Entries outlive assignments, because the
// application may hold records across a rebalance.
type origins struct {
	mu   sync.Mutex
	logs map[partitionKey][]origin // oldest first
}

// origin is one version of a partition's log.
type origin struct {
	topic       string // a copy that no other origin shares
	topicID     [16]byte
	truncatedAt kgo.EpochOffset // committrack.NoOffset if the log is intact
}

// maxOrigins is the number of versions remembered per partition.
const maxOrigins = 64

// topicName returns the Record.Topic for records of the partition's current log.
func (o *origins) topicName(k partitionKey, topicID [16]byte) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	logs := o.logs[k]
	if n := len(logs); n > 0 && logs[n-1].topicID == topicID && logs[n-1].truncatedAt == committrack.NoOffset {
		return logs[n-1].topic
	}
	if o.logs == nil {
		o.logs = make(map[partitionKey][]origin)
	}
	name := strings.Clone(k.topic)
	o.logs[k] = append(logs[max(0, len(logs)+1-maxOrigins):], origin{topic: name, topicID: topicID, truncatedAt: committrack.NoOffset})
	return name
}

// truncate invalidates the returned records at or above an offset.
func (o *origins) truncate(k partitionKey, topicID [16]byte, at kgo.EpochOffset) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range o.logs[k] {
		log := &o.logs[k][i]
		if log.topicID == topicID && (log.truncatedAt == committrack.NoOffset || at.Offset < log.truncatedAt.Offset) {
			log.truncatedAt = at
		}
	}
}

// commitOffsetLocked returns the offset that acknowledges r, and the ID of the topic
// that r was read from. The ID is zero for a record of unknown origin.
func (p *partition) commitOffsetLocked(r *kgo.Record) (at kgo.EpochOffset, topicID [16]byte) {
	at = kgo.EpochOffset{Epoch: r.LeaderEpoch, Offset: r.Offset + 1}
	if sameCopy(r.Topic, p.recordTopic) {
		return at, p.topicID
	}
	o := p.origins
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, log := range slices.Backward(o.logs[p.key()]) {
		if !sameCopy(log.topic, r.Topic) {
			continue
		}
		if log.truncatedAt != committrack.NoOffset && at.Offset > log.truncatedAt.Offset {
			at = log.truncatedAt
		}
		return at, log.topicID
	}
	return at, noTopicID
}

// sameCopy reports whether two strings share their bytes.
func sameCopy(a, b string) bool {
	return len(a) == len(b) && unsafe.StringData(a) == unsafe.StringData(b)
}

// highestPerLog yields the record with the highest offset of each run of
// adjacent records from one log.
func highestPerLog(rs []*kgo.Record) iter.Seq[*kgo.Record] {
	return func(yield func(*kgo.Record) bool) {
		for i := 0; i < len(rs); {
			highest := rs[i]
			for i++; i < len(rs) && rs[i].Partition == highest.Partition && sameCopy(rs[i].Topic, highest.Topic); i++ {
				if rs[i].Offset >= highest.Offset {
					highest = rs[i]
				}
			}
			if !yield(highest) {
				return
			}
		}
	}
}

// recordTopicLocked returns the Record.Topic for the next decoded batch.
func (p *partition) recordTopicLocked() string {
	if p.cfg.group == "" {
		return p.topic
	}
	if p.recordTopic == "" {
		p.recordTopic = p.origins.topicName(p.key(), p.topicID)
	}
	return p.recordTopic
}
