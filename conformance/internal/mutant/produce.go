package mutant

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

type producerIDAndEpoch struct {
	id    int64
	epoch int16
}

// producedBatch is a batch in a Produce request.
type producedBatch struct {
	partition model.Partition
	raw       []byte
}

func (s producedBatch) producer() producerIDAndEpoch {
	return producerIDAndEpoch{int64(binary.BigEndian.Uint64(s.raw[producerIDPos:])), int16(binary.BigEndian.Uint16(s.raw[epochPos:]))}
}

func (s producedBatch) sequence() int32 { return int32(binary.BigEndian.Uint32(s.raw[sequencePos:])) }

// count returns the record count in the header.
func (s producedBatch) count() int32 { return int32(binary.BigEndian.Uint32(s.raw[countPos:])) }

func (s producedBatch) transactional() bool { return s.raw[attributesLowPos]&transactionalBit != 0 }

// setProducer overwrites the producer ID, epoch and base sequence.
func (s producedBatch) setProducer(producer producerIDAndEpoch, sequence int32) {
	binary.BigEndian.PutUint64(s.raw[producerIDPos:], uint64(producer.id))
	binary.BigEndian.PutUint16(s.raw[epochPos:], uint16(producer.epoch))
	binary.BigEndian.PutUint32(s.raw[sequencePos:], uint32(sequence))
	model.Seal(s.raw)
}

// clearProducer makes the batch non-transactional and non-idempotent.
func (s producedBatch) clearProducer() {
	s.raw[attributesLowPos] &^= transactionalBit
	s.setProducer(producerIDAndEpoch{-1, -1}, -1)
}

// eachProduced calls fn for every batch in req.
func eachProduced(req *kmsg.ProduceRequest, fn func(producedBatch)) {
	for _, topic := range req.Topics {
		for _, p := range topic.Partitions {
			if len(p.Records) >= recordsPos {
				fn(producedBatch{model.Partition{Topic: topic.Topic, Index: p.Partition}, p.Records})
			}
		}
	}
}

// eachAccepted calls fn for every batch that the broker accepted.
func eachAccepted(req *kmsg.ProduceRequest, resp *kmsg.ProduceResponse, fn func(producedBatch)) {
	eachProduced(req, func(s producedBatch) {
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				if topic.Topic == s.partition.Topic && p.Partition == s.partition.Index && p.ErrorCode == 0 {
					fn(s)
				}
			}
		}
	})
}

// eachProduceResult calls fn for every partition in resp.
func eachProduceResult(resp *kmsg.ProduceResponse, fn func(*kmsg.ProduceResponseTopicPartition)) {
	for i := range resp.Topics {
		for k := range resp.Topics[i].Partitions {
			fn(&resp.Topics[i].Partitions[k])
		}
	}
}
