package mutant

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// sequenceMutants break idempotence.
var sequences = []Mutant{
	{Number: 25, Name: "duplicate batch appended", Kills: []string{"F-07"}, Make: func() Damage {
		return renumbering(func(sequence, next int32) bool { return sequence < next })
	}},
	{Number: 186, Name: "non-transactional batch accepted during a transaction", Kills: []string{"F-06"}, Make: func() Damage {
		return Damage{Keys: []kmsg.Key{kmsg.Produce}, Request: func(c *Call) {
			eachSent(c.Request.(*kmsg.ProduceRequest), func(s sent) {
				if !s.transactional() {
					s.asNobody()
				}
			})
		}}
	}},
	{Number: 187, Name: "sequence gap accepted", Kills: []string{"F-08"}, Make: func() Damage {
		return renumbering(func(sequence, next int32) bool { return sequence > next })
	}},
	{Number: 190, Name: "duplicate acknowledged at the wrong offset", Kills: []string{"F-07"}, Make: duplicatesElsewhere},
}

// sequenceKey is the scope of a sequence number.
type stream struct {
	who       identity
	partition model.Partition
}

// nextSequences tracks the sequence numbers that the broker expects next.
type counting map[stream]int32

func (n counting) learn(c *Call) {
	eachWritten(c.Request.(*kmsg.ProduceRequest), c.Response.(*kmsg.ProduceResponse), func(s sent) {
		at := stream{s.producer(), s.partition}
		n[at] = max(n[at], s.sequence()+s.count())
	})
}

// repairSequences gives matching batches the expected sequence number, so that
// the broker accepts them.
func renumbering(wrong func(sequence, next int32) bool) Damage {
	next := counting{}
	return Damage{
		Keys: []kmsg.Key{kmsg.Produce},
		Request: func(c *Call) {
			eachSent(c.Request.(*kmsg.ProduceRequest), func(s sent) {
				if want, ok := next[stream{s.producer(), s.partition}]; ok && s.sequence() >= 0 && wrong(s.sequence(), want) {
					s.as(s.producer(), want)
				}
			})
		},
		Response: func(c *Call) { next.learn(c) },
	}
}

// ackDuplicatesAtEnd acknowledges a duplicate batch at the end of the log
// instead of its original offset.
func duplicatesElsewhere() Damage {
	next, repeated := counting{}, map[*kmsg.ProduceRequest]int32{}
	return Damage{
		Keys: []kmsg.Key{kmsg.Produce},
		Request: func(c *Call) {
			req := c.Request.(*kmsg.ProduceRequest)
			eachSent(req, func(s sent) {
				if want := next[stream{s.producer(), s.partition}]; s.sequence() >= 0 && s.sequence() < want {
					repeated[req] = want
				}
			})
		},
		Response: func(c *Call) {
			next.learn(c)
			end, ok := repeated[c.Request.(*kmsg.ProduceRequest)]
			if !ok {
				return
			}
			eachAnswered(c.Response.(*kmsg.ProduceResponse), func(p *kmsg.ProduceResponseTopicPartition) {
				if p.ErrorCode == 0 {
					p.BaseOffset = int64(end)
				}
			})
		},
	}
}
