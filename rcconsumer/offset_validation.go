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

// doubtLocked has the leader say, before anything more is fetched, whether its
// log still has what lies in front of the fetch offset (KIP-320). Without an
// epoch there is nothing to ask about.
func (p *partition) doubtLocked() { p.doubted = p.fetchEpoch >= 0 }

// mustValidateLocked reports whether fetching waits for the leader's word.
func (p *partition) mustValidateLocked() bool {
	return p.doubted && p.phase == fetching && p.fetchEpoch >= 0 && p.leaderEpoch >= 0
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
	answer      epochEnd
}

// epochEnd is where a leader says that a leader epoch ends in its log.
type epochEnd struct {
	epoch   int32 // the largest epoch in the log up to the one asked about; -1 if none is known
	end     int64 // where that one ends, exclusive; -1 if none is known
	skipped bool  // the broker is too old to be asked
	err     error
}

// unvalidated returns what can be validated now, by leader, and when there may
// be more. A leader is not asked again about a partition before it has answered.
func (r *resetter) unvalidated(now time.Time) (led map[int32][]*validation, next time.Duration) {
	next = time.Hour
	led = make(map[int32][]*validation)
	for _, p := range r.c.allPartitions() {
		p.mu.Lock()
		switch {
		case !p.mustValidateLocked() || p.leader == noLeader || p.asked == p.leader:
		case p.parked.After(now):
			next = min(next, p.parked.Sub(now))
		default:
			p.asked = p.leader
			led[p.leader] = append(led[p.leader], &validation{
				p: p, gen: p.gen, leaderEpoch: p.leaderEpoch, fetchEpoch: p.fetchEpoch,
				answer: epochEnd{epoch: -1, end: -1, err: errLeftOut},
			})
		}
		p.mu.Unlock()
	}
	return led, next
}

// validate asks one leader about its partitions and applies the answers.
func (r *resetter) validate(ctx context.Context, leader int32, led []*validation) {
	overdue := r.c.meta.watch(time.Second) // the leader may have moved or died
	r.c.epochEnds(ctx, leader, led)
	overdue()
	if ctx.Err() != nil {
		return
	}
	for _, v := range led {
		r.validated(leader, v)
	}
	r.poke() // for those that something newer has sent to ask again
}

// validated applies an answer, unless something newer has moved the partition.
func (r *resetter) validated(leader int32, v *validation) {
	p := v.p
	var n notices
	p.mu.Lock()
	if p.asked == leader {
		p.asked = noLeader
	}
	if p.gen == v.gen && p.mustValidateLocked() {
		p.validatedLocked(v.answer, &n)
	}
	n.ready = p.deliverableLocked()
	p.mu.Unlock()
	r.c.tell(p, &n)
	r.c.fetchNow(p)
}

// validatedLocked acts on the leader's word.
func (p *partition) validatedLocked(a epochEnd, n *notices) {
	if a.err == nil {
		p.ails.list.ended()
	}
	switch {
	case a.err != nil:
		p.listFailedLocked(p.wrapEpoch(a.err), n)
	case a.skipped, a.epoch >= 0 && a.end >= p.fetchOffset:
		p.doubted = false
	case a.epoch >= 0 && a.end >= 0:
		p.truncatedLocked(a.epoch, a.end, n)
	default:
		p.divergedLocked()
	}
}

func (p *partition) wrapEpoch(err error) error {
	return fmt.Errorf("topic %s partition %d: offset for leader epoch %d: %w", p.topic, p.id, p.fetchEpoch, err)
}

// epochEnds asks a leader where the epochs end, and notes the answers.
func (c *Consumer) epochEnds(ctx context.Context, leader int32, led []*validation) {
	kresp, err := c.cl.Broker(int(leader)).Request(ctx, epochRequest(led))
	resp, _ := kresp.(*kmsg.OffsetForLeaderEpochResponse) // nil only with an error
	all := epochEnd{err: err}
	switch {
	case err != nil && isUnknownToBroker(err), err == nil && resp.Version < minEpochVersion:
		all = epochEnd{skipped: true}
	case err == nil:
		noteEpochEnds(resp, led)
		return
	}
	for _, v := range led {
		v.answer = all
	}
}

