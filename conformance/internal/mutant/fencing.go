package mutant

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// fencingMutants mishandle producer IDs, epochs, sequences and transaction
// timeouts.
var fencingMutants = slices.Concat(reinitMutants, zombieMutants, sequenceMutants, timeoutMutants)

// reinitMutants mishandle InitProducerId for an existing transactional ID.
var reinitMutants = []Mutant{
	{Number: 26, Name: "re-init does not abort", Kills: []string{"F-01", "F-03", "F-05"}, NewFault: neverFence},
	{Number: 32, Name: "new data before the ABORT marker", Kills: []string{"F-01", "F-03"}, NewFault: delayAbortMarkers},
	{Number: 182, Name: "acknowledged commit aborted by a re-init", Kills: []string{"F-04"}, NewFault: swallowCommits},
	{Number: 183, Name: "re-init commits in some partitions", Kills: []string{"F-03", "F-04"}, NewFault: tearCoordinatorAborts},
	{Number: 184, Name: "re-init accepts any epoch", Kills: []string{"F-05"}, NewFault: func() Fault {
		return Fault{Keys: []kmsg.Key{kmsg.InitProducerID}, Request: func(c *Call) {
			req := c.Request.(*kmsg.InitProducerIDRequest)
			req.ProducerID = -1
			req.ProducerEpoch = -1
		}}
	}},
	{Number: 185, Name: "re-init fences other IDs too", Kills: []string{"F-09"}, NewFault: fenceOthers},
}

// visitProducer lets fn read and change a request's transactional ID and
// producer. For Produce, fn is called per batch and changes to the producer are
// ignored.
func visitProducer(req kmsg.Request, fn func(txnID *string, producer *producerIDAndEpoch)) {
	switch r := req.(type) {
	case *kmsg.AddPartitionsToTxnRequest:
		producer := producerIDAndEpoch{r.ProducerID, r.ProducerEpoch}
		fn(&r.TransactionalID, &producer)
		r.ProducerID = producer.id
		r.ProducerEpoch = producer.epoch
	case *kmsg.EndTxnRequest:
		producer := producerIDAndEpoch{r.ProducerID, r.ProducerEpoch}
		fn(&r.TransactionalID, &producer)
		r.ProducerID = producer.id
		r.ProducerEpoch = producer.epoch
	case *kmsg.ProduceRequest:
		if r.TransactionID == nil {
			return
		}
		eachProduced(r, func(s producedBatch) {
			txnID := *r.TransactionID
			producer := s.producer()
			fn(&txnID, &producer)
			r.TransactionID = &txnID
		})
	}
}

var transactionKeys = []kmsg.Key{kmsg.InitProducerID, kmsg.AddPartitionsToTxn, kmsg.Produce, kmsg.EndTxn}

// neverFence maps each InitProducerId to a new transactional ID on the broker,
// so the previous producer is never fenced.
func neverFence() Fault {
	generations := map[string]int{} // init count by transactional ID
	original := map[string]string{} // transactional ID by alias
	aliases := map[int64]string{}   // producer ID to alias
	return Fault{
		Keys: transactionKeys,
		Request: func(c *Call) {
			if req, ok := c.Request.(*kmsg.InitProducerIDRequest); ok && req.TransactionalID != nil {
				txnID := *req.TransactionalID
				alias := fmt.Sprintf("%s-%d", txnID, generations[txnID])
				original[alias] = txnID
				req.TransactionalID = &alias
				req.ProducerID = -1
				req.ProducerEpoch = -1
				return
			}
			visitProducer(c.Request, func(txnID *string, producer *producerIDAndEpoch) { *txnID = aliases[producer.id] })
		},
		Response: func(c *Call) {
			req, ok := c.Request.(*kmsg.InitProducerIDRequest)
			if resp, is := c.Response.(*kmsg.InitProducerIDResponse); ok && is && resp.ErrorCode == 0 && req.TransactionalID != nil {
				aliases[resp.ProducerID] = *req.TransactionalID
				generations[original[*req.TransactionalID]]++
			}
		},
	}
}

// swallowCommits acknowledges commits without forwarding them to the broker.
func swallowCommits() Fault {
	return Fault{Keys: []kmsg.Key{kmsg.EndTxn}, Request: func(c *Call) {
		req := c.Request.(*kmsg.EndTxnRequest)
		if !req.Commit {
			return
		}
		resp := req.ResponseKind().(*kmsg.EndTxnResponse)
		resp.ProducerID = req.ProducerID
		resp.ProducerEpoch = req.ProducerEpoch
		c.Response = resp
	}}
}

