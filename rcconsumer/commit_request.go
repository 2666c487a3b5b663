package rcconsumer

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// envelope is one commit on its way through kgo. kgo sends whatever it is given,
// after waits that may outlast the assignment, so that ownership is looked at
// in the last moment: an offset of a partition that is another's by then could
// set the other back.
type envelope struct {
	s       *commits
	all     claims
	auto    bool // nobody asked for it
	refused []kmsg.OffsetCommitRequestTopic

	restored   map[string]map[int32]kgo.EpochOffset // see restoreTopics
	sent       []kmsg.OffsetCommitRequestTopic
	currentIDs map[string][16]byte // see lookUpSuspectTopics
}

// answered notes what was accepted before it tells done, which sees what was
// refused here answered like the rest.
func (e *envelope) answered(done commitFunc) func(*kgo.Client, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error) {
	return func(_ *kgo.Client, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		e.dropKgoRefusals(req, resp)
		e.s.heard(req, resp, err)
		if resp != nil {
			nameTopics(req, resp)
			e.note(req, resp)
			resp.Topics = withRefusals(resp.Topics, e.refused)
		}
		req.Topics = withRefused(req.Topics, e.refused)
		done(e.s.c, req, resp, err)
	}
}

// note takes over what the group has accepted of what was sent, which a
// kgo.PreCommitFnContext of the caller's may have changed.
func (e *envelope) note(req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse) {
	accepted := make(map[key]bool)
	for i := range resp.Topics {
		for _, rp := range resp.Topics[i].Partitions {
			accepted[key{topic: resp.Topics[i].Topic, partition: rp.Partition}] = rp.ErrorCode == 0
		}
	}
	for i := range req.Topics {
		for _, rp := range req.Topics[i].Partitions {
			k := key{topic: req.Topics[i].Topic, partition: rp.Partition}
			cl, asked := e.all[k]
			if !asked {
				cl.p = e.s.c.partition(k.topic, k.partition)
			}
			if cl.p != nil && accepted[k] {
				cl.p.committed(kgo.EpochOffset{Epoch: rp.LeaderEpoch, Offset: rp.Offset}, cl.moves)
				cl.p.setCommitMetadata(rp.Metadata)
			}
		}
	}
}

// committed notes what the group holds.
func (p *partition) committed(at kgo.EpochOffset, moves int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.progress.commit(at, moves)
	p.pos.Committed = at.Offset
}

// verdict is what becomes of an offset in the last moment.
type verdict uint8

const (
	sent      verdict = iota
	refused           // the partition is another's, or not the one that was read
	overtaken         // another commit came in between, or a seek
)

// keepOwned takes out of a request what this member may not commit any more,
// and what is overtaken.
func (e *envelope) keepOwned(req *kmsg.OffsetCommitRequest) {
	var kept []kmsg.OffsetCommitRequestTopic
	for _, t := range req.Topics {
		all, out := t.Partitions, t
		t.Partitions, out.Partitions = nil, nil
		for _, p := range all {
			switch e.judge(t.Topic, p.Partition) {
			case sent:
				t.Partitions = append(t.Partitions, p)
			case refused:
				out.Partitions = append(out.Partitions, p)
			case overtaken: // without a word: the group has it, or nobody asked
			}
		}
		if len(t.Partitions) > 0 {
			kept = append(kept, t)
		}
		if len(out.Partitions) > 0 {
			e.refused = append(e.refused, out)
		}
	}
	req.Topics = kept
}

// judge decides whether a partition is committed: it must be read as it was when
// the offset was taken. A topic that this member does not consume belongs to
// nobody it knows, and is the caller's own affair.
func (e *envelope) judge(topic string, id int32) verdict {
	cl, asked := e.all[key{topic: topic, partition: id}]
	p := e.s.c.partition(topic, id)
	switch {
	case !asked: // added by the caller's own kgo.PreCommitFnContext
		return sent
	case cmp.Or(e.currentIDs[topic], cl.topicID) != cl.topicID:
		return refused
	case p != nil && p == cl.p:
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.judgeLocked(cl, e.auto)
	case e.s.c.cl.Context().Err() != nil:
		return sent // it is not, and kgo says why: the client is closed
	case p == nil && cl.p == nil && !slices.Contains(e.s.c.cl.GetConsumeTopics(), topic) && !e.s.c.group.guard.gaveUp(topic) && !e.s.c.group.renewing(topic):
		return sent
	default:
		return refused
	}
}

