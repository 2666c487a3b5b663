package mutant

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

type identity struct {
	id    int64
	epoch int16
}

// Field positions in a v2 batch header.
const (
	attributesAt = 21
	producerAt   = 43
	sequenceAt   = 53
	headerEnds   = 61
)

// producedBatch is a batch in a Produce request.
type sent struct {
	partition model.Partition
	raw       []byte
}

func (s sent) producer() identity {
	return identity{int64(binary.BigEndian.Uint64(s.raw[producerAt:])), int16(binary.BigEndian.Uint16(s.raw[epochAt:]))}
}

func (s sent) sequence() int32 { return int32(binary.BigEndian.Uint32(s.raw[sequenceAt:])) }

// count returns the record count in the header.
func (s sent) count() int32 { return int32(binary.BigEndian.Uint32(s.raw[headerEnds-4:])) }

func (s sent) transactional() bool { return s.raw[attributesAt+1]&(1<<4) != 0 }

// setProducer overwrites the producer ID, epoch and base sequence.
func (s sent) as(who identity, sequence int32) {
	binary.BigEndian.PutUint64(s.raw[producerAt:], uint64(who.id))
	binary.BigEndian.PutUint16(s.raw[epochAt:], uint16(who.epoch))
	binary.BigEndian.PutUint32(s.raw[sequenceAt:], uint32(sequence))
	model.Seal(s.raw)
}

// clearProducer makes the batch non-transactional and non-idempotent.
func (s sent) asNobody() {
	s.raw[attributesAt+1] &^= 1 << 4
	s.as(identity{-1, -1}, -1)
}

// eachProduced calls fn for every batch in req.
func eachSent(req *kmsg.ProduceRequest, do func(sent)) {
	for _, topic := range req.Topics {
		for _, p := range topic.Partitions {
			if len(p.Records) >= headerEnds {
				do(sent{model.Partition{Topic: topic.Topic, Index: p.Partition}, p.Records})
			}
		}
	}
}

// eachAccepted calls fn for every batch that the broker accepted.
func eachWritten(req *kmsg.ProduceRequest, resp *kmsg.ProduceResponse, do func(sent)) {
	eachSent(req, func(s sent) {
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				if topic.Topic == s.partition.Topic && p.Partition == s.partition.Index && p.ErrorCode == 0 {
					do(s)
				}
			}
		}
	})
}

// eachProduceResult calls fn for every partition in resp.
func eachAnswered(resp *kmsg.ProduceResponse, do func(*kmsg.ProduceResponseTopicPartition)) {
	for i := range resp.Topics {
		for k := range resp.Topics[i].Partitions {
			do(&resp.Topics[i].Partitions[k])
		}
	}
}

// flipAborts turns matching abort markers into commit markers.
func (f fetched) turnMarkers(match func(model.Batch) bool) {
	batches := f.batches()
	for i, b := range batches {
		if b.Kind == model.AbortMarker && match(b) {
			batches[i].Raw = turned(b)
		}
	}
	f.put(batches)
}

// removeAborted removes matching producers from the aborted transactions.
func (f fetched) strike(match func(producerID int64) bool) {
	kept := f.AbortedTransactions[:0:0]
	for _, e := range f.AbortedTransactions {
		if !match(e.ProducerID) {
			kept = append(kept, e)
		}
	}
	f.AbortedTransactions = kept
}

// withBaseOffset returns a copy of b at a new base offset, which the CRC does
// not cover.
func moved(b model.Batch, base int64) model.Batch {
	b.Raw = append([]byte(nil), b.Raw...)
	binary.BigEndian.PutUint64(b.Raw, uint64(base))
	b.Last += base - b.Base
	b.Base = base
	return b
}
