package mutant

import (
	"bytes"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// A proxy cannot make the broker skip an offset. Instead, it writes a plain record there, and
// removes that record from every response.

const hiddenKey = "hidden by a dialect"

// isHidden goes by the key, because a broker can fail after the append and before its response.
func isHidden(b model.Batch) bool {
	if b.ProducerID >= 0 || b.Count != 1 {
		return false
	}
	records, err := b.Records() // the broker compresses them if the topic has a compression.type
	return err == nil && len(records) == 1 && bytes.Equal(records[0].Key, []byte(hiddenKey))
}

// produceByName limits the Produce version to those with topic names.
type produceByName struct{ *kmsg.ProduceRequest }

// MaxVersion returns the highest version that kgo may use.
func (produceByName) MaxVersion() int16 { return 11 }

// writeHidden appends a hidden record.
func (m *mirror) writeHidden(leader *Call) (offset int64, ok bool) {
	batch := model.ProduceBatch{ProducerID: -1, Epoch: -1, BaseSequence: -1, Keys: [][]byte{[]byte(hiddenKey)}, Values: [][]byte{{}}}
	if n := len(m.log.Batches); n > 0 {
		batch.Timestamp = time.UnixMilli(m.log.Batches[n-1].MaxTimestamp) // so that no lookup by time finds it
	}
	raw, err := batch.Encode()
	if err != nil {
		return 0, false
	}
	partition := kmsg.NewProduceRequestTopicPartition()
	partition.Partition = m.log.Partition.Index
	partition.Records = raw
	topic := kmsg.NewProduceRequestTopic()
	topic.Topic = m.log.Partition.Topic
	topic.Partitions = append(topic.Partitions, partition)
	req := kmsg.NewPtrProduceRequest()
	req.Acks = -1
	req.TimeoutMillis = 10_000
	req.Topics = append(req.Topics, topic)
	resp, responded := leader.Forward(produceByName{req}).(*kmsg.ProduceResponse)
	if !responded {
		return 0, false
	}
	eachProduceResult(resp, func(p *kmsg.ProduceResponseTopicPartition) {
		if p.ErrorCode == 0 {
			m.hidden[p.BaseOffset] = true
			offset = p.BaseOffset
			ok = true
		}
	})
	return offset, ok
}

// skipHidden moves each fetch offset past hidden records, which must not end a long poll.
func (s *mirrors) skipHidden(req *kmsg.FetchRequest) {
	for _, topic := range req.Topics {
		for i := range topic.Partitions {
			p := &topic.Partitions[i]
			m := s.of(topic.Topic, topic.TopicID, p.Partition)
			m.mu.Lock()
			for m.hidden[p.FetchOffset] {
				p.FetchOffset++
			}
			m.mu.Unlock()
		}
	}
}

// hideFromShareFetch leaves the offsets acquired, as those of compacted records are.
func hideFromShareFetch(c *Call) {
	editShareFetch(func(p sharePartition) {
		batches, _, _ := model.Parse(p.Records)
		p.Records = []byte{}
		for _, b := range slices.DeleteFunc(batches, isHidden) {
			p.Records = append(p.Records, b.Raw...)
		}
	}).Response(c)
}

// newGaps leaves an offset unused before each batch that has no producer ID.
func newGaps() Fault {
	logs := newMirrors()
	return logs.attach(Fault{
		Keys: []kmsg.Key{kmsg.Produce, kmsg.Fetch, kmsg.ShareFetch},
		Request: func(c *Call) {
			switch req := c.Request.(type) {
			case *kmsg.ProduceRequest:
				logs.writeGaps(c, req)
			case *kmsg.FetchRequest:
				logs.skipHidden(req)
			}
		},
		Response: func(c *Call) {
			switch c.Response.(type) {
			case *kmsg.FetchResponse:
				logs.eachFetched(c, func(f fetchPartition, m *mirror) { m.hide(c, f, isHidden) })
			case *kmsg.ShareFetchResponse:
				hideFromShareFetch(c)
			}
		},
	})
}

func (s *mirrors) writeGaps(c *Call, req *kmsg.ProduceRequest) {
	if req.Acks != -1 {
		return // the hidden record would wait for a follower that the scenario has paused
	}
	for _, topic := range req.Topics {
		for _, p := range topic.Partitions {
			if len(p.Records) < recordsPos || (producedBatch{raw: p.Records}).producer().id >= 0 {
				continue
			}
			m := s.of(topic.Topic, topic.TopicID, p.Partition)
			m.mu.Lock()
			m.writeHidden(c)
			m.mu.Unlock()
		}
	}
}
