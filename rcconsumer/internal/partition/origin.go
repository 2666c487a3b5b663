package partition

import (
	"iter"
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/topicname"
	"example.com/readcommitted/rcconsumer/internal/committrack"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// Origins maps a returned record to the log that it was read from. Topic,
// partition and offset do not identify a record: a recreated topic and a
// truncated log both reuse offsets.
//
// kgo.Record has no field for this, and its Context belongs to the application.
// Each log therefore gets its own copy of the topic name, and the address of
// that copy in Record.Topic identifies the log. This costs nothing per record
// and survives a copy of the record. Entries outlive assignments, because the
// application may hold records across a rebalance.
type Origins struct {
	mu   sync.Mutex
	logs map[Key][]origin // oldest first
}

// origin is one version of a partition's log.
type origin struct {
	topic       string // a copy that no other origin shares
	topicID     topicid.ID
	truncatedAt kgo.EpochOffset // committrack.NoOffset if the log is intact
	end         int64           // the highest position in earlier assignments
	commit      GroupCommit     // the member's latest commit; zero if none
}

// GroupCommit is a committed offset with its metadata, by default the member ID.
type GroupCommit struct {
	At       kgo.EpochOffset
	metadata string
	// Needed is set if there is none, and the next owner could skip records without one: the group's commit belongs
	// to a deleted topic, or the partition is younger than the group.
	Needed bool
}

// NewGroupCommit returns a commit. metadata may be nil.
func NewGroupCommit(at kgo.EpochOffset, metadata *string) GroupCommit {
	if metadata == nil {
		return GroupCommit{At: at}
	}
	return GroupCommit{At: at, metadata: *metadata}
}

// maxOrigins is the number of versions remembered per partition.
const maxOrigins = 64

// topicName returns the Record.Topic for records of the partition's current log. If renew is set, it
// is a new copy, and the log's earlier records are of unknown origin.
func (o *Origins) topicName(k Key, topicID topicid.ID, renew bool) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	log := o.currentLocked(k, topicID)
	if renew {
		log.topic = topicname.New(k.Topic)
	}
	return log.topic
}

// currentLocked returns the partition's latest log, which it adds if necessary.
func (o *Origins) currentLocked(k Key, topicID topicid.ID) *origin {
	logs := o.logs[k]
	if n := len(logs); n == 0 || logs[n-1].topicID != topicID || logs[n-1].truncatedAt != committrack.NoOffset {
		if o.logs == nil {
			o.logs = make(map[Key][]origin)
		}
		logs = append(logs[max(0, n+1-maxOrigins):], origin{topic: topicname.New(k.Topic), topicID: topicID, truncatedAt: committrack.NoOffset})
		o.logs[k] = logs
	}
	return &logs[len(logs)-1]
}

// recordOriginLocked records how far the assignment has read, and its latest commit.
func (p *State) recordOriginLocked() {
	end := p.group.reached(p.pos.Next)
	id := p.topicID.ID()
	if !p.env.InGroup || id == topicid.None || end <= 0 {
		return
	}
	p.env.Origins.mu.Lock()
	defer p.env.Origins.mu.Unlock()
	log := p.env.Origins.currentLocked(p.Key(), id)
	log.end = max(log.end, end)
	if !p.group.storedAt.IsZero() {
		log.commit = p.group.stored
	}
}

// IsOldCommit reports whether the member made a commit for another ID of the topic. A
// commit by name can arrive just after a recreation, and the coordinator deletes the old
// offsets asynchronously.
func (o *Origins) IsOldCommit(k Key, topicID topicid.ID, commit GroupCommit) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, log := range slices.Backward(o.logs[k]) {
		if log.commit != (GroupCommit{}) {
			return log.commit == commit && topicid.Differ(log.topicID, topicID)
		}
	}
	return false
}

// IsOldOffset reports whether only a deleted topic can explain an offset of unknown
// origin: the member reached it there, but has not in the current topic.
func (p *State) IsOldOffset(offset int64) bool {
	p.lock()
	defer p.unlock()
	return p.isOldOffsetLocked(offset)
}