func (p *partition) judgeLocked(cl claim, auto bool) verdict {
	moved := cl.moves != p.progress.Moves()
	switch {
	case p.lost, p.gone:
		return refused
	case moved && auto, !moved && !cl.exact && p.progress.back(cl.at):
		return overtaken
	default:
		return sent
	}
}

// context returns ctx with our pre-commit function wrapped around the caller's.
// With a nil context kgo would wait forever and block rebalances.
func (e *envelope) context(ctx context.Context) context.Context {
	if ctx == nil {
		ctx = e.s.c.cl.Context()
	}
	return commitContext{Context: ctx, e: e}
}

type commitContext struct {
	context.Context
	e *envelope
}

type preCommitFunc = func(*kmsg.OffsetCommitRequest) error

// preCommitProbe has a value for kgo's private pre-commit key and for no other.
var preCommitProbe = kgo.PreCommitFnContext(context.Background(), func(*kmsg.OffsetCommitRequest) error { return nil })

func (c commitContext) Value(k any) any {
	if preCommitProbe.Value(k) == nil {
		return c.Context.Value(k)
	}
	callers, _ := c.Context.Value(k).(preCommitFunc)
	return func(req *kmsg.OffsetCommitRequest) error { return c.e.preCommit(c.Context, req, callers) }
}

// preCommit edits the request just before kgo sends it. callers is the function
// of the caller's kgo.PreCommitFnContext, or nil.
func (e *envelope) preCommit(ctx context.Context, req *kmsg.OffsetCommitRequest, callers preCommitFunc) error {
	restored := e.restoreTopics(req)
	for i := range req.Topics {
		t := &req.Topics[i]
		for j := range t.Partitions {
			rp := &t.Partitions[j]
			cl := e.all[key{topic: t.Topic, partition: rp.Partition}]
			// The broker rejects the commit if the topic that we read is gone.
			t.TopicID = cmp.Or(cl.topicID, t.TopicID)
			if cl.derived {
				cl.p.keepCommitMetadata(rp)
			}
		}
	}
	if callers != nil {
		if err := callers(req); err != nil {
			return err
		}
	}
	e.lookUpSuspectTopics(ctx)
	e.keepOwned(req)
	e.restored, e.sent = restored, slices.Clone(req.Topics)
	return nil
}

// lookUpSuspectTopics fetches the current IDs of topics that may have been
// recreated. Before version 10, OffsetCommit has no topic ID for the broker to check.
func (e *envelope) lookUpSuspectTopics(ctx context.Context) {
	var topics []string
	for k, cl := range e.all {
		if cl.topicID != noTopicID && cl.p.topicIDSuspect() && !slices.Contains(topics, k.topic) {
			topics = append(topics, k.topic)
		}
	}
	if len(topics) == 0 {
		return
	}
	resp, err := e.s.c.meta.request(ctx, topics, false)
	if err != nil {
		return // a suspicion alone does not fail a commit
	}
	e.currentIDs = make(map[string][16]byte)
	for _, t := range resp.Topics {
		if t.Topic != nil {
			e.currentIDs[*t.Topic] = t.TopicID
		}
	}
}

// restoreTopics adds the topics that kgo left out, and returns their offsets.
// kgo refuses to commit a topic whose ID differs from the first one it saw,
// after a recreation or a stale Metadata response. It reads nothing, so only we
// know which topic the offsets belong to.
func (e *envelope) restoreTopics(req *kmsg.OffsetCommitRequest) map[string]map[int32]kgo.EpochOffset {
	missing := e.all.offsets()
	for i := range req.Topics {
		delete(missing, req.Topics[i].Topic)
	}
	for topic, offsets := range missing {
		t := kmsg.NewOffsetCommitRequestTopic()
		t.Topic = topic
		for id, at := range offsets {
			rp := kmsg.NewOffsetCommitRequestTopicPartition()
			rp.Partition, rp.Offset, rp.LeaderEpoch, rp.Metadata = id, at.Offset, at.Epoch, &req.MemberID
			t.Partitions = append(t.Partitions, rp)
		}
		req.Topics = append(req.Topics, t)
	}
	return missing
}

