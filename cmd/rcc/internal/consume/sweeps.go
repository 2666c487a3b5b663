package consume

import (
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// sweeps schedules the looks at all partitions. A position can move without a record, so the reader must look at each one.
// But with thousands of partitions, a sweep after each poll would take several times as long as the printing.
type sweeps struct {
	nextAt time.Time
	// owed is set if a poll has had no sweep. The next poll must then end by nextAt, and the read cannot be finished yet.
	owed bool
}

// Each partitionsPerStep partitions add sweepStep to the time between two sweeps. Fewer get one after each poll.
const (
	partitionsPerStep = 100
	sweepStep         = 8 * time.Millisecond
)

// afterPoll reports whether a sweep must follow now.
func (s *sweeps) afterPoll(partitions int, urgent bool) (due bool) {
	now := time.Now()
	s.owed = !urgent && now.Before(s.nextAt)
	if !s.owed {
		s.nextAt = now.Add(time.Duration(partitions/partitionsPerStep) * sweepStep)
	}
	return !s.owed
}

// partitionsIn returns the partitions of a poll.
func (r *reader) partitionsIn(fetches kgo.Fetches) (polled []*partitionState) {
	fetches.EachPartition(func(f kgo.FetchTopicPartition) {
		if p := r.byName[f.Topic][f.Partition]; p != nil {
			polled = append(polled, p)
		}
	})
	return polled
}
