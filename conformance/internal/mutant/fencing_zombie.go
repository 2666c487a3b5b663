package mutant

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// zombieMutants mishandle requests from fenced producers.
var zombieMutants = []Mutant{
	{Number: 31, Name: "zombie's Produce and EndTxn accepted", Kills: []string{"F-02"}, Make: acceptZombies},
	{Number: 181, Name: "zombie's Produce rejected but written", Kills: []string{"F-02"}, Make: writeRejectedBatches},
	{Number: 191, Name: "late Produce acknowledged but not written", Kills: []string{"F-02", "T-02"}, Make: ackRejectedBatches},
}

// currentProducers tracks the producer ID and epoch of each transactional ID.
type currentProducers map[string]producerIDAndEpoch

func (n currentProducers) observe(c *Call) {
	switch resp := c.Response.(type) {
	case *kmsg.InitProducerIDResponse:
		if req := c.Request.(*kmsg.InitProducerIDRequest); resp.ErrorCode == 0 && req.TransactionalID != nil {
			n[*req.TransactionalID] = producerIDAndEpoch{resp.ProducerID, resp.ProducerEpoch}
		}
	case *kmsg.EndTxnResponse:
		if req := c.Request.(*kmsg.EndTxnRequest); resp.ErrorCode == 0 && resp.Version >= 5 {
			n[req.TransactionalID] = producerIDAndEpoch{resp.ProducerID, resp.ProducerEpoch}
		}
	}
}

func (n currentProducers) isFenced(txnID string, producer producerIDAndEpoch) bool {
	current, ok := n[txnID]
	return ok && current.id == producer.id && producer.epoch < current.epoch
}

// surrogate is a producer that the proxy creates to carry a zombie's requests.
type surrogate struct {
	txnID    string
	producer producerIDAndEpoch
	sequence map[model.Partition]int32
}

// acceptZombies lets a fenced producer write and end transactions.
func acceptZombies() Damage {
	owners, surrogates := currentProducers{}, map[producerIDAndEpoch]*surrogate{}
	surrogateFor := func(c *Call, txnID string, producer producerIDAndEpoch) *surrogate {
		if surrogates[producer] == nil {
			surrogates[producer] = newSurrogate(c, txnID)
		}
		return surrogates[producer]
	}
	return Damage{
		Keys: transactionKeys,
		Request: func(c *Call) {
			visitProducer(c.Request, func(txnID *string, producer *producerIDAndEpoch) {
				if owners.isFenced(*txnID, *producer) {
					g := surrogateFor(c, *txnID, *producer)
					g.adopt(c.Request)
					*txnID, *producer = g.txnID, g.producer
				}
			})
		},
		Response: func(c *Call) { owners.observe(c) },
	}
}

// adopt assigns the batches of a Produce request to the surrogate.
func (g *surrogate) adopt(req kmsg.Request) {
	if produce, ok := req.(*kmsg.ProduceRequest); ok {
		eachProduced(produce, func(s producedBatch) {
			s.setProducer(g.producer, g.sequence[s.partition])
			g.sequence[s.partition] += s.count()
		})
	}
}

// newSurrogate initializes a transactional ID derived from txnID.
func newSurrogate(c *Call, txnID string) *surrogate {
	g := &surrogate{txnID: txnID + "-ghost", sequence: map[model.Partition]int32{}}
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID, req.TransactionTimeoutMillis = &g.txnID, 60_000
	req.ProducerID, req.ProducerEpoch = -1, -1
	for range 10 {
		if resp, ok := c.Forward(req).(*kmsg.InitProducerIDResponse); ok && resp.ErrorCode == 0 {
			g.producer = producerIDAndEpoch{resp.ProducerID, resp.ProducerEpoch}
			break
		}
	}
	return g
}

// writeRejectedBatches writes a zombie's batch but returns
// INVALID_PRODUCER_EPOCH.
func writeRejectedBatches() Damage {
	owners, written := currentProducers{}, map[kmsg.Request]bool{}
	return Damage{
		Keys: transactionKeys,
		Request: func(c *Call) {
			req, ok := c.Request.(*kmsg.ProduceRequest)
			if !ok || req.TransactionID == nil {
				return
			}
			txnID := *req.TransactionID
			eachProduced(req, func(s producedBatch) {
				if owners.isFenced(txnID, s.producer()) {
					s.clearProducer()
					req.TransactionID, written[req] = nil, true
				}
			})
		},
		Response: func(c *Call) {
			owners.observe(c)
			if written[c.Request] {
				eachProduceResult(c.Response.(*kmsg.ProduceResponse), func(p *kmsg.ProduceResponseTopicPartition) {
					p.ErrorCode, p.BaseOffset = kerr.InvalidProducerEpoch.Code, -1
				})
			}
		},
	}
}

// ackRejectedBatches replaces fencing and transaction state errors in Produce
// responses with success.
func ackRejectedBatches() Damage {
	return Damage{Keys: []kmsg.Key{kmsg.Produce}, Response: func(c *Call) {
		eachProduceResult(c.Response.(*kmsg.ProduceResponse), func(p *kmsg.ProduceResponseTopicPartition) {
			switch p.ErrorCode {
			case kerr.InvalidProducerEpoch.Code, kerr.ProducerFenced.Code, kerr.InvalidTxnState.Code, kerr.TransactionAbortable.Code:
				p.ErrorCode, p.BaseOffset = 0, 0
			}
		})
	}}
}
