package inspect

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"slices"

	bt "example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/segment"
)

const (
	modelDir   = "data/orders-0/"
	epochsFile = modelDir + "leader-epoch-checkpoint"
	startFile  = "data/log-start-offset-checkpoint"
)

// model is a random partition whose contents are known without reading its files.
type model struct {
	batches  []*modelBatch
	txns     []*modelTxn
	bases    []int64 // of the segments on disk
	start    int64
	end      int64
	cleaned  int64 // the end of the compacted part
	durable  int64 // the highest offset that a checkpoint or snapshot names
	copied   bool  // without the broker's checkpoints
	stopped  bool  // cleanly
	settled  bool  // the start checkpoint is much newer than the epoch file
	retained int64 // the first offset on disk
}

type modelBatch struct {
	first, last int64
	kept        []int64 // empty if compaction removed the batch
	epoch       int32
	txn         *modelTxn
	isMarker    bool
}

type modelTxn struct {
	producer, first int64
	marker, lso     int64 // marker is 0 without one
	outcome         status
}

func (t *modelTxn) openAt(offset int64) bool {
	return t.first < offset && (t.marker == 0 || t.marker >= offset)
}

func newModel(r *rand.Rand) *model {
	m := &model{bases: []int64{0}, copied: r.IntN(3) == 0, stopped: r.IntN(2) == 0, settled: r.IntN(2) == 0}
	m.produce(r)
	if r.IntN(3) == 0 {
		m.compact(r)
	}
	if r.IntN(3) == 0 { // retention
		m.bases = m.bases[r.IntN(len(m.bases)):]
	}
	m.retained = m.bases[0]
	m.start = m.bases[0]
	if r.IntN(3) == 0 { // DeleteRecords
		m.start += r.Int64N((m.end-m.start)/2 + 1)
	}
	m.durable = m.bases[len(m.bases)-1]
	switch {
	case m.stopped:
		m.durable = m.end
	case !m.copied:
		m.durable = max(m.start, m.durable+r.Int64N(m.end-m.durable+1))
	}
	return m
}

func (m *model) produce(r *rand.Rand) {
	ongoing, epoch := make(map[int64]*modelTxn), int32(0)
	for range 6 + r.IntN(20) {
		producer := r.Int64N(4)
		b := &modelBatch{first: m.end, last: m.end + r.Int64N(3), epoch: epoch, txn: ongoing[producer]}
		switch {
		case b.txn != nil && r.IntN(3) > 0:
			b.last = b.first
			b.isMarker = true
			b.txn.marker = b.first
			b.txn.outcome = []status{committed, aborted}[r.IntN(2)]
			b.txn.lso = m.lsoAt(b.first + 1)
			delete(ongoing, producer)
		case b.txn == nil && producer > 0:
			b.txn = &modelTxn{producer: producer, first: b.first, outcome: open}
			ongoing[producer] = b.txn
			m.txns = append(m.txns, b.txn)
		}
		for ; m.end <= b.last; m.end++ {
			b.kept = append(b.kept, m.end)
		}
		m.batches = append(m.batches, b)
		if r.IntN(5) == 0 {
			m.bases = append(m.bases, m.end)
		}
		if r.IntN(12) == 0 {
			epoch += 1 + r.Int32N(2)
		}
	}
}

// compact cleans the closed segments below the LSO once, which keeps the markers.
func (m *model) compact(r *rand.Rand) {
	for _, base := range m.bases {
		if base <= m.lsoAt(m.end) {
			m.cleaned = base
		}
	}
	for _, b := range m.batches {
		if b.last < m.cleaned && !b.isMarker {
			b.kept = slices.DeleteFunc(b.kept, func(int64) bool { return b.txn != nil && b.txn.outcome == aborted || r.IntN(3) == 0 })
		}
	}
}

// lsoAt returns the LSO at the time when the log ended at end.
func (m *model) lsoAt(end int64) int64 {
	for _, t := range m.txns {
		if t.openAt(end) {
			return t.first
		}
	}
	return end
}

func (m *model) statusOf(offset int64) status {
	i := slices.IndexFunc(m.batches, func(b *modelBatch) bool { return slices.Contains(b.kept, offset) })
	switch {
	case offset < m.start:
		return deleted
	case offset >= m.end:
		return beyondEnd
	case i < 0:
		return compacted
	case m.batches[i].isMarker:
		return marker
	case m.batches[i].txn == nil:
		return nonTransactional
	case m.batches[i].txn.openAt(m.end):
		return open
	}
	return m.batches[i].txn.outcome
}

func (m *model) delivers(offset int64) bool {
	return m.statusOf(offset).deliverable() && offset < m.lsoAt(m.end)
}

