package mutant

import (
	"math"
	"slices"
	"sort"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// fences begins each transaction with a plain record that it never serves. It writes that record
// at AddPartitionsToTxn, or under transaction version 2 before the first Produce.
type fences struct {
	named bool // the LSO, the lists and DescribeProducers give the fence's offset
	logs  *mirrors

	mu         sync.Mutex // never held while waiting for a mirror
	partitions map[*mirror]*fencedLog
	written    map[int64][]*fencedLog // the partitions that may have a fence, by producer ID
	epochs     map[int64]int16        // the latest that the coordinator has issued, by producer ID
}

// fencedLog holds the fences of one partition. The mirror's lock guards them.
type fencedLog struct {
	*mirror
	byProducer map[int64][]int64 // ascending offsets
	begun      map[producerIDAndEpoch]bool
}

func newFences(named bool) Fault {
	d := &fences{named: named, logs: newMirrors(), partitions: map[*mirror]*fencedLog{}, written: map[int64][]*fencedLog{}, epochs: map[int64]int16{}}
	return d.logs.attach(Fault{
		Keys:    []kmsg.Key{kmsg.InitProducerID, kmsg.AddPartitionsToTxn, kmsg.Produce, kmsg.EndTxn, kmsg.Fetch, kmsg.ShareFetch, kmsg.ListOffsets, kmsg.DescribeProducers},
		Request: d.onRequest, Response: d.onResponse,
	})
}

func (d *fences) in(m *mirror) *fencedLog {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.partitions[m] == nil {
		d.partitions[m] = &fencedLog{mirror: m, byProducer: map[int64][]int64{}, begun: map[producerIDAndEpoch]bool{}}
	}
	return d.partitions[m]
}

func (d *fences) raiseEpoch(producerID int64, epoch int16) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.epochs[producerID] = max(d.epochs[producerID], epoch)
}

func (d *fences) isStale(producer producerIDAndEpoch) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return producer.epoch < d.epochs[producer.id]
}

func (d *fences) onRequest(c *Call) {
	switch req := c.Request.(type) {
	case *kmsg.ProduceRequest:
		if req.Version >= 12 {
			d.beginImplicitly(c, req)
		}
	case *kmsg.FetchRequest:
		d.logs.skipHidden(req)
	}
}

func (d *fences) beginImplicitly(c *Call, req *kmsg.ProduceRequest) {
	for _, topic := range req.Topics {
		for _, p := range topic.Partitions {
			b := producedBatch{raw: p.Records}
			if len(b.raw) < recordsPos || !b.transactional() {
				continue
			}
			// The broker will reject an old epoch, so no marker would follow its fence.
			producer := b.producer()
			l := d.in(d.logs.of(topic.Topic, topic.TopicID, p.Partition))
			l.mu.Lock()
			if !l.begun[producer] && !d.isStale(producer) {
				d.begin(c, l, producer)
			}
			l.mu.Unlock()
		}
	}
}

func (d *fences) onResponse(c *Call) {
	switch resp := c.Response.(type) {
	case *kmsg.InitProducerIDResponse:
		d.raiseEpoch(resp.ProducerID, resp.ProducerEpoch)
		if resp.ErrorCode == 0 {
			d.dropOrphans(c, resp.ProducerID)
		}
	case *kmsg.EndTxnResponse:
		d.raiseEpoch(resp.ProducerID, resp.ProducerEpoch)
	case *kmsg.AddPartitionsToTxnResponse:
		req := c.Request.(*kmsg.AddPartitionsToTxnRequest)
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				if p.ErrorCode == 0 {
					l := d.in(d.logs.byName(topic.Topic, p.Partition))
					l.mu.Lock()
					d.begin(l.atLeader(c), l, producerIDAndEpoch{req.ProducerID, req.ProducerEpoch})
					l.mu.Unlock()
				}
			}
		}
	case *kmsg.FetchResponse:
		d.logs.eachFetched(c, func(f fetchPartition, m *mirror) { d.rewriteFetch(c, f, d.in(m)) })
	case *kmsg.ShareFetchResponse:
		hideFromShareFetch(c)
	case *kmsg.ListOffsetsResponse:
		eachListedOffset(c, func(p listedOffset) {
			if d.named && p.timestamp == -1 {
				l := d.in(d.logs.byName(p.topic, p.Partition))
				l.mu.Lock()
				defer l.mu.Unlock()
				l.catchUp(c)
				if got := upstreamByName(c, p.topic, p.Partition).read(model.ReadUncommitted, l.log.End); got != nil {
					p.Offset = min(p.Offset, max(got.LogStartOffset, l.lso(l.log.End)))
				}
			}
		})
	case *kmsg.DescribeProducersResponse:
		if d.named {
			d.nameInProducers(resp)
		}
	}
}

