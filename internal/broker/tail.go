package broker

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Tail is the cause of Fetch responses without records below the end offset.
type Tail uint8

const (
	// TailUnproven means that tiered storage may be slow or over quota.
	TailUnproven Tail = iota
	// TailLocal means that the broker would return any remaining record. If [TailProbes]
	// further responses are empty, compaction has removed the tail of the log.
	TailLocal
	// TailLost means that the topic is neither compacted nor tiered.
	TailLost
	// TailDenied is like TailUnproven, but the broker has refused the topic's configs, and names no local log
	// start offset. Waiting brings no evidence then.
	TailDenied
)

// OpenTailWait replaces a tool's usual timeout for empty responses at or above the LSO. Those offsets are not in tiered
// storage. If they are fences, data comes only once a producer writes, which can take as long as its transaction.
const OpenTailWait = 3 * time.Second

// OpenTailReason explains a read that has ended after [OpenTailWait].
const OpenTailReason = "the broker returns no data at or above the LSO; an open transaction may have only its fence so far, so try again"

// TailDeniedReason explains [TailDenied].
const TailDeniedReason = "compaction may have removed the last records, but on this broker only the DESCRIBE_CONFIGS ACL for the topic can show that"

// TailProbes is the number of empty responses after [TailLocal] that confirm a compacted
// tail. Only a response without the records of any partition counts.
const TailProbes = 2

// TailQuery is a partition whose Fetch responses at Offset are empty.
type TailQuery struct {
	TopicPartition
	LeaderEpoch int32 // that of [Leader]
	Offset      int64
}

// CheckTails returns the cause for each query, in the same order. It decides from the topic
// configs. If they may not be read, or a topic is both compacted and tiered, it compares the
// offset with the leader's local log start offset. A failed request is no evidence.
func CheckTails(ctx context.Context, leader kmsg.Requestor, queries []TailQuery) []Tail {
	topics := make([]string, len(queries))
	for i, q := range queries {
		topics[i] = q.Topic
	}
	storage, describeErr := DescribeStorage(ctx, leader, topics...)
	tails := make([]Tail, len(queries))
	var undecided []int
	var localStarts []OffsetQuery
	for i, q := range queries {
		switch s, known := storage[q.Topic]; {
		case !known, s.Compacted && s.Tiered:
			undecided = append(undecided, i)
			localStarts = append(localStarts, OffsetQuery{q.TopicPartition, q.LeaderEpoch, EarliestLocal})
		case s.Compacted:
			tails[i] = TailLocal
		case !s.Tiered:
			tails[i] = TailLost
		}
	}
	if len(undecided) == 0 {
		return tails
	}
	listed, _, _ := ListOffsets(ctx, leader, ReadUncommitted, localStarts)
	for k, i := range undecided {
		_, known := storage[queries[i].Topic]
		switch start := listed[k].Offset; {
		case start >= 0 && start <= queries[i].Offset:
			tails[i] = TailLocal
		case start < 0 && !known && describeErr == nil:
			tails[i] = TailDenied
		}
	}
	return tails
}

// checkInterval is the number of empty responses between checks that prove nothing.
const checkInterval = 8

// EmptySeries counts the consecutive empty responses at one offset, for a reader that waits
// for [CheckTails] before it fetches again.
type EmptySeries struct {
	// Tail is the latest result of [CheckTails], which the caller stores.
	Tail Tail

	unexplained int // responses before Tail was TailLocal
	probes      int // responses since
}

// Add counts a response, and reports whether [CheckTails] is due.
func (s *EmptySeries) Add() (checkDue bool) {
	if s.Tail == TailLocal {
		s.probes++
		return false
	}
	checkDue = s.unexplained%checkInterval == 0
	s.unexplained++
	return checkDue
}

// Compacted reports whether compaction has removed all records up to the end offset.
func (s *EmptySeries) Compacted() bool { return s.probes >= TailProbes }
