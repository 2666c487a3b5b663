package mutant

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// upstreamPartition reads a partition directly from the broker. It identifies
// the topic by name, or by ID in Fetch v13 and later.
type upstreamPartition struct {
	call    *Call
	topic   string
	topicID [16]byte
	index   int32
	version int16
}

// upstreamByName uses Fetch v12, the last version with topic names.
func upstreamByName(c *Call, topic string, index int32) upstreamPartition {
	return upstreamPartition{call: c, topic: topic, index: index, version: 12}
}

func upstreamOf(c *Call, f fetchPartition) upstreamPartition {
	s := upstreamPartition{call: c, topic: f.partition.Topic, index: f.partition.Index, version: f.version}
	if f.version >= 13 {
		s.topic = ""
		copy(s.topicID[:], f.partition.Topic)
	}
	return s
}

// cappedFetch limits the Fetch version, which determines whether the topic is
// identified by name or by ID.
type cappedFetch struct {
	*kmsg.FetchRequest
	maxVersion int16
}

// MaxVersion returns the highest version that kgo may use.
func (p cappedFetch) MaxVersion() int16 { return p.maxVersion }

// read fetches the partition at offset. It returns nil if the request fails.
func (s upstreamPartition) read(isolation int8, offset int64) *kmsg.FetchResponseTopicPartition {
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis = 1
	req.MinBytes = 1
	req.MaxBytes = 50 << 20
	req.IsolationLevel = isolation
	req.SessionEpoch = -1
	partition := kmsg.NewFetchRequestTopicPartition()
	partition.Partition = s.index
	partition.FetchOffset = offset
	partition.PartitionMaxBytes = 50 << 20
	partition.CurrentLeaderEpoch = -1
	partition.LogStartOffset = -1
	topic := kmsg.NewFetchRequestTopic()
	topic.Topic = s.topic
	topic.TopicID = s.topicID
	topic.Partitions = append(topic.Partitions, partition)
	req.Topics = append(req.Topics, topic)
	resp, ok := s.call.Forward(cappedFetch{req, s.version}).(*kmsg.FetchResponse)
	if !ok || len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return nil
	}
	return &resp.Topics[0].Partitions[0]
}

// batches reads [from, to) at read_uncommitted.
func (s upstreamPartition) batches(from, to int64) []model.Batch {
	var out []model.Batch
	for from < to {
		got := s.read(model.ReadUncommitted, from)
		if got == nil {
			return out
		}
		batches, _, _ := model.Parse(got.RecordBatches)
		if len(batches) == 0 {
			return out
		}
		for _, b := range batches {
			if b.Base < to {
				out = append(out, b)
			}
			from = b.Last + 1
		}
	}
	return out
}

// log reads [0, end) at read_uncommitted.
func (s upstreamPartition) log(end int64) *model.Log {
	p := model.Partition{Topic: s.topic, Index: s.index}
	if s.topic == "" {
		p.Topic = string(s.topicID[:])
	}
	return model.NewLog(p, 0, end, s.batches(0, end))
}
