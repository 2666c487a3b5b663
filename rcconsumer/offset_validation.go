package rcconsumer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// requireValidationLocked has the leader say, before anything more is fetched, whether its
// log still has what lies in front of the fetch offset (KIP-320). Without an
// epoch there is nothing to ask about.
func (p *partition) requireValidationLocked() { p.awaitingValidation = p.fetchEpoch >= 0 }

// mustValidateLocked reports whether fetching waits for the leader's word.
func (p *partition) mustValidateLocked() bool {
	return p.awaitingValidation && p.state == stateFetching && p.fetchEpoch >= 0 && p.leaderEpoch >= 0
}

// minEpochVersion is the first OffsetForLeaderEpoch version that a consumer may
// send: earlier ones need a right on the whole cluster. As in the Java client
// there is no validation with an older broker.
const minEpochVersion = 3

// validation is one partition whose fetch offset is being validated.
type validation struct {
	p           *partition
	gen         uint64
	leaderEpoch int32
	fetchEpoch  int32
	result      epochEnd
}

// epochEnd is where a leader says that a leader epoch ends in its log.
type epochEnd struct {
	epoch   int32 // the largest epoch in the log up to the one asked about; -1 if none is known
	end     int64 // where that one ends, exclusive; -1 if none is known
	skipped bool  // the broker is too old to be asked
	err     error
}

// dueValidations returns what can be validated now, by leader, and when there may
// be more. A leader is not asked again about a partition before it has answered.
func (r *resetter) dueValidations(now time.Time) (validations map[int32][]*validation, next time.Duration) {
	next = time.Hour
	validations = make(map[int32][]*validation)
	for _, p := range r.c.allPartitions() {
		p.mu.Lock()
		switch {
		case !p.mustValidateLocked() || p.leader == noLeader || p.validatingAt == p.leader:
		case p.backoffUntil.After(now):
			next = min(next, p.backoffUntil.Sub(now))
		default:
			p.validatingAt = p.leader
			validations[p.leader] = append(validations[p.leader], &validation{
				p: p, gen: p.gen, leaderEpoch: p.leaderEpoch, fetchEpoch: p.fetchEpoch,
				result: epochEnd{epoch: -1, end: -1, err: errPartitionOmitted},
			})
		}
		p.mu.Unlock()
	}
	return validations, next
}

// validate asks one leader about its partitions and applies the answers.
func (r *resetter) validate(ctx context.Context, leader int32, validations []*validation) {
	stop := r.c.meta.refreshAfter(time.Second) // the leader may have moved or died
	r.c.requestEpochEnds(ctx, leader, validations)
	stop()
	if ctx.Err() != nil {
		return
	}
	for _, v := range validations {
		r.applyValidation(leader, v)
	}
	r.wakeup() // for those that something newer has sent to ask again
}

// applyValidation applies an answer, unless something newer has moved the partition.
func (r *resetter) applyValidation(leader int32, v *validation) {
	p := v.p
	var ev pendingEvents
	p.mu.Lock()
	if p.validatingAt == leader {
		p.validatingAt = noLeader
	}
	if p.gen == v.gen && p.mustValidateLocked() {
		p.applyValidationLocked(v.result, &ev)
	}
	ev.ready = p.deliverableLocked()
	p.mu.Unlock()
	r.c.dispatch(p, &ev)
	r.c.fetchNow(p)
}

// applyValidationLocked acts on the leader's word.
func (p *partition) applyValidationLocked(result epochEnd, ev *pendingEvents) {
	if result.err == nil {
		p.failures.list.Reset()
	}
	switch {
	case result.err != nil:
		p.listFailedLocked(p.wrapEpochError(result.err), ev)
	case result.skipped, result.epoch >= 0 && result.end >= p.fetchOffset:
		p.awaitingValidation = false
	case result.epoch >= 0 && result.end >= 0:
		p.handleTruncationLocked(result.epoch, result.end, ev)
	default:
		p.handleUnknownEpochLocked()
	}
}

func (p *partition) wrapEpochError(err error) error {
	return fmt.Errorf("topic %s partition %d: offset for leader epoch %d: %w", p.topic, p.id, p.fetchEpoch, err)
}

// requestEpochEnds asks a leader where the epochs end, and notes the answers.
func (c *Consumer) requestEpochEnds(ctx context.Context, leader int32, validations []*validation) {
	kresp, err := c.cl.Broker(int(leader)).Request(ctx, epochRequest(validations))
	resp, _ := kresp.(*kmsg.OffsetForLeaderEpochResponse) // nil only with an error
	all := epochEnd{err: err}
	switch {
	case err != nil && isUnsupportedRequest(err), err == nil && resp.Version < minEpochVersion:
		all = epochEnd{skipped: true}
	case err == nil:
		storeEpochEnds(resp, validations)
		return
	}
	for _, v := range validations {
		v.result = all
	}
}