func epochRequest(led []*validation) *kmsg.OffsetForLeaderEpochRequest {
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.ReplicaID = -1
	topics := make(map[string]int)
	for _, v := range led {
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

func noteEpochEnds(resp *kmsg.OffsetForLeaderEpochResponse, led []*validation) {
	byKey := make(map[key]*validation, len(led))
	for _, v := range led {
		byKey[v.p.key()] = v
	}
	for i := range resp.Topics {
		for k := range resp.Topics[i].Partitions {
			p := &resp.Topics[i].Partitions[k]
			if v := byKey[key{topic: resp.Topics[i].Topic, partition: p.Partition}]; v != nil {
				v.answer = epochEnd{epoch: p.LeaderEpoch, end: p.EndOffset, err: kerr.ErrorForCode(p.ErrorCode)}
			}
		}
	}
}

// truncatedLocked goes on from an answer that the log up to the fetch offset
// ends at end, in the given epoch: what was read beyond it is gone. Whatever the
// reset policy, as in kgo, reading goes on at the end and the application is
// told, if it was handed anything beyond it.
//
// If only buffered records are gone the application has lost nothing. They are
// fetched anew from where it stands, and its own epoch, which may be older, is
// asked about first.
func (p *partition) truncatedLocked(epoch int32, end int64, n *notices) {
	from, fromEpoch := p.dropUnreadLocked()
	p.fetchFromLocked(from, fromEpoch)
	p.forgetEndsLocked(p.pos.LogStartOffset, -1)
	n.awaits = true
	if from <= end {
		p.doubtLocked()
		return
	}
	lost := &kgo.ErrDataLoss{
		Topic: p.topic, Partition: p.id, ConsumedTo: from, ConsumedToEpoch: fromEpoch, ResetTo: end, ResetToEpoch: epoch,
	}
	p.jumpLocked(listed{offset: end, epoch: epoch}, lost, n)
	n.reset = &reset{from: from, to: end}
}

// divergedLocked goes on from an answer that the leader knows nothing of the
// epoch of the fetch offset: the log was truncated, but where is not known. What
// was read is treated as out of range, which kgo does too. Where nothing was
// read nothing is lost.
func (p *partition) divergedLocked() {
	if from, epoch := p.unreadLocked(); from < p.fetchOffset {
		p.dropUnreadLocked() // the leader may know the epoch in front of it
		p.fetchFromLocked(from, epoch)
		return
	}
	if p.readUpToLocked().IsZero() {
		p.fetchEpoch, p.doubted = -1, false
		return
	}
	epoch := p.fetchEpoch
	p.outOfRangeLocked()
	p.want.diverged, p.want.epoch = true, epoch
}

// errDiverging is retried.
var errDiverging = errors.New("the broker answered with a diverging epoch that says nothing of the leader's log")

// divergingLocked handles a diverging epoch in an answer to a Fetch. Only
// replicas ask for one, but a broker that sends it says that its log is another.
// It reports whether there was one; nothing else of the answer is believed then.
func (p *partition) divergingLocked(a *answer, n *notices) bool {
	d := a.part.DivergingEpoch
	switch {
	case d.Epoch < 0 && d.EndOffset < 0:
		return false
	case a.broker == p.follow.replica:
		p.leaveLocked(errDiverging, n) // the leader decides, it is asked before anything more is fetched
		p.doubtLocked()
	case d.Epoch >= 0 && d.EndOffset >= 0 && d.EndOffset < p.fetchOffset:
		p.truncatedLocked(d.Epoch, d.EndOffset, n)
	default:
		p.retryLocked(p.wrap(errDiverging), n)
	}
	return true
}
