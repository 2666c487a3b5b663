package rcconsumer_test

import (
	"encoding/binary"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

const (
	bulkBacklog = 0 // the partition that never ends
	bulkLive    = 1 // the partition that has caught up
	bulkEnd     = 1 << 40

	bulkBatchRecords = 16
)

// bulkHistory has, for each leader epoch, the offset at which its leader began to write. The
// election discarded all records from there on.
type bulkHistory []int64

func (h bulkHistory) epoch() int32 { return int32(len(h) - 1) }

// epochAt returns the leader epoch of the record at an offset.
func (h bulkHistory) epochAt(offset int64) int32 {
	if h[h.epoch()] <= offset {
		return h.epoch()
	}
	return h[:h.epoch()].epochAt(offset)
}

// epochEnd responds to OffsetForLeaderEpoch.
func (h bulkHistory) epochEnd(epoch int32) *kmsg.OffsetForLeaderEpochResponseTopicPartition {
	if epoch >= h.epoch() {
		return rctest.EpochEnd(epoch, bulkEnd)
	}
	end := slices.Min(h[epoch+1:])
	if end < h[epoch] { // the log has lost the whole epoch
		return h.epochEnd(epoch - 1)
	}
	return rctest.EpochEnd(epoch, end)
}

// bulkBroker serves a backlog of equal batches, which it generates for each response.
type bulkBroker struct {
	env       *rctest.Env
	live      *rctest.StubPartition
	batch     []byte
	setLeader func(...[2]int32)
	history   bulkHistory // changes under the lock of env
}

func newBulkBroker(env *rctest.Env, recordBytes int) *bulkBroker {
	b := &bulkBroker{
		env: env, live: env.Stub(bulkLive), history: bulkHistory{0},
		batch:     rctest.BatchesOf(1, bulkBatchRecords, recordBytes, batchtest.None)[0].Bytes(),
		setLeader: env.StubLeaders([2]int32{0, 0}, [2]int32{0, 0}),
	}
	backlog := env.StubFunc(bulkBacklog, func(q rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
		if q.Epoch >= 0 && q.Epoch < b.history.epoch() {
			return rctest.ErrorPartition(kerr.FencedLeaderEpoch)
		}
		return rctest.EmptyPartition(bulkEnd, bulkEnd)
	})
	env.Update(func() {
		backlog.LSO = bulkEnd
		backlog.HW = bulkEnd
		env.EditFetch = b.addBatches
		env.Epochs.Handler = func(q rctest.EpochQuery) *kmsg.OffsetForLeaderEpochResponseTopicPartition {
			return b.history.epochEnd(q.Epoch)
		}
	})
	return b
}

// addBatches fills in the backlog. A stub's response lists the partitions in request order.
func (b *bulkBroker) addBatches(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	const epochField = 12 // follows the base offset and the length; the CRC covers none of them
	for t, topic := range req.Topics {
		for i, wanted := range topic.Partitions {
			p := &resp.Topics[t].Partitions[i]
			if wanted.Partition != bulkBacklog || p.ErrorCode != 0 {
				continue
			}
			p.RecordBatches = slices.Repeat(b.batch, max(1, int(min(req.MaxBytes, wanted.PartitionMaxBytes))/len(b.batch)))
			base := wanted.FetchOffset - wanted.FetchOffset%bulkBatchRecords
			for batch := range slices.Chunk(p.RecordBatches, len(b.batch)) {
				binary.BigEndian.PutUint64(batch, uint64(base))
				binary.BigEndian.PutUint32(batch[epochField:], uint32(b.history.epochAt(base)))
				base += bulkBatchRecords
			}
		}
	}
}

// truncate is an unclean election. The new leader rewrites the backlog from the batch of offset on.
func (b *bulkBroker) truncate(offset int64) {
	b.env.UpdateOffsets(func() { b.history = append(b.history, offset-offset%bulkBatchRecords) })
	b.setLeader([2]int32{0, b.history.epoch()}, [2]int32{0, 0})
}

// writeLive appends a record to the partition that has caught up.
func (b *bulkBroker) writeLive(offset int64) {
	b.env.AppendLog(b.live, batchtest.Data(offset, offset))
}