// dropOrphans ends the fences that have no marker after InitProducerId. That request can overtake a
// Produce whose fence is already written, and the broker then knows of no transaction to abort.
func (d *fences) dropOrphans(c *Call, producerID int64) {
	d.mu.Lock()
	written := d.written[producerID]
	d.mu.Unlock()
	for _, l := range written {
		l.mu.Lock()
		l.catchUp(l.atLeader(c))
		orphan := l.beginOf(producerID, math.MaxInt64)
		l.byProducer[producerID] = slices.DeleteFunc(l.byProducer[producerID], func(fence int64) bool { return fence >= orphan })
		l.mu.Unlock()
	}
}

func (d *fences) nameInProducers(resp *kmsg.DescribeProducersResponse) {
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			l := d.in(d.logs.byName(topic.Topic, p.Partition))
			l.mu.Lock()
			for i := range p.ActiveProducers {
				a := &p.ActiveProducers[i]
				a.CurrentTxnStartOffset = l.beginOf(a.ProducerID, a.CurrentTxnStartOffset)
			}
			l.mu.Unlock()
		}
	}
}

func (d *fences) rewriteFetch(c *Call, f fetchPartition, l *fencedLog) {
	if d.named {
		f.LastStableOffset = min(f.LastStableOffset, max(f.LogStartOffset, l.lso(f.HighWatermark)))
	}
	l.hide(c, f, isHidden)
	if !d.named || !f.readCommitted {
		return
	}
	for i := range f.AbortedTransactions {
		e := &f.AbortedTransactions[i]
		e.FirstOffset = l.beginOf(e.ProducerID, e.FirstOffset)
	}
	// A transaction without records has a fence too, so it is listed.
	for _, b := range f.batches() {
		i, ok := l.log.Find(b.Base)
		if !ok || b.Kind != model.AbortMarker || l.log.Transaction(i) != nil {
			continue
		}
		if fence := l.beginOf(b.ProducerID, b.Base); fence < b.Base {
			f.addAborted(b.ProducerID, fence)
			sort.SliceStable(f.AbortedTransactions, func(i, k int) bool {
				return f.AbortedTransactions[i].FirstOffset < f.AbortedTransactions[k].FirstOffset
			})
		}
	}
}

// beginOf returns the fence of the transaction that the producer has open at offset, or offset.
func (l *fencedLog) beginOf(producerID, offset int64) int64 {
	markers := l.log.Markers(producerID)
	previous := int64(-1)
	if k := sort.Search(len(markers), func(k int) bool { return l.log.Batches[markers[k]].Base >= offset }); k > 0 {
		previous = l.log.Batches[markers[k-1]].Base
	}
	own := l.byProducer[producerID]
	if k, _ := slices.BinarySearch(own, previous); k < len(own) {
		return min(own[k], offset)
	}
	return offset
}

// lso returns the lowest fence that has no marker below the high watermark.
func (l *fencedLog) lso(highWatermark int64) int64 {
	lowest := highWatermark
	for producerID := range l.byProducer {
		lowest = min(lowest, l.beginOf(producerID, highWatermark))
	}
	return lowest
}

// begin writes a fence, unless the producer's previous one has no marker yet.
func (d *fences) begin(leader *Call, l *fencedLog, producer producerIDAndEpoch) {
	d.mu.Lock()
	if !slices.Contains(d.written[producer.id], l) {
		d.written[producer.id] = append(d.written[producer.id], l)
	}
	d.mu.Unlock()
	l.catchUp(leader)
	if l.beginOf(producer.id, l.log.End) < l.log.End {
		return
	}
	if fence, ok := l.writeHidden(leader); ok {
		l.byProducer[producer.id] = append(l.byProducer[producer.id], fence)
		l.begun[producer] = true
	}
}
