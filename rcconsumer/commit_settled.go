package rcconsumer

import (
	"iter"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/partition"
)

// settledOffsets holds offsets that were taken out of a request before kgo sent it, with their
// results. The commit's callback gets them back.
type settledOffsets struct {
	topics []kmsg.OffsetCommitRequestTopic
	codes  map[partition.Key]int16 // has an entry for each partition in topics
}

// add adds a partition of t.
func (s *settledOffsets) add(t *kmsg.OffsetCommitRequestTopic, rp kmsg.OffsetCommitRequestTopicPartition, code int16) {
	if s.codes == nil {
		s.codes = make(map[partition.Key]int16)
	}
	s.codes[partition.Key{Topic: t.Topic, Partition: rp.Partition}] = code
	s.topics = appendOffsets(s.topics, t, rp)
}

func (s *settledOffsets) addToRequest(req *kmsg.OffsetCommitRequest) {
	for _, t := range s.topics {
		req.Topics = appendOffsets(req.Topics, &t, t.Partitions...)
	}
}

// addToResponse adds the results to a response that has topic names.
func (s *settledOffsets) addToResponse(resp *kmsg.OffsetCommitResponse) {
	for _, settled := range s.topics {
		i := slices.IndexFunc(resp.Topics, func(t kmsg.OffsetCommitResponseTopic) bool { return t.Topic == settled.Topic })
		if i < 0 {
			i = len(resp.Topics)
			t := kmsg.NewOffsetCommitResponseTopic()
			t.Topic = settled.Topic
			t.TopicID = settled.TopicID
			resp.Topics = append(resp.Topics, t)
		}
		for _, rp := range settled.Partitions {
			p := kmsg.NewOffsetCommitResponseTopicPartition()
			p.Partition = rp.Partition
			p.ErrorCode = s.codes[partition.Key{Topic: settled.Topic, Partition: rp.Partition}]
			resp.Topics[i].Partitions = append(resp.Topics[i].Partitions, p)
		}
	}
}

// appendOffsets adds partitions of t to topics.
func appendOffsets(
	topics []kmsg.OffsetCommitRequestTopic, t *kmsg.OffsetCommitRequestTopic, partitions ...kmsg.OffsetCommitRequestTopicPartition,
) []kmsg.OffsetCommitRequestTopic {
	for i := range slices.Backward(topics) { // consecutive calls usually have the same topic
		if topics[i].Topic == t.Topic {
			topics[i].Partitions = append(topics[i].Partitions, partitions...)
			return topics
		}
	}
	added := *t
	added.Partitions = slices.Clone(partitions)
	return append(topics, added)
}

// removeOffsets removes the partitions that remove selects, and the topics that are left empty.
// It does not write to the request's slices, which the application may have supplied.
func removeOffsets(req *kmsg.OffsetCommitRequest, remove func(*kmsg.OffsetCommitRequestTopic, kmsg.OffsetCommitRequestTopicPartition) bool) {
	var kept []kmsg.OffsetCommitRequestTopic
	for _, t := range req.Topics {
		t.Partitions = slices.DeleteFunc(slices.Clone(t.Partitions), func(rp kmsg.OffsetCommitRequestTopicPartition) bool { return remove(&t, rp) })
		if len(t.Partitions) > 0 {
			kept = append(kept, t)
		}
	}
	req.Topics = kept
}

// offsetsIn yields the partitions of a request.
func offsetsIn(req *kmsg.OffsetCommitRequest) iter.Seq2[partition.Key, kmsg.OffsetCommitRequestTopicPartition] {
	return func(yield func(partition.Key, kmsg.OffsetCommitRequestTopicPartition) bool) {
		for _, t := range req.Topics {
			for _, rp := range t.Partitions {
				if !yield(partition.Key{Topic: t.Topic, Partition: rp.Partition}, rp) {
					return
				}
			}
		}
	}
}