// tearCoordinatorAborts turns aborts that the producer did not request into
// commits in odd-numbered partitions.
func tearCoordinatorAborts() Fault {
	requested := map[producerIDAndEpoch]bool{}
	fault := Fault{Keys: []kmsg.Key{kmsg.Fetch, kmsg.EndTxn}}
	fault.Request = func(c *Call) {
		if req, ok := c.Request.(*kmsg.EndTxnRequest); ok && !req.Commit {
			requested[producerIDAndEpoch{req.ProducerID, req.ProducerEpoch}] = true
		}
	}
	fault.Response = func(c *Call) {
		req, ok := c.Request.(*kmsg.FetchRequest)
		if !ok {
			return
		}
		eachFetched(req, c.Response.(*kmsg.FetchResponse), func(f fetchPartition) {
			if f.partition.Index%2 == 0 {
				return
			}
			f.flipAborts(func(b model.Batch) bool { // the marker's epoch may be bumped
				return !requested[producerIDAndEpoch{b.ProducerID, b.Epoch}] && !requested[producerIDAndEpoch{b.ProducerID, b.Epoch - 1}]
			})
			f.removeAborted(func(int64) bool { return true })
		})
	}
	return fault
}

// delayAbortMarkers swaps an abort marker with the producer's next data batch.
func delayAbortMarkers() Fault {
	return onFetch(func(f fetchPartition) {
		batches := f.batches()
		for i := 1; i < len(batches); i++ {
			marker, data := batches[i-1], batches[i]
			if marker.Kind != model.AbortMarker || data.Kind != model.Data || data.ProducerID != marker.ProducerID {
				continue
			}
			batches[i-1] = withBaseOffset(data, marker.Base)
			batches[i] = withBaseOffset(marker, marker.Base+data.Last-data.Base+1)
		}
		f.setBatches(batches)
	})
}

// fenceOthers makes a re-init also fence every other ID with an open transaction.
func fenceOthers() Fault {
	seen := map[string]bool{}
	open := map[string]bool{}
	return Fault{
		Keys: transactionKeys,
		Request: func(c *Call) {
			switch req := c.Request.(type) {
			case *kmsg.InitProducerIDRequest:
				if req.TransactionalID == nil {
					return
				}
				txnID := *req.TransactionalID
				delete(open, txnID)
				if seen[txnID] {
					for other := range open {
						fence(c, other)
					}
				}
				seen[txnID] = true
			case *kmsg.EndTxnRequest:
				delete(open, req.TransactionalID)
			default:
				visitProducer(c.Request, func(txnID *string, _ *producerIDAndEpoch) { open[*txnID] = true })
			}
		},
	}
}

// fence sends InitProducerId for txnID and reports whether it succeeded.
func fence(c *Call, txnID string) bool {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID = &txnID
	req.TransactionTimeoutMillis = 60_000
	req.ProducerID = -1
	req.ProducerEpoch = -1
	resp, ok := c.Forward(req).(*kmsg.InitProducerIDResponse)
	return ok && resp.ErrorCode == 0 // the broker may return CONCURRENT_TRANSACTIONS
}

// zombieMutants mishandle requests from fenced producers.
var zombieMutants = []Mutant{
	{Number: 31, Name: "zombie's Produce and EndTxn accepted", Kills: []string{"F-02"}, NewFault: acceptZombies},
	{Number: 181, Name: "zombie's Produce rejected but written", Kills: []string{"F-02"}, NewFault: writeRejectedBatches},
	{Number: 191, Name: "late Produce acknowledged but not written", Kills: []string{"F-02", "T-02"}, NewFault: ackRejectedBatches},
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
func acceptZombies() Fault {
	owners := currentProducers{}
	surrogates := map[producerIDAndEpoch]*surrogate{}
	surrogateFor := func(c *Call, txnID string, producer producerIDAndEpoch) *surrogate {
		if surrogates[producer] == nil {
			surrogates[producer] = newSurrogate(c, txnID)
		}
		return surrogates[producer]
	}
	return Fault{
		Keys: transactionKeys,
		Request: func(c *Call) {
			visitProducer(c.Request, func(txnID *string, producer *producerIDAndEpoch) {
				if owners.isFenced(*txnID, *producer) {
					g := surrogateFor(c, *txnID, *producer)
					g.adopt(c.Request)
					*txnID = g.txnID
					*producer = g.producer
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
	req.TransactionalID = &g.txnID
	req.TransactionTimeoutMillis = 60_000
	req.ProducerID = -1
	req.ProducerEpoch = -1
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
func writeRejectedBatches() Fault {
	owners := currentProducers{}
	written := map[kmsg.Request]bool{}
	return Fault{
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
					req.TransactionID = nil
					written[req] = true
				}
			})
		},
		Response: func(c *Call) {
			owners.observe(c)
			if written[c.Request] {
				eachProduceResult(c.Response.(*kmsg.ProduceResponse), func(p *kmsg.ProduceResponseTopicPartition) {
					p.ErrorCode = kerr.InvalidProducerEpoch.Code
					p.BaseOffset = -1
				})
			}
		},
	}
}

// ackRejectedBatches replaces fencing and transaction state errors in Produce
// responses with success.
func ackRejectedBatches() Fault {
	return Fault{Keys: []kmsg.Key{kmsg.Produce}, Response: func(c *Call) {
		eachProduceResult(c.Response.(*kmsg.ProduceResponse), func(p *kmsg.ProduceResponseTopicPartition) {
			switch p.ErrorCode {
			case kerr.InvalidProducerEpoch.Code, kerr.ProducerFenced.Code, kerr.InvalidTxnState.Code, kerr.TransactionAbortable.Code:
				p.ErrorCode = 0
				p.BaseOffset = 0
			}
		})
	}}
}
