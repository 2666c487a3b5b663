package mutant

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// reinitMutants mishandle InitProducerId for an existing transactional ID.
var takeovers = []Mutant{
	{Number: 26, Name: "re-init does not abort", Kills: []string{"F-01", "F-03", "F-05"}, Make: neverTakenOver},
	{Number: 32, Name: "new data before the ABORT marker", Kills: []string{"F-01", "F-03"}, Make: lateAborts},
	{Number: 182, Name: "acknowledged commit aborted by a re-init", Kills: []string{"F-04"}, Make: commitsOnlyAcknowledged},
	{Number: 183, Name: "re-init commits in some partitions", Kills: []string{"F-03", "F-04"}, Make: halfTakenOver},
	{Number: 184, Name: "re-init accepts any epoch", Kills: []string{"F-05"}, Make: func() Damage {
		return Damage{Keys: []kmsg.Key{kmsg.InitProducerID}, Request: func(c *Call) {
			req := c.Request.(*kmsg.InitProducerIDRequest)
			req.ProducerID, req.ProducerEpoch = -1, -1
		}}
	}},
	{Number: 185, Name: "re-init fences other IDs too", Kills: []string{"F-09"}, Make: fencesOthers},
}

// visitProducer lets fn read and change a request's transactional ID and
// producer. For Produce, fn is called per batch and changes to the producer are
// ignored.
func named(req kmsg.Request, do func(name *string, who *identity)) {
	switch r := req.(type) {
	case *kmsg.AddPartitionsToTxnRequest:
		who := identity{r.ProducerID, r.ProducerEpoch}
		do(&r.TransactionalID, &who)
		r.ProducerID, r.ProducerEpoch = who.id, who.epoch
	case *kmsg.EndTxnRequest:
		who := identity{r.ProducerID, r.ProducerEpoch}
		do(&r.TransactionalID, &who)
		r.ProducerID, r.ProducerEpoch = who.id, who.epoch
	case *kmsg.ProduceRequest:
		if r.TransactionID == nil {
			return
		}
		eachSent(r, func(s sent) {
			name, who := *r.TransactionID, s.producer()
			do(&name, &who)
			r.TransactionID = &name
		})
	}
}

var transactionKeys = []kmsg.Key{kmsg.InitProducerID, kmsg.AddPartitionsToTxn, kmsg.Produce, kmsg.EndTxn}

// neverFence maps each InitProducerId to a new transactional ID on the broker,
// so the previous producer is never fenced.
func neverTakenOver() Damage {
	generations, of := map[string]int{}, map[string]string{} // init count by transactional ID; transactional ID by alias
	known := map[int64]string{}                              // producer ID to alias
	return Damage{
		Keys: transactionKeys,
		Request: func(c *Call) {
			if req, ok := c.Request.(*kmsg.InitProducerIDRequest); ok && req.TransactionalID != nil {
				name := *req.TransactionalID
				alias := fmt.Sprintf("%s-%d", name, generations[name])
				of[alias] = name
				req.TransactionalID, req.ProducerID, req.ProducerEpoch = &alias, -1, -1
				return
			}
			named(c.Request, func(name *string, who *identity) { *name = known[who.id] })
		},
		Response: func(c *Call) {
			req, ok := c.Request.(*kmsg.InitProducerIDRequest)
			if resp, is := c.Response.(*kmsg.InitProducerIDResponse); ok && is && resp.ErrorCode == 0 && req.TransactionalID != nil {
				known[resp.ProducerID] = *req.TransactionalID
				generations[of[*req.TransactionalID]]++
			}
		},
	}
}

// swallowCommits acknowledges commits without forwarding them to the broker.
func commitsOnlyAcknowledged() Damage {
	return Damage{Keys: []kmsg.Key{kmsg.EndTxn}, Request: func(c *Call) {
		req := c.Request.(*kmsg.EndTxnRequest)
		if !req.Commit {
			return
		}
		resp := req.ResponseKind().(*kmsg.EndTxnResponse)
		resp.ProducerID, resp.ProducerEpoch = req.ProducerID, req.ProducerEpoch
		c.Response = resp
	}}
}

// tearCoordinatorAborts turns aborts that the producer did not request into
// commits in odd-numbered partitions.
func halfTakenOver() Damage {
	asked := map[identity]bool{}
	d := Damage{Keys: []kmsg.Key{kmsg.Fetch, kmsg.EndTxn}}
	d.Request = func(c *Call) {
		if req, ok := c.Request.(*kmsg.EndTxnRequest); ok && !req.Commit {
			asked[identity{req.ProducerID, req.ProducerEpoch}] = true
		}
	}
	d.Response = func(c *Call) {
		req, ok := c.Request.(*kmsg.FetchRequest)
		if !ok {
			return
		}
		eachFetched(req, c.Response.(*kmsg.FetchResponse), func(f fetched) {
			if f.partition.Index%2 == 0 {
				return
			}
			f.turnMarkers(func(b model.Batch) bool { // the marker's epoch may be bumped
				return !asked[identity{b.ProducerID, b.Epoch}] && !asked[identity{b.ProducerID, b.Epoch - 1}]
			})
			f.strike(func(int64) bool { return true })
		})
	}
	return d
}

// delayAbortMarkers swaps an abort marker with the producer's next data batch.
func lateAborts() Damage {
	return onFetch(func(f fetched) {
		batches := f.batches()
		for i := 1; i < len(batches); i++ {
			marker, data := batches[i-1], batches[i]
			if marker.Kind != model.AbortMarker || data.Kind != model.Data || data.ProducerID != marker.ProducerID {
				continue
			}
			batches[i-1], batches[i] = moved(data, marker.Base), moved(marker, marker.Base+data.Last-data.Base+1)
		}
		f.put(batches)
	})
}

// fenceOthers makes a re-init also fence every other ID with an open transaction.
func fencesOthers() Damage {
	seen, open := map[string]bool{}, map[string]bool{}
	return Damage{
		Keys: transactionKeys,
		Request: func(c *Call) {
			switch req := c.Request.(type) {
			case *kmsg.InitProducerIDRequest:
				if req.TransactionalID == nil {
					return
				}
				name := *req.TransactionalID
				delete(open, name)
				if seen[name] {
					for other := range open {
						takeOver(c, other)
					}
				}
				seen[name] = true
			case *kmsg.EndTxnRequest:
				delete(open, req.TransactionalID)
			default:
				named(c.Request, func(name *string, _ *identity) { open[*name] = true })
			}
		},
	}
}

// fence sends InitProducerId for txnID and reports whether it succeeded.
func takeOver(c *Call, name string) bool {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID, req.TransactionTimeoutMillis = &name, 60_000
	req.ProducerID, req.ProducerEpoch = -1, -1
	resp, ok := c.Forward(req).(*kmsg.InitProducerIDResponse)
	return ok && resp.ErrorCode == 0 // the broker may return CONCURRENT_TRANSACTIONS
}
