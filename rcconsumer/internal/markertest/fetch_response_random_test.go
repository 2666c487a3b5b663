package markertest

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// faultyBroker generates random faulty Fetch responses: repeated, corrupt or
// truncated batches, extreme offsets and arbitrary error codes. Every intact
// batch of the requested partition comes from log.
type faultyBroker struct {
	*rand.Rand
	log     []batchtest.Entry
	aborted []kmsg.FetchResponseTopicPartitionAbortedTransaction
}

// extremeOffsets are boundary values for the offset fields of a response.
var extremeOffsets = []int64{math.MinInt64, -2, -1, 0, 1, 30, 1 << 40, math.MaxInt64 - 1, math.MaxInt64}

func (b *faultyBroker) extremeOffset() int64 { return extremeOffsets[b.IntN(len(extremeOffsets))] }

// indexAfter returns the index of the first log entry that ends after offset.
func (b *faultyBroker) indexAfter(offset int64) int {
	for i, e := range b.log {
		if (batchtest.Log{e}).End() > offset {
			return i
		}
	}
	return len(b.log)
}

// abortedFor returns the aborted transactions for a response that starts at
// log[first]. Like a broker, it omits transactions that ended earlier. In
// variedLog, each abort marker is 5 offsets after the transaction's first offset.
func (b *faultyBroker) abortedFor(offset int64, first int) (aborted []kmsg.FetchResponseTopicPartitionAbortedTransaction) {
	from := min(offset, batchtest.Log(b.log[:first]).End())
	for _, a := range b.aborted {
		if a.FirstOffset+5 >= from {
			aborted = append(aborted, a)
		}
	}
	return aborted
}

func (b *faultyBroker) fetchPartition(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
	first := b.indexAfter(pf.Offset)
	if b.IntN(8) == 0 {
		first = b.IntN(first + 1) // resend consumed batches
	}
	some := batchtest.Log(b.log[first:min(first+b.IntN(5), len(b.log))])
	sp := some.Partition(b.abortedFor(pf.Offset, first))
	switch b.IntN(12) {
	case 0:
		sp = rctest.ErrorPartition(kerr.OffsetOutOfRange)
	case 1:
		sp = rctest.ErrorPartition(kerr.UnknownServerError)
		sp.ErrorCode = int16(b.IntN(140) - 2)
		if b.IntN(8) == 0 {
			sp.CurrentLeader.LeaderID = int32(b.IntN(4) - 1)
			sp.CurrentLeader.LeaderEpoch = int32(b.IntN(9) - 1)
		}
	case 2:
		if n := len(sp.RecordBatches); n > 0 {
			sp.RecordBatches = sp.RecordBatches[:b.IntN(n)]
		}
	case 3:
		if len(some) > 0 { // the CRC does not cover the first 16 bytes of a batch
			last := len(some[len(some)-1].Bytes())
			sp.RecordBatches[len(sp.RecordBatches)-last+16+b.IntN(last-16)] ^= 1 << b.IntN(8)
		}
	case 4:
		sp.RecordBatches = append(sp.RecordBatches, make([]byte, b.IntN(100))...)
	case 5:
		sp.RecordBatches = nil
	case 6:
		sp.PreferredReadReplica = int32(b.IntN(4))
	case 7:
		if end := b.extremeOffset(); end < 0 || end >= pf.Offset { // a lower end offset would signal a real truncation
			sp.DivergingEpoch.Epoch = int32(b.IntN(9))
			sp.DivergingEpoch.EndOffset = end
		}
		sp.SnapshotID.EndOffset = b.extremeOffset()
	}
	if b.IntN(2) == 0 {
		sp.HighWatermark = b.extremeOffset()
		sp.LastStableOffset = b.extremeOffset()
		sp.LogStartOffset = b.extremeOffset()
	}
	return sp
}

