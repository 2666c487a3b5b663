package mutant

import (
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// Dialect simulates a broker that differs from Apache Kafka but gives every consumer the same
// records.
type Dialect struct {
	Name string
	// NewFault returns the rewriting of the traffic, with fresh state.
	NewFault func() Fault
}

// The dialects.
var (
	NamedFences    = Dialect{"named fences", func() Fault { return newFences(true) }}
	UnnamedFences  = Dialect{"unnamed fences", func() Fault { return newFences(false) }}
	Gaps           = Dialect{"gaps", newGaps} // in a stack, after fences
	RaisedLists    = Dialect{"raised lists", func() Fault { return onCommitted(raiseFirstOffsets) }}
	LargeResponses = Dialect{"large responses", raiseByteLimits}
	WholeBatches   = Dialect{"whole batches", func() Fault { return onFetch(func(f fetchPartition) { f.serve(f.batches()) }) }}
	NoMarkers      = Dialect{"no markers", func() Fault { return removeMarkers(func(l *model.Log) int64 { return l.End }) }}
	TailMarkers    = Dialect{"markers only in the tail", func() Fault { return removeMarkers(lastVisible) }}

	NoEndOffsetsAtEnd = Dialect{"no end offsets at the log's end", func() Fault { return onFetch(omitEndOffsetsAtEnd) }}
	NoLogStart        = Dialect{"no log start offset", func() Fault { return onFetch(func(f fetchPartition) { f.LogStartOffset = -1 }) }}
	FiveBatches       = Dialect{"five batches", func() Fault { return onFetch(keepFiveBatches) }}
	UncommittedLSO    = Dialect{"no LSO at read_uncommitted", func() Fault { return onFetch(raiseUncommittedLSO) }}

	PartitionLimitOnly = Dialect{"only the partition's byte limit", ignoreMaxBytes}
)

func omitEndOffsetsAtEnd(f fetchPartition) {
	if len(f.RecordBatches) == 0 && f.fetchOffset >= f.HighWatermark {
		f.HighWatermark = -1
		f.LastStableOffset = -1
	}
}

// keepFiveBatches cuts before it parses, because the broker sends the whole rest of the log each time.
func keepFiveBatches(f fetchPartition) {
	const lengthAt, lengthEnd = 8, 12
	end := 0
	for range 5 {
		if end+lengthEnd > len(f.RecordBatches) {
			return
		}
		end += lengthEnd + int(binary.BigEndian.Uint32(f.RecordBatches[end+lengthAt:]))
	}
	if end >= len(f.RecordBatches) {
		return
	}
	f.RecordBatches = f.RecordBatches[:end]
	if batches := f.batches(); len(batches) > 0 {
		last := batches[len(batches)-1].Last
		f.AbortedTransactions = slices.DeleteFunc(f.AbortedTransactions, func(e abortedTxn) bool { return e.FirstOffset > last })
	}
}

func raiseUncommittedLSO(f fetchPartition) {
	if !f.readCommitted {
		f.LastStableOffset = f.HighWatermark
	}
}

// DisconnectAboveAPIVersions closes each connection that sends a newer ApiVersions request.
func DisconnectAboveAPIVersions(newest int16) Fault {
	return Fault{Keys: []kmsg.Key{kmsg.ApiVersions}, Request: func(c *Call) { c.disconnect = c.Request.GetVersion() > newest }}
}

// serve is like setBatches but never leaves the record data null, which some clients reject.
func (f fetchPartition) serve(batches []model.Batch) {
	f.setBatches(batches)
	if f.RecordBatches == nil {
		f.RecordBatches = []byte{}
	}
}

// raiseFirstOffsets lets no aborted transaction begin below the response.
func raiseFirstOffsets(f fetchPartition) {
	batches := f.batches()
	if len(batches) == 0 {
		return
	}
	for i := range f.AbortedTransactions {
		e := &f.AbortedTransactions[i]
		e.FirstOffset = max(e.FirstOffset, batches[0].Base)
	}
}

func raiseByteLimits() Fault {
	const least = 7 << 20
	return Fault{Keys: []kmsg.Key{kmsg.Fetch}, Request: func(c *Call) {
		req := c.Request.(*kmsg.FetchRequest)
		req.MaxBytes = max(req.MaxBytes, 2*least)
		for _, topic := range req.Topics {
			for i := range topic.Partitions {
				p := &topic.Partitions[i]
				p.PartitionMaxBytes = max(p.PartitionMaxBytes, least)
			}
		}
	}}
}

func ignoreMaxBytes() Fault {
	return Fault{Keys: []kmsg.Key{kmsg.Fetch}, Request: func(c *Call) { c.Request.(*kmsg.FetchRequest).MaxBytes = math.MaxInt32 }}
}

// lastVisible returns the offset of the last batch that a read_committed consumer gets, or 0.
func lastVisible(l *model.Log) int64 {
	for i := l.Search(l.LSO()) - 1; i >= 0; i-- {
		if l.Outcome(i) == model.Committed || l.Outcome(i) == model.NonTransactional {
			return l.Batches[i].Base
		}
	}
	return 0
}

// removeMarkers serves neither markers nor aborted data below the offset that until returns.
// Committed batches keep their transactional bit.
func removeMarkers(until func(*model.Log) int64) Fault {
	logs := newMirrors()
	return logs.attach(Fault{Keys: []kmsg.Key{kmsg.Fetch}, Response: func(c *Call) {
		logs.eachFetched(c, func(f fetchPartition, m *mirror) {
			end := until(m.log)
			m.hide(c, f, func(b model.Batch) bool {
				i, ok := m.log.Find(b.Base)
				return ok && b.Base < end && (b.Control() || m.log.Outcome(i) == model.Aborted)
			})
			// Without its marker, an entry would hide the producer's later commits.
			f.AbortedTransactions = slices.DeleteFunc(f.AbortedTransactions, func(e abortedTxn) bool {
				txn := txnOf(m.log, e)
				return txn == nil || txn.Marker < end
			})
		})
	}})
}

// emptiedDelay stands for the long poll of a response that a dialect has emptied. Without it, a
// reader would spin, and virtual time would stop.
const emptiedDelay = 10 * time.Millisecond

// hide removes batches from a response. If none remains, it serves the next one that is not hidden,
// because a consumer could otherwise never pass them.
func (m *mirror) hide(c *Call, f fetchPartition, hidden func(model.Batch) bool) {
	end := f.HighWatermark
	if f.readCommitted {
		end = f.LastStableOffset
	}
	all := f.batches()
	kept := slices.DeleteFunc(slices.Clone(all), func(b model.Batch) bool { return hidden(b) || b.Last >= end })
	if len(kept) == len(all) {
		return
	}
	for i := m.log.Search(all[0].Base); len(kept) == 0 && i < m.log.Search(end); i++ {
		b := m.log.Batches[i]
		if hidden(b) {
			continue
		}
		kept = append(kept, b)
		if f.readCommitted && m.log.Outcome(i) == model.Aborted {
			f.AbortedTransactions = nil
			f.addAborted(b.ProducerID, m.log.Transaction(i).First)
		}
	}
	f.serve(kept)
	if len(kept) == 0 {
		c.delay = emptiedDelay
	}
}