func epochRequest(validations []*validation) *kmsg.OffsetForLeaderEpochRequest {
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.ReplicaID = -1
	topics := make(map[string]int)
	for _, v := range validations {
		i, ok := topics[v.p.topic]
		if !ok {
			i = len(req.Topics)
			topics[v.p.topic] = i
			t := kmsg.NewOffsetForLeaderEpochRequestTopic()
			t.Topic = v.p.topic
			req.Topics = append(req.Topics, t)
		}
		p := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
		p.Partition, p.CurrentLeaderEpoch, p.LeaderEpoch = v.p.id, v.leaderEpoch, v.fetchEpoch
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, p)
	}
	return req
}

func storeEpochEnds(resp *kmsg.OffsetForLeaderEpochResponse, validations []*validation) {
	byKey := make(map[partitionKey]*validation, len(validations))
	for _, v := range validations {
		byKey[v.p.key()] = v
	}
	for i := range resp.Topics {
		for k := range resp.Topics[i].Partitions {
			p := &resp.Topics[i].Partitions[k]
			if v := byKey[partitionKey{topic: resp.Topics[i].Topic, partition: p.Partition}]; v != nil {
				v.result = epochEnd{epoch: p.LeaderEpoch, end: p.EndOffset, err: kerr.ErrorForCode(p.ErrorCode)}
			}
		}
	}
}

// handleTruncationLocked goes on from an answer that the log up to the fetch offset
// ends at end, in the given epoch: what was read beyond it is gone. Whatever the
// reset policy, as in kgo, reading goes on at the end and the application is
// told, if it was handed anything beyond it.
//
// If only buffered records are gone the application has lost nothing. They are
// fetched anew from where it stands, and its own epoch, which may be older, is
// asked about first.
func (p *partition) handleTruncationLocked(epoch int32, end int64, ev *pendingEvents) {
	from, fromEpoch := p.dropUnreadLocked()
	p.fetchFromLocked(from, fromEpoch)
	p.resetEndOffsetsLocked(p.pos.LogStartOffset, -1)
	ev.wakeResetter = true
	if from <= end {
		p.requireValidationLocked()
		return
	}
	lost := &kgo.ErrDataLoss{
		Topic: p.topic, Partition: p.id, ConsumedTo: from, ConsumedToEpoch: fromEpoch, ResetTo: end, ResetToEpoch: epoch,
	}
	p.queueResetLocked(listedOffset{offset: end, epoch: epoch}, lost, ev)
	ev.reset = &resetEvent{from: from, to: end}
}

// handleUnknownEpochLocked goes on from an answer that the leader knows nothing of the
// epoch of the fetch offset: the log was truncated, but where is not known. What
// was read is treated as out of range, which kgo does too. Where nothing was
// read nothing is lost.
func (p *partition) handleUnknownEpochLocked() {
	if from, epoch := p.firstUnreadLocked(); from < p.fetchOffset {
		p.dropUnreadLocked() // the leader may know the epoch in front of it
		p.fetchFromLocked(from, epoch)
		return
	}
	if p.lastFetchedTimestampLocked().IsZero() {
		p.fetchEpoch, p.awaitingValidation = -1, false
		return
	}
	epoch := p.fetchEpoch
	p.handleOutOfRangeLocked()
	p.reset.diverged, p.reset.epoch = true, epoch
}

// errDiverging is retried.
var errDiverging = errors.New("the broker answered with a diverging epoch that says nothing of the leader's log")

// handleDivergingEpochLocked handles a diverging epoch in an answer to a Fetch. Only
// replicas ask for one, but a broker that sends it says that its log is another.
// It reports whether there was one; nothing else of the answer is believed then.
func (p *partition) handleDivergingEpochLocked(pr *partitionResponse, ev *pendingEvents) bool {
	d := pr.part.DivergingEpoch
	switch {
	case d.Epoch < 0 && d.EndOffset < 0:
		return false
	case pr.broker == p.readReplica.id:
		p.fallBackToLeaderLocked(errDiverging, ev) // the leader decides, it is asked before anything more is fetched
		p.requireValidationLocked()
	case d.Epoch >= 0 && d.EndOffset >= 0 && d.EndOffset < p.fetchOffset:
		p.handleTruncationLocked(d.Epoch, d.EndOffset, ev)
	default:
		p.retryLocked(p.wrapFetchError(errDiverging), ev)
	}
	return true
}