func (p *State) isOldOffsetLocked(offset int64) bool {
	return offset > p.group.reached(p.pos.Next) && topicid.Differ(p.env.Origins.Explain(p.Key(), offset), p.commitTopicIDLocked())
}

// Explain returns the ID of the latest topic in which the member reached an offset, or
// None.
func (o *Origins) Explain(k Key, offset int64) topicid.ID {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, log := range slices.Backward(o.logs[k]) {
		if 0 < offset && offset <= log.end {
			return log.topicID
		}
	}
	return topicid.None
}

// Len returns the number of partitions whose logs are remembered.
func (o *Origins) Len() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.logs)
}

// Forget drops the logs of topics.
func (o *Origins) Forget(topics map[string]bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.logs, func(k Key, _ []origin) bool { return topics[k.Topic] })
}

// truncate invalidates the returned records at or above an offset.
func (o *Origins) truncate(k Key, topicID topicid.ID, at kgo.EpochOffset) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range o.logs[k] {
		log := &o.logs[k][i]
		if log.topicID == topicID && (log.truncatedAt == committrack.NoOffset || at.Offset < log.truncatedAt.Offset) {
			log.truncatedAt = at
		}
	}
}

// CommitOffset returns the offset that acknowledges r, and the ID of the topic that r
// was read from. The ID is None for a record of unknown origin.
func (o *Origins) CommitOffset(r *kgo.Record) (at kgo.EpochOffset, topicID topicid.ID) {
	at = kgo.EpochOffset{Epoch: r.LeaderEpoch, Offset: r.Offset + 1}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, log := range slices.Backward(o.logs[Key{Topic: r.Topic, Partition: r.Partition}]) {
		if !topicname.Same(log.topic, r.Topic) {
			continue
		}
		if log.truncatedAt != committrack.NoOffset && at.Offset > log.truncatedAt.Offset {
			at = log.truncatedAt
		}
		return at, log.topicID
	}
	return at, topicid.None
}

// Knows reports whether a poll has returned r from the partition that r names.
func (o *Origins) Knows(r *kgo.Record) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.ContainsFunc(o.logs[Key{Topic: r.Topic, Partition: r.Partition}], func(log origin) bool { return topicname.Same(log.topic, r.Topic) })
}

// commitOffsetLocked returns the offset that acknowledges r. ok is false if r belongs to
// a deleted topic.
func (p *State) commitOffsetLocked(r *kgo.Record) (at kgo.EpochOffset, ok bool) {
	if topicname.Same(r.Topic, p.group.recordTopic) {
		return kgo.EpochOffset{Epoch: r.LeaderEpoch, Offset: r.Offset + 1}, true
	}
	at, id := p.env.Origins.CommitOffset(r)
	if id == topicid.None {
		return at, !p.isOldOffsetLocked(at.Offset)
	}
	return at, !topicid.Differ(id, p.commitTopicIDLocked())
}

// HighestPerLog yields the record with the highest offset of each run of
// adjacent records from one log.
func HighestPerLog(rs []*kgo.Record) iter.Seq[*kgo.Record] {
	return func(yield func(*kgo.Record) bool) {
		for i := 0; i < len(rs); {
			highest := rs[i]
			for i++; i < len(rs) && rs[i].Partition == highest.Partition && topicname.Same(rs[i].Topic, highest.Topic); i++ {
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
func (p *State) recordTopicLocked() string {
	if !p.env.InGroup {
		return p.topic
	}
	if p.group.recordTopic == "" {
		p.group.recordTopic = p.env.Origins.topicName(p.Key(), p.topicID.ID(), p.env.InSession && len(p.group.recordTopics) == 0)
		p.group.recordTopics = append(p.group.recordTopics[max(0, len(p.group.recordTopics)+1-maxOrigins):], p.group.recordTopic)
	}
	return p.group.recordTopic
}
