package mutant

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// txnV2Mutants break KIP-890, which rejects late requests and lets Produce add
// partitions to a transaction.
var txnV2Mutants = slices.Concat(txnV2EndMutants, txnV2ProduceMutants)

var txnV2EndMutants = []Mutant{
	{Number: 230, Name: "EndTxn accepts any epoch", Kills: []string{"V-03", "V-08"}, RequiresTV2: true, NewFault: func() Fault { return applyStaleEndTxn(0) }},
	{Number: 231, Name: "EndTxn with a stale epoch rejected but applied", Kills: []string{"V-03", "V-08"}, RequiresTV2: true, NewFault: func() Fault {
		return applyStaleEndTxn(kerr.ProducerFenced.Code)
	}},
	{Number: 232, Name: "EndTxn v5 returns the old epoch", Kills: []string{"V-04", "V-06"}, RequiresTV2: true, NewFault: func() Fault {
		return onEndTxnV5(func(req *kmsg.EndTxnRequest, resp *kmsg.EndTxnResponse) { resp.ProducerEpoch = req.ProducerEpoch })
	}},
	{Number: 233, Name: "EndTxn v5 returns an unassigned epoch", Kills: []string{"V-04", "V-06"}, RequiresTV2: true, NewFault: func() Fault {
		return onEndTxnV5(func(_ *kmsg.EndTxnRequest, resp *kmsg.EndTxnResponse) { resp.ProducerEpoch++ })
	}},
	{Number: 234, Name: "EndTxn up to v4 fences its own producer", Kills: []string{"V-09"}, NewFault: fenceAfterEndTxn},
}

// applyStaleEndTxn lets an EndTxn with a stale epoch end the current
// transaction, and responds with the given error code.
func applyStaleEndTxn(code int16) Fault {
	owners := currentProducers{}
	late := map[kmsg.Request]bool{}
	return Fault{
		Keys: []kmsg.Key{kmsg.InitProducerID, kmsg.EndTxn},
		Request: func(c *Call) {
			visitProducer(c.Request, func(txnID *string, producer *producerIDAndEpoch) {
				if owners.isFenced(*txnID, *producer) {
					*producer = owners[*txnID]
					late[c.Request] = true
				}
			})
		},
		Response: func(c *Call) {
			owners.observe(c)
			if resp, ok := c.Response.(*kmsg.EndTxnResponse); ok && late[c.Request] && resp.ErrorCode == 0 {
				resp.ErrorCode = code
			}
		},
	}
}

// onEndTxnV5 mutates successful EndTxn responses of v5 and later.
func onEndTxnV5(change func(*kmsg.EndTxnRequest, *kmsg.EndTxnResponse)) Fault {
	return Fault{Keys: []kmsg.Key{kmsg.EndTxn}, Response: func(c *Call) {
		if resp := c.Response.(*kmsg.EndTxnResponse); resp.ErrorCode == 0 && resp.Version >= 5 {
			change(c.Request.(*kmsg.EndTxnRequest), resp)
		}
	}}
}

// fenceAfterEndTxn bumps the epoch after EndTxn v4 and earlier, whose responses
// cannot carry the new epoch.
func fenceAfterEndTxn() Fault {
	return Fault{Keys: []kmsg.Key{kmsg.EndTxn}, Response: func(c *Call) {
		if resp := c.Response.(*kmsg.EndTxnResponse); resp.ErrorCode != 0 || resp.Version >= 5 {
			return
		}
		for range 100 { // the markers may not be written yet
			if fence(c, c.Request.(*kmsg.EndTxnRequest).TransactionalID) {
				return
			}
			time.Sleep(10 * time.Millisecond)
		}
	}}
}