func (m *model) count(from, to int64) counts {
	n := make(map[status]int64)
	for offset := from; offset < to; offset++ {
		n[m.statusOf(offset)]++
	}
	return counts{Offsets: to - from, Plain: n[nonTransactional], Committed: n[committed], Aborted: n[aborted], Open: n[open], Markers: n[marker], Gaps: n[compacted]}
}

// segment returns the offset at which a segment ends, and its remaining batches.
func (m *model) segment(base int64) (limit int64, batches []*modelBatch) {
	limit = m.end
	if i := slices.Index(m.bases, base) + 1; i < len(m.bases) {
		limit = m.bases[i]
	}
	return limit, slices.DeleteFunc(slices.Clone(m.batches), func(b *modelBatch) bool { return b.first < base || b.first >= limit || len(b.kept) == 0 })
}

func (b *modelBatch) bytes() []byte {
	batch := bt.Data(b.first, b.last).Keep(b.kept...)
	switch {
	case b.isMarker && b.txn.outcome == aborted:
		batch = bt.Abort(b.first, b.txn.producer)
	case b.isMarker:
		batch = bt.Commit(b.first, b.txn.producer)
	case b.txn != nil:
		batch = batch.Txn(b.txn.producer)
	}
	return batch.LeaderEpoch(b.epoch).Bytes()
}

func segmentPath(base int64, suffix string) string {
	return fmt.Sprintf("%s%020d%s", modelDir, base, suffix)
}

// files returns what a broker would have written, by path.
func (m *model) files() map[string][]byte {
	files := map[string][]byte{epochsFile: m.epochs()}
	for _, base := range m.bases {
		maps.Copy(files, m.segmentFiles(base))
		if base > 0 {
			files[segmentPath(base, ".snapshot")] = m.snapshot(base)
		}
	}
	if m.stopped {
		files[segmentPath(m.end, ".snapshot")] = m.snapshot(m.end)
	}
	checkpoint := func(path string, offset int64, listed bool) {
		files[path] = []byte("0\n1\nrefunds 0 7\n")
		if listed {
			files[path] = fmt.Appendf(nil, "0\n2\nrefunds 0 7\norders 0 %d\n", offset)
		}
	}
	if !m.copied {
		checkpoint(startFile, m.start, m.start > m.retained)
		checkpoint("data/cleaner-offset-checkpoint", m.cleaned, m.cleaned > 0)
		checkpoint("data/recovery-point-offset-checkpoint", m.bases[len(m.bases)-1], true)
		checkpoint("data/replication-offset-checkpoint", m.durable, true)
	}
	return files
}

func (m *model) segmentFiles(base int64) map[string][]byte {
	var log, index, timeIndex, txnIndex []byte
	_, batches := m.segment(base)
	for i, b := range batches {
		relative := uint32(b.last - base)
		if i%2 == 1 {
			index = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(index, relative), uint32(len(log)))
		}
		if i%2 == 1 || i == len(batches)-1 && base < m.bases[len(m.bases)-1] {
			timeIndex = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(timeIndex, uint64(bt.Timestamp(b.last))), relative)
		}
		log = append(log, b.bytes()...)
		if b.isMarker && b.txn.outcome == aborted {
			txnIndex = segment.IndexEntry{ProducerID: b.txn.producer, FirstOffset: b.txn.first, LastOffset: b.first, LastStableOffset: b.txn.lso}.AppendTo(txnIndex)
		}
	}
	files := map[string][]byte{segmentPath(base, ".log"): log, segmentPath(base, ".index"): index, segmentPath(base, ".timeindex"): timeIndex}
	if txnIndex != nil {
		files[segmentPath(base, ".txnindex")] = txnIndex
	}
	return files
}

func (m *model) snapshot(offset int64) []byte {
	body := make([]byte, 4)
	for _, t := range m.txns {
		if t.openAt(offset) {
			body[3]++
			body = append(binary.BigEndian.AppendUint64(body, uint64(t.producer)), make([]byte, 30)...)
			body = binary.BigEndian.AppendUint64(body, uint64(t.first))
		}
	}
	return append(binary.BigEndian.AppendUint32([]byte{0, 1}, crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli))), body...)
}

// epochs returns the leader epochs, trimmed to the log start offset.
func (m *model) epochs() []byte {
	var text []byte
	count, previous := 0, int32(-1)
	for _, b := range m.batches {
		if b.epoch == previous {
			continue
		}
		previous = b.epoch
		if b.first <= m.start {
			text = nil
			count = 0
		}
		text = fmt.Appendf(text, "%d %d\n", b.epoch, max(b.first, m.start))
		count++
	}
	return fmt.Appendf(nil, "0\n%d\n%s", count, text)
}
