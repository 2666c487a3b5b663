package mutant

import (
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// longPollMillis is the smallest MaxWaitMillis that is treated as a long poll.
const longPollMillis = 500

// longPollMutants mishandle Fetch requests that wait for data.
var longPollMutants = []Mutant{
	{
		Number: 19, Name: "ending a transaction does not wake a long poll", Kills: []string{"L-07", "L-08"}, TimeoutScale: 0.2,
		NewFault: func() Fault {
			return onLongPoll(func(_ *Call, req *kmsg.FetchRequest) { req.MinBytes = math.MaxInt32 }, nil)
		},
	},
	{
		Number: 20, Name: "long poll at the LSO returns immediately", Kills: []string{"L-09"}, Warns: []string{"L-06"},
		NewFault: func() Fault {
			return onLongPoll(func(_ *Call, req *kmsg.FetchRequest) { req.MaxWaitMillis = 1 }, nil)
		},
	},
	{
		Number: 21, Name: "no aborted transactions after a long poll", Kills: []string{"L-07"},
		NewFault: func() Fault {
			return onLongPoll(nil, func(_ *Call, f fetchPartition) { f.AbortedTransactions = nil })
		},
	},
	{
		Number: 125, Name: "expired long poll returns an unstable batch", Kills: []string{"L-06"},
		NewFault: func() Fault { return onLongPoll(nil, leakOneBatch) },
	},
	{
		Number: 128, Name: "unstable data satisfies MinBytes", Kills: []string{"L-09"},
		NewFault: func() Fault {
			return onLongPoll(func(c *Call, req *kmsg.FetchRequest) {
				topic := req.Topics[0]
				s := upstreamPartition{c, topic.Topic, topic.TopicID, topic.Partitions[0].Partition, req.Version}
				if got := s.read(model.ReadUncommitted, topic.Partitions[0].FetchOffset); got != nil && len(got.RecordBatches) >= int(req.MinBytes) {
					req.MaxWaitMillis = 1
				}
			}, nil)
		},
	},
}

// onLongPoll mutates read_committed fetches that must wait for MinBytes. Either
// callback may be nil.
func onLongPoll(request func(*Call, *kmsg.FetchRequest), response func(*Call, fetchPartition)) Fault {
	waits := map[*Call]bool{}
	return Fault{
		Keys: []kmsg.Key{kmsg.Fetch},
		Request: func(c *Call) {
			req := c.Request.(*kmsg.FetchRequest)
			if !hasToWait(c, req) {
				return
			}
			waits[c] = true
			if request != nil {
				request(c, req)
			}
		},
		Response: func(c *Call) {
			if !waits[c] {
				return
			}
			delete(waits, c)
			if response != nil {
				eachFetched(c.Request.(*kmsg.FetchRequest), c.Response.(*kmsg.FetchResponse), func(f fetchPartition) { response(c, f) })
			}
		},
	}
}

func hasToWait(c *Call, req *kmsg.FetchRequest) bool {
	if req.IsolationLevel != model.ReadCommitted || req.MaxWaitMillis < longPollMillis || len(req.Topics) != 1 || len(req.Topics[0].Partitions) != 1 {
		return false
	}
	topic := req.Topics[0]
	s := upstreamPartition{c, topic.Topic, topic.TopicID, topic.Partitions[0].Partition, req.Version}
	got := s.read(model.ReadCommitted, topic.Partitions[0].FetchOffset)
	return got != nil && got.ErrorCode == 0 && len(got.RecordBatches) < int(req.MinBytes)
}
