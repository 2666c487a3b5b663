package audit

import (
	"math/rand/v2"

	"example.com/readcommitted/conformance/internal/model"
)

// probeKind is a place where a response can start. A broker's list of aborted
// transactions depends on where the response starts and ends.
type probeKind int

const (
	firstBatchAlone probeKind = iota // the first batch of an aborted transaction, without its marker
	endsWithAborted                  // up to four batches, the last of which begins an aborted transaction
	insideAborted                    // the last record of an aborted transaction
	betweenAborted                   // another producer's batch inside an aborted transaction
	atAbortMarker
	afterAbort // the producer's next transaction
	elsewhere
	probeKinds
)

// maxProbesPerKind applies to the first chunk. It halves with each chunk, down to one.
const maxProbesPerKind = 16

// probes returns additional read_committed requests for the offsets [from, to) of a
// chunk: a sample of each kind. The same chunk always gets the same probes.
func probes(log *model.Log, from, to int64, chunk int) []fetchSpec {
	var candidates [probeKinds][]fetchSpec
	addLimited := func(kind probeKind, offset int64, l limits) {
		if from <= offset && offset < to {
			candidates[kind] = append(candidates[kind], fetchSpec{model.ReadCommitted, offset, l})
		}
	}
	// Some brokers reject such a request, and without transactions it could show no wrong list.
	small := probeLimits
	small.testsMaxBytes = len(log.Transactions) > 0
	add := func(kind probeKind, offset int64) { addLimited(kind, offset, small) }
	add(elsewhere, from+(to-from+1)/2)
	lastAborted := map[int64]bool{} // by producer ID
	for _, txn := range log.Transactions {
		switch {
		case txn.Outcome != model.Committed: // an open one may abort in a later chunk
			addLimited(firstBatchAlone, txn.First, oneBatch)
			exact := limits{maxBytes: chunkLimits.maxBytes}
			for i := txn.Batches[0]; i >= max(0, txn.Batches[0]-3) && txn.First < to; i-- {
				exact.partitionMaxBytes += int32(len(log.Batches[i].Raw))
				if i < txn.Batches[0] {
					addLimited(endsWithAborted, log.Batches[i].Base, exact)
				}
			}
			add(insideAborted, txn.Last)
			add(atAbortMarker, txn.Marker)
			for _, i := range txn.Batches {
				if i+1 < len(log.Batches) && log.Batches[i+1].ProducerID != txn.ProducerID {
					add(betweenAborted, log.Batches[i+1].Base)
				}
			}
		case lastAborted[txn.ProducerID]:
			add(afterAbort, txn.First)
		default:
			add(elsewhere, txn.Last)
		}
		lastAborted[txn.ProducerID] = txn.Outcome == model.Aborted
	}

	var specs []fetchSpec
	random := rand.New(rand.NewPCG(uint64(from), 0))
	for _, all := range candidates {
		for _, i := range random.Perm(len(all))[:min(len(all), max(1, maxProbesPerKind>>chunk))] {
			specs = append(specs, all[i])
		}
	}
	return specs
}
