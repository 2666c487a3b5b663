package rctest

import (
	"encoding/binary"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
)

// The log of a [BulkBroker].
const (
	BulkBacklog = 0 // the partition that never ends
	BulkLive    = 1 // the partition that has caught up
	BulkEnd     = 1 << 40

	BulkBatchRecords = 16
)

// BulkHistory has, for each leader epoch, the offset at which its leader began to write. The
// election discarded all records from there on.
type BulkHistory []int64

// Epoch returns the current leader epoch.
func (h BulkHistory) Epoch() int32 { return int32(len(h) - 1) }

// EpochAt returns the leader epoch of the record at an offset.
func (h BulkHistory) EpochAt(offset int64) int32 {
	if h[h.Epoch()] <= offset {
		return h.Epoch()
	}
	return h[:h.Epoch()].EpochAt(offset)
}

// epochEnd responds to OffsetForLeaderEpoch.
func (h BulkHistory) epochEnd(epoch int32) *kmsg.OffsetForLeaderEpochResponseTopicPartition {
	if epoch >= h.Epoch() {
		return EpochEnd(epoch, BulkEnd)
	}
	end := slices.Min(h[epoch+1:])
	if end < h[epoch] { // the log has lost the whole epoch
		return h.epochEnd(epoch - 1)
	}
	return EpochEnd(epoch, end)
}

// BulkBroker serves a backlog of equal batches, which it generates for each response.
type BulkBroker struct {
	env       *Env
	live      *StubPartition
	Batch     []byte // the encoded form of each
	setLeader func(...[2]int32)
	History   BulkHistory // changes under the lock of env
}

// NewBulkBroker stubs both partitions of [Topic].
func NewBulkBroker(env *Env, recordBytes int) *BulkBroker {
	b := &BulkBroker{
		env: env, live: env.Stub(BulkLive), History: BulkHistory{0},
		Batch:     BatchesOf(1, BulkBatchRecords, recordBytes, batchtest.None)[0].Bytes(),
		setLeader: env.StubLeaders([2]int32{0, 0}, [2]int32{0, 0}),
	}
	backlog := env.StubFunc(BulkBacklog, func(q PartitionFetch) *kmsg.FetchResponseTopicPartition {
		if q.Epoch >= 0 && q.Epoch < b.History.Epoch() {
			return ErrorPartition(kerr.FencedLeaderEpoch)
		}
		return EmptyPartition(BulkEnd, BulkEnd)
	})
	env.Update(func() {
		backlog.LSO = BulkEnd
		backlog.HW = BulkEnd
		env.EditFetch = b.addBatches
		env.Epochs.Handler = func(q EpochQuery) *kmsg.OffsetForLeaderEpochResponseTopicPartition {
			return b.History.epochEnd(q.Epoch)
		}
	})
	return b
}

// addBatches fills in the backlog. A stub's response lists the partitions in request order.
func (b *BulkBroker) addBatches(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	const epochField = 12 // follows the base offset and the length; the CRC covers none of them
	for t, topic := range req.Topics {
		for i, wanted := range topic.Partitions {
			p := &resp.Topics[t].Partitions[i]
			if wanted.Partition != BulkBacklog || p.ErrorCode != 0 {
				continue
			}
			p.RecordBatches = slices.Repeat(b.Batch, max(1, int(min(req.MaxBytes, wanted.PartitionMaxBytes))/len(b.Batch)))
			base := wanted.FetchOffset - wanted.FetchOffset%BulkBatchRecords
			for batch := range slices.Chunk(p.RecordBatches, len(b.Batch)) {
				binary.BigEndian.PutUint64(batch, uint64(base))
				binary.BigEndian.PutUint32(batch[epochField:], uint32(b.History.EpochAt(base)))
				base += BulkBatchRecords
			}
		}
	}
}

// Truncate is an unclean election. The new leader rewrites the backlog from the batch of offset on.
func (b *BulkBroker) Truncate(offset int64) {
	b.env.UpdateOffsets(func() { b.History = append(b.History, offset-offset%BulkBatchRecords) })
	b.setLeader([2]int32{0, b.History.Epoch()}, [2]int32{0, 0})
}

// WriteLive appends a record to the partition that has caught up.
func (b *BulkBroker) WriteLive(offset int64) {
	b.env.AppendLog(b.live, batchtest.Data(offset, offset))
}
