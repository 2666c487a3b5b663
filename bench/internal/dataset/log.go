package dataset

import (
	"math"
	"math/rand/v2"
)

// Entry is a data batch or a transaction marker.
type Entry struct {
	Offset     int64
	Batch      int // for PoolIndex and Committed; a marker has its transaction's last batch
	Marker     bool
	ProducerID int64
	Epoch      int16
	Sequence   int32 // of a data batch
}

// producer is the state of one transactional ID.
type producer struct {
	id      int64
	epoch   int16
	first   int // batch of the open transaction
	written int // batches of the open transaction, or 0 if there is none
}

// Log returns a partition of a shape with Producers. They take turns at random, because
// a fixed order would favour a client's branch prediction. Their epochs follow transaction
// version 2 (KIP-890): each marker bumps the epoch, and the sequence starts again.
func (s Shape) Log(partition int32) (log []Entry) {
	random := rand.New(rand.NewPCG(3, uint64(partition)))
	producers := make([]producer, s.Producers)
	for i := range producers {
		producers[i].id = int64(i)
	}
	begun := 0 // batches of the transactions so far
	for offset, end := int64(0), s.Offset(s.Batches()); offset < end; {
		p := &producers[random.IntN(len(producers))]
		if p.written == 0 {
			if begun == s.Batches() {
				continue
			}
			p.first = begun
			begun += s.BatchesPerTxn()
		}
		if p.written < s.BatchesPerTxn() {
			log = append(log, Entry{Offset: offset, Batch: p.first + p.written, ProducerID: p.id, Epoch: p.epoch, Sequence: int32(p.written * s.BatchRecords)})
			p.written++
			offset += int64(s.BatchRecords)
			continue
		}
		p.epoch++
		log = append(log, Entry{Offset: offset, Batch: p.first + p.written - 1, Marker: true, ProducerID: p.id, Epoch: p.epoch})
		p.written = 0
		offset++
		if p.epoch == math.MaxInt16 { // the coordinator assigns a new producer ID
			*p = producer{id: p.id + int64(s.Producers)}
		}
	}
	return log
}
