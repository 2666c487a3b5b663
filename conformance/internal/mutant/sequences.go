package mutant

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// sequenceMutants break idempotence.
var sequenceMutants = []Mutant{
	{Number: 25, Name: "duplicate batch appended", Kills: []string{"F-07"}, NewFault: func() Fault {
		return repairSequences(func(sequence, next int32) bool { return sequence < next })
	}},
	{Number: 186, Name: "non-transactional batch accepted during a transaction", Kills: []string{"F-06"}, NewFault: func() Fault {
		return Fault{Keys: []kmsg.Key{kmsg.Produce}, Request: func(c *Call) {
			eachProduced(c.Request.(*kmsg.ProduceRequest), func(s producedBatch) {
				if !s.transactional() {
					s.clearProducer()
				}
			})
		}}
	}},
	{Number: 187, Name: "sequence gap accepted", Kills: []string{"F-08"}, NewFault: func() Fault {
		return repairSequences(func(sequence, next int32) bool { return sequence > next })
	}},
	{Number: 190, Name: "duplicate acknowledged at the wrong offset", Kills: []string{"F-07"}, NewFault: ackDuplicatesAtEnd},
}

// sequenceKey is the scope of a sequence number.
type sequenceKey struct {
	producer  producerIDAndEpoch
	partition model.Partition
}

// nextSequences tracks the sequence numbers that the broker expects next.
type nextSequences map[sequenceKey]int32

func (n nextSequences) observe(c *Call) {
	eachAccepted(c.Request.(*kmsg.ProduceRequest), c.Response.(*kmsg.ProduceResponse), func(s producedBatch) {
		at := sequenceKey{s.producer(), s.partition}
		n[at] = max(n[at], s.sequence()+s.count())
	})
}

// repairSequences gives matching batches the expected sequence number, so that
// the broker accepts them.
func repairSequences(match func(sequence, next int32) bool) Fault {
	next := nextSequences{}
	return Fault{
		Keys: []kmsg.Key{kmsg.Produce},
		Request: func(c *Call) {
			eachProduced(c.Request.(*kmsg.ProduceRequest), func(s producedBatch) {
				if want, ok := next[sequenceKey{s.producer(), s.partition}]; ok && s.sequence() >= 0 && match(s.sequence(), want) {
					s.setProducer(s.producer(), want)
				}
			})
		},
		Response: func(c *Call) { next.observe(c) },
	}
}

// ackDuplicatesAtEnd acknowledges a duplicate batch at the end of the log
// instead of its original offset.
func ackDuplicatesAtEnd() Fault {
	next := nextSequences{}
	repeated := map[*kmsg.ProduceRequest]int32{}
	return Fault{
		Keys: []kmsg.Key{kmsg.Produce},
		Request: func(c *Call) {
			req := c.Request.(*kmsg.ProduceRequest)
			eachProduced(req, func(s producedBatch) {
				if want := next[sequenceKey{s.producer(), s.partition}]; s.sequence() >= 0 && s.sequence() < want {
					repeated[req] = want
				}
			})
		},
		Response: func(c *Call) {
			next.observe(c)
			end, ok := repeated[c.Request.(*kmsg.ProduceRequest)]
			if !ok {
				return
			}
			eachProduceResult(c.Response.(*kmsg.ProduceResponse), func(p *kmsg.ProduceResponseTopicPartition) {
				if p.ErrorCode == 0 {
					p.BaseOffset = int64(end)
				}
			})
		},
	}
}
