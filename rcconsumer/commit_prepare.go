package rcconsumer

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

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
