package partition

import (
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/cursor"
)

// mustValidateLocked reports whether fetching is waiting for offset validation.
func (p *State) mustValidateLocked() bool {
	return p.cursor.Unvalidated() && p.cursor.State() == cursor.Fetching && p.cursor.Epoch() >= 0 && p.leaderEpoch >= 0
}

// Validation is an OffsetForLeaderEpoch request, which checks that the log was not truncated below the
// fetch offset (KIP-320).
type Validation struct {
	Partition    *State
	LeaderEpoch  int32
	FetchEpoch   int32
	FailingSince time.Time // of the partition's lookups, or else the start of this one
	Result       EpochEnd  // an error until the caller sets it

	leader int32
	gen    uint64
}

// EpochEnd is one partition's result of OffsetForLeaderEpoch.
type EpochEnd struct {
	Epoch   int32 // largest epoch in the log up to the requested one; -1 if unknown
	End     int64 // end offset of that epoch, exclusive; -1 if unknown
	Skipped bool  // the broker does not support validation
	Err     error
}

func (p *State) startValidationLocked(failingSince time.Time) *Validation {
	p.validatingAt = p.leader
	return &Validation{
		Partition: p, leader: p.leader, gen: p.cursor.Gen(), LeaderEpoch: p.leaderEpoch, FetchEpoch: p.cursor.Epoch(),
		FailingSince: failingSince, Result: EpochEnd{Epoch: -1, End: -1, Err: ErrOmitted},
	}
}

// ApplyValidation applies the result of v, unless a seek or another leader has made it stale.
func (p *State) ApplyValidation(v *Validation) {
	p.lock()
	defer p.unlock()
	if p.validatingAt == v.leader {
		p.validatingAt = NoLeader
	}
	if p.cursor.Gen() == v.gen && p.mustValidateLocked() {
		p.applyValidationLocked(v.Result)
	}
	p.events.FetchNow = true
}

func (p *State) applyValidationLocked(result EpochEnd) {
	if result.Err == nil {
		p.failures.list.Reset()
	}
	switch {
	case result.Err != nil:
		p.listFailedLocked(p.wrapEpochError(result.Err))
	case result.Skipped, result.Epoch >= 0 && result.End >= p.cursor.Offset():
		p.cursor.Validated()
	case result.Epoch >= 0 && result.End >= 0:
		p.handleTruncationLocked(result.Epoch, result.End)
	default:
		p.handleUnknownEpochLocked()
	}
}

func (p *State) wrapEpochError(err error) error {
	return fmt.Errorf("topic %s partition %d: offset for leader epoch %d: %w", p.topic, p.id, p.cursor.Epoch(), err)
}

// handleTruncationLocked handles a log that was truncated at offset end. If
// returned records were lost, it resets to end and queues a *kgo.ErrDataLoss
// regardless of the reset policy, as kgo does.
//
// If only buffered records were lost, it fetches again from the position. The
// position's epoch may be older, so it is validated first.
func (p *State) handleTruncationLocked(epoch int32, end int64) {
	p.events.Loss = &Loss{LossTruncated, end, p.cursor.Offset()} // also of records that no poll has returned
	from, fromEpoch := p.dropUnreadLocked()
	p.resetEndOffsetsLocked(p.pos.LogStartOffset, -1)
	p.events.LookupDue = true

	if from <= end {
		p.cursor.RequireValidation()
		return
	}

	lost := &kgo.ErrDataLoss{
		Topic: p.topic, Partition: p.id, ConsumedTo: from, ConsumedToEpoch: fromEpoch, ResetTo: end, ResetToEpoch: epoch,
	}
	p.queueResetLocked(ListedOffset{Offset: end, Epoch: epoch}, lost)
	p.events.Reset = &ResetEvent{From: from, To: end}
}

// handleUnknownEpochLocked handles a leader that does not know the fetch epoch. As in
// kgo, the offset is treated as out of range, unless no record has been read or
// kgo.NoResetOffset is set.
//
// Kafka knows the end of every epoch up to the leader's, so for those the response only
// shows that a broker keeps no such history. A later epoch proves that the log was
// replaced. Reading on would skip its first records, so kgo.NoResetOffset then stops.
func (p *State) handleUnknownEpochLocked() {
	if from, _ := p.firstUnreadLocked(); from < p.cursor.Offset() {
		p.dropUnreadLocked() // the leader may know the position's epoch
		return
	}

	if p.lastFetchedTimestampLocked().IsZero() {
		p.cursor.ForgetEpoch()
		return
	}

	epoch := p.cursor.Epoch()
	if p.env.ResetPolicy.NoReset && epoch <= p.leaderEpoch {
		p.cursor.Validated()
		return
	}
	p.handleOutOfRangeLocked()
	p.reset.diverged = true
	p.reset.epoch = epoch
}

// ErrDiverging is retried.
var ErrDiverging = errors.New("the Fetch response has an unusable diverging epoch")

// handleDivergingEpochLocked handles a diverging epoch in a Fetch response.
// Brokers normally send one only to replicas, but it still indicates a
// truncation. If the result is true, the caller must ignore the rest of the
// partition response.
func (p *State) handleDivergingEpochLocked(pr *Response) bool {
	d := pr.Part.DivergingEpoch
	switch {
	case d.Epoch < 0 && d.EndOffset < 0:
		return false
	case pr.Target.fromFollower:
		p.fallBackToLeaderLocked(ErrDiverging) // validate with the leader before the next Fetch
		p.cursor.RequireValidation()
	case d.Epoch >= 0 && d.EndOffset >= 0 && d.EndOffset < p.cursor.Offset():
		p.handleTruncationLocked(d.Epoch, d.EndOffset)
	default:
		p.retryLocked(p.wrapFetchError(ErrDiverging))
	}
	return true
}