// dropKgoRefusals removes the duplicate entries that kgo adds to request and
// response for the topics that restoreTopics put back.
func (e *envelope) dropKgoRefusals(req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse) {
	if len(e.restored) == 0 {
		return
	}
	req.Topics = e.sent
	if resp == nil {
		return
	}
	for topic, offsets := range e.restored {
		i := slices.IndexFunc(resp.Topics, func(t kmsg.OffsetCommitResponseTopic) bool {
			return t.Topic == topic && len(t.Partitions) == len(offsets) && t.Partitions[0].ErrorCode == kerr.UnknownTopicID.Code
		})
		if i >= 0 {
			resp.Topics = slices.Delete(resp.Topics, i, i+1)
		}
	}
}

// keepCommitMetadata keeps the group's metadata in a commit that passes only
// markers and aborted data. kgo would not send that commit at all.
func (p *partition) keepCommitMetadata(rp *kmsg.OffsetCommitRequestTopicPartition) {
	p.mu.Lock()
	defer p.mu.Unlock()
	committed := p.progress.Committed()
	if committed.Offset >= 0 && rp.Offset >= committed.Offset && rp.Offset <= p.pastLocked(committed).Offset {
		rp.Metadata = new(p.commitMetadata)
	}
}

// setCommitMetadata records the metadata that the group holds.
func (p *partition) setCommitMetadata(metadata *string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.commitMetadata = ""
	if metadata != nil {
		p.commitMetadata = *metadata
	}
}

// nameTopics fills in the names that version 10 of the answer leaves out.
func nameTopics(req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse) {
	for i := range resp.Topics {
		t := &resp.Topics[i]
		if t.Topic != "" {
			continue
		}
		if k := slices.IndexFunc(req.Topics, func(rt kmsg.OffsetCommitRequestTopic) bool { return rt.TopicID == t.TopicID }); k >= 0 {
			t.Topic = req.Topics[k].Topic
		}
	}
}

// withRefused adds what was refused to what was sent.
func withRefused(topics, refused []kmsg.OffsetCommitRequestTopic) []kmsg.OffsetCommitRequestTopic {
	for _, r := range refused {
		i := slices.IndexFunc(topics, func(t kmsg.OffsetCommitRequestTopic) bool { return t.Topic == r.Topic })
		if i < 0 {
			topics = append(topics, r)
			continue
		}
		topics[i].Partitions = append(topics[i].Partitions, r.Partitions...)
	}
	return topics
}

// withRefusals answers for partitions that were not sent, with what a
// coordinator says to a member that no longer has them.
func withRefusals(topics []kmsg.OffsetCommitResponseTopic, refused []kmsg.OffsetCommitRequestTopic) []kmsg.OffsetCommitResponseTopic {
	for _, r := range refused {
		i := slices.IndexFunc(topics, func(t kmsg.OffsetCommitResponseTopic) bool { return t.Topic == r.Topic })
		if i < 0 {
			i = len(topics)
			t := kmsg.NewOffsetCommitResponseTopic()
			t.Topic, t.TopicID = r.Topic, r.TopicID
			topics = append(topics, t)
		}
		for _, rp := range r.Partitions {
			p := kmsg.NewOffsetCommitResponseTopicPartition()
			p.Partition, p.ErrorCode = rp.Partition, kerr.RebalanceInProgress.Code
			topics[i].Partitions = append(topics[i].Partitions, p)
		}
	}
	return topics
}

// firstCommitError is the error of the first partition that was refused.
func firstCommitError(resp *kmsg.OffsetCommitResponse) error {
	for i := range resp.Topics {
		for _, p := range resp.Topics[i].Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return err
			}
		}
	}
	return nil
}
