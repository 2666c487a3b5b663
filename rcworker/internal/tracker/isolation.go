package tracker

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/progress"
)

// This file implements Config.Isolate, under which a commit also describes the finished records after it.

// isolation belongs to a partition.
type isolation struct {
	progress.Log
	movedAt uint64 // the jobs up to this seq precede the latest progress.Moved
}

// Log returns the partition's log, for progress.Log.Inherit and From.
func (p *Partition) Log() *progress.Log { return &p.isolation.Log }

// skips reports whether a polled record was finished by an earlier owner, and so needs no job.
func (t *Tracker) skips(p *Partition, r *kgo.Record, key OrderKey) bool {
	switch p.isolation.Add(r, progress.Key(key.hash)) {
	case progress.Skip:
		size := SizeOf(r)
		p.held.add(size)
		t.held.add(size)
		t.copies.polled += weightOf(size)
		t.finishAfter(p, p.last, markOf(r, size), size)
		return true
	case progress.Moved:
		p.isolation.movedAt = t.seq
	case progress.Unidentified:
		p.isolation.movedAt = t.seq + 1
	case progress.Handle:
	}
	return false
}

// describable is false while a record from before a move is unfinished.
func (t *Tracker) describable(p *Partition) bool {
	return t.cfg.Isolate && (p.first == nil || p.first.seq > p.isolation.movedAt)
}

// Describe returns the finished records from the first unfinished offset on, and that offset.
func (t *Tracker) Describe(p *Partition) (d progress.Description, from int64, ok bool) {
	if !t.describable(p) {
		return d, 0, false
	}
	from = p.isolation.Next()
	keys := make([]progress.Unfinished, 0, len(p.queues))
	for key, q := range p.queues {
		if q.first != nil {
			keys = append(keys, progress.Unfinished{Key: progress.Key(key), Offset: q.first.Offset})
			from = min(from, q.first.Offset)
		}
	}
	return p.isolation.Describe(from, keys), from, true
}

// maxCommitMetadata leaves room for the rest of a commit, which Kafka limits to about 1 MB.
const maxCommitMetadata = 512 << 10

// MetadataLimit returns the size of each partition's description.
func (t *Tracker) MetadataLimit() int {
	return min(t.cfg.MaxMetadata, maxCommitMetadata/max(1, len(t.parts)))
}

// LowerMetadataLimit lowers Config.MaxMetadata.
func (t *Tracker) LowerMetadataLimit(bytes int) { t.cfg.MaxMetadata = min(t.cfg.MaxMetadata, bytes) }

// described reports whether a commit can name all finished records.
func (t *Tracker) described(p *Partition) (complete bool) {
	if d, from, ok := t.Describe(p); ok {
		_, complete = d.Encode(from, t.MetadataLimit())
	}
	return complete
}

// AtLimit is a partition that is paused for a limit, with the first unfinished record of the key that causes it.
type AtLimit struct {
	Key
	Offset int64
	Limit  string
}

// AtLimits returns those partitions.
func (t *Tracker) AtLimits() (all []AtLimit) {
	for p := range t.paused {
		limit := t.exceededLimit(p, t.held, 1)
		if limit == "" || p.first == nil {
			continue
		}
		cause := p.queues[p.first.key]
		for _, q := range p.queues {
			if limit == maxUnfinished && q.first != nil && q.jobs > cause.jobs {
				cause = q
			}
		}
		all = append(all, AtLimit{p.key, cause.first.Offset, limit})
	}
	return all
}