// mutateResponse randomizes the top-level fields, and adds or removes topics and
// partitions.
func (b *faultyBroker) mutateResponse(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	resp.ThrottleMillis = []int32{math.MinInt32, -1, 0, 0, 0, 300}[b.IntN(6)]
	resp.SessionID = int32(b.Uint32())
	if b.IntN(20) == 0 {
		resp.ErrorCode = int16(b.IntN(140) - 2)
	}
	if len(resp.Topics) == 0 {
		return
	}
	t := &resp.Topics[0]
	switch b.IntN(8) {
	case 0:
		resp.Topics = append(resp.Topics, *t) // duplicate topic
	case 1:
		unknown := *t
		unknown.Topic = ""
		unknown.TopicID = [16]byte{1, 2, 3}
		resp.Topics = append([]kmsg.FetchResponseTopic{unknown, {}}, *t)
	case 2:
		other := batchtest.Log{batchtest.Data(0, 99)}.Partition(nil)
		other.Partition = math.MaxInt32 - int32(b.IntN(2))
		t.Partitions = append([]kmsg.FetchResponseTopicPartition{*other}, t.Partitions...)
	case 3:
		other := batchtest.Log{batchtest.Data(0, 99)}.Partition(nil)
		other.Partition = -1
		t.Partitions = append(t.Partitions, *other)
	case 4:
		t.Partitions = nil
	case 5:
		resp.Topics = nil
	}
}

// variedLog returns 100 batches of all kinds, their aborted transactions, and
// the offsets that the consumer must deliver.
func variedLog(uncommitted bool) (log []batchtest.Entry, aborted []int64, visible []int64) {
	deliver := func(first, last int64) { visible = append(visible, rctest.OffsetRange(first, last)...) }
	for base := int64(0); base < 400; base += 40 {
		log = append(log,
			batchtest.Data(base, base+4),
			batchtest.Data(base+5, base+9).Txn(1).Codec(batchtest.Snappy),
			batchtest.Data(base+10, base+14).Txn(2),
			batchtest.Abort(base+15, 2),
			batchtest.Commit(base+16, 1),
			batchtest.MessageV1(base+17, base+22).Codec(batchtest.Gzip),
			batchtest.Empty(base+23, base+24),
			batchtest.Data(base+25, base+29).Codec(batchtest.LZ4).Keep(base+25, base+27),
			batchtest.Data(base+30, base+30).Txn(2),
			batchtest.Commit(base+31, 2), // followed by a gap up to base+39
		)
		aborted = append(aborted, 2, base+10)
		deliver(base, base+9)
		if uncommitted {
			deliver(base+10, base+14)
		}
		deliver(base+17, base+22)
		visible = append(visible, base+25, base+27, base+30)
	}
	return log, aborted, visible
}

// As long as intact batches come from the log, the consumer delivers each record
// once and in order, and its position never decreases.
func TestFaultyResponsesCauseNoLossOrDuplicates(t *testing.T) {
	t.Parallel()
	for _, seed := range testseed.Series(t, 20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				readFromFaultyBroker(t, env, seed, false)
				readFromFaultyBroker(t, env, seed, true, rcconsumer.ReadUncommitted())
			})
		})
	}
}

func readFromFaultyBroker(t *testing.T, env *rctest.Env, seed uint64, uncommitted bool, opts ...kgo.Opt) {
	log, aborted, visible := variedLog(uncommitted)
	b := &faultyBroker{rand.New(rand.NewPCG(seed, 1)), log, batchtest.Aborted(aborted...)}
	env.Stub(1)
	stub := env.Stub(0, log...)
	stub.Aborted = b.aborted
	stub.Handler = b.fetchPartition
	env.Update(func() { env.EditFetch = b.mutateResponse })
	c := env.Consumer(append(opts, rctest.StartAt(0))...)
	defer c.Close()
	rng := rand.New(rand.NewPCG(seed, 2)) // separate from the broker's generator, which is used concurrently
	var got []int64
	next := int64(0)
	for deadline := time.Now().Add(time.Hour); len(got) < len(visible) && time.Now().Before(deadline); {
		fs := c.PollRecords(rctest.OneSecondContext(t), 1+rng.IntN(9))
		got = append(got, rctest.Offsets(fs)...)
		require.LessOrEqual(t, len(got), len(visible))
		require.Equal(t, append([]int64(nil), visible[:len(got)]...), got)
		at := rctest.Position(c).Next
		require.GreaterOrEqual(t, at, next)
		next = at
		if len(got) > 0 {
			require.Greater(t, next, got[len(got)-1])
		}
		if len(got) < len(visible) {
			require.LessOrEqual(t, next, visible[len(got)])
		}
		switch rng.IntN(12) {
		case 0:
			c.PauseFetchTopics(rctest.Topic)
			c.ResumeFetchTopics(rctest.Topic)
		case 1:
			rctest.Seek(c, next)
		}
	}
	require.Equal(t, visible, got)
	require.Zero(t, c.Stats()[rctest.Topic][0].Anomalies, "the aborted transactions were always correct")
}