var txnV2ProduceMutants = []Mutant{
	{Number: 235, Name: "write outside its transaction accepted as non-transactional", Kills: []string{"V-01", "V-02"}, NewFault: acceptStrayWrites},
	{Number: 236, Name: "only the first of several writes adds its partition", Kills: []string{"V-05"}, RequiresTV2: true, NewFault: func() Fault {
		return Fault{Keys: []kmsg.Key{kmsg.Produce}, Request: func(c *Call) {
			req := c.Request.(*kmsg.ProduceRequest)
			eachProduced(req, func(s producedBatch) {
				if req.Version >= 12 && s.transactional() && s.partition.Index > 0 {
					s.clearProducer()
					req.TransactionID = nil
				}
			})
		}}
	}},
	{Number: 237, Name: "no marker in an implicitly added partition", Kills: []string{"V-05"}, TimeoutScale: markerTimeoutScale, RequiresTV2: true, NewFault: func() Fault {
		return dropMarkers(model.CommitMarker, model.AbortMarker)
	}},
	{Number: 238, Name: "Produce v12 requires AddPartitionsToTxn", Kills: []string{"V-05"}, RequiresTV2: true, NewFault: requireAddPartitions},
	{Number: 239, Name: "unknown producer ID returned after epoch exhaustion", Kills: []string{"V-07"}, NewFault: unknownProducerID},
}

// addedPartitions tracks the partitions added by AddPartitionsToTxn to the open
// transaction of each transactional ID.
type addedPartitions map[string]map[model.Partition]bool

func (m addedPartitions) observe(req kmsg.Request) {
	switch r := req.(type) {
	case *kmsg.AddPartitionsToTxnRequest:
		if m[r.TransactionalID] == nil {
			m[r.TransactionalID] = map[model.Partition]bool{}
		}
		for _, topic := range r.Topics {
			for _, p := range topic.Partitions {
				m[r.TransactionalID][model.Partition{Topic: topic.Topic, Index: p}] = true
			}
		}
	case *kmsg.EndTxnRequest:
		delete(m, r.TransactionalID)
	}
}

// acceptStrayWrites makes batches non-transactional if the broker would reject
// them: those with a stale epoch and, before Produce v12, those for a partition
// that was not added.
func acceptStrayWrites() Fault {
	added := addedPartitions{}
	owners := currentProducers{}
	return Fault{
		Keys: transactionKeys,
		Request: func(c *Call) {
			added.observe(c.Request)
			req, ok := c.Request.(*kmsg.ProduceRequest)
			if !ok || req.TransactionID == nil {
				return
			}
			txnID := *req.TransactionID
			eachProduced(req, func(s producedBatch) {
				if req.Version < 12 && !added[txnID][s.partition] || owners.isFenced(txnID, s.producer()) {
					s.clearProducer()
					req.TransactionID = nil
				}
			})
		},
		Response: func(c *Call) { owners.observe(c) },
	}
}

// requireAddPartitions rejects transactional writes to partitions that were not
// added explicitly, at every Produce version.
func requireAddPartitions() Fault {
	added := addedPartitions{}
	return Fault{Keys: transactionKeys, Request: func(c *Call) {
		added.observe(c.Request)
		req, ok := c.Request.(*kmsg.ProduceRequest)
		if !ok || req.TransactionID == nil {
			return
		}
		eachProduced(req, func(s producedBatch) {
			if !added[*req.TransactionID][s.partition] {
				c.Response = produceError(req, s.partition, kerr.InvalidTxnState.Code)
			}
		})
	}}
}

// produceError builds a Produce response with an error for one partition.
func produceError(req *kmsg.ProduceRequest, to model.Partition, code int16) *kmsg.ProduceResponse {
	p := kmsg.NewProduceResponseTopicPartition()
	p.Partition = to.Index
	p.ErrorCode = code
	p.BaseOffset = -1
	topic := kmsg.NewProduceResponseTopic()
	topic.Topic = to.Topic
	topic.Partitions = append(topic.Partitions, p)
	resp := req.ResponseKind().(*kmsg.ProduceResponse)
	resp.Topics = append(resp.Topics, topic)
	return resp
}

// unknownProducerID simulates epoch exhaustion after three InitProducerId
// requests and then returns a producer ID that the broker does not know.
func unknownProducerID() Fault {
	inits := map[string]int{}
	return Fault{Keys: []kmsg.Key{kmsg.InitProducerID}, Response: func(c *Call) {
		req, resp := c.Request.(*kmsg.InitProducerIDRequest), c.Response.(*kmsg.InitProducerIDResponse)
		if resp.ErrorCode != 0 || req.TransactionalID == nil {
			return
		}
		inits[*req.TransactionalID]++
		if inits[*req.TransactionalID] > 3 {
			resp.ProducerID += 1 << 40
			resp.ProducerEpoch = 0
		}
	}}
}
