package audit_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
)

// modelBatch is a batch of a compacted log. A marker has no records.
type modelBatch struct {
	base, last int64
	txn        *modelTxn // nil outside transactions
	records    []batchtest.Record
	expiring   bool // a cleaner has seen it; if it is a marker, without its records
}

type modelTxn struct {
	abortedTxn
	epoch   int16
	aborted bool
}

type modelLog []modelBatch

func randomKeyedLog(random *rand.Rand) (log modelLog, end int64) {
	var open [3]*modelTxn
	var epochs [3]int16
	endTxn := func(id int) {
		if txn := open[id]; txn != nil {
			txn.marker = end
			log = append(log, modelBatch{base: end, last: end, txn: txn})
			open[id] = nil
			epochs[id]++
			end++
		}
	}
	keys := 2 + random.IntN(20)
	for range 10 + random.IntN(40) {
		b, id := modelBatch{base: end, last: end + random.Int64N(3)}, random.IntN(4)
		if id < len(open) {
			if open[id] == nil {
				open[id] = &modelTxn{abortedTxn{producerID: int64(id), first: end}, epochs[id], random.IntN(3) == 0}
			}
			b.txn = open[id]
		}
		for ; end <= b.last; end++ {
			b.records = append(b.records, batchtest.Record{Offset: end, Key: fmt.Append(nil, random.IntN(keys)), Value: [][]byte{nil, {}, {1}}[random.IntN(3)]})
		}
		log = append(log, b)
		endTxn(random.IntN(len(open)))
	}
	for id := range open {
		endTxn(id)
	}
	return log, end
}

// latest returns the last committed record of each key in the batches below end.
func (l modelLog) latest(end int64) map[string]batchtest.Record {
	latest := map[string]batchtest.Record{}
	for _, b := range l {
		for _, r := range b.records {
			if b.base < end && (b.txn == nil || !b.txn.aborted) {
				latest[string(r.Key)] = r
			}
		}
	}
	return latest
}

// without returns a copy that lacks some records.
func (l modelLog) without(drop func(modelBatch, batchtest.Record) bool) (kept modelLog) {
	for _, b := range l {
		marker := len(b.records) == 0
		b.records = slices.DeleteFunc(slices.Clone(b.records), func(r batchtest.Record) bool { return drop(b, r) })
		if marker || len(b.records) > 0 {
			kept = append(kept, b)
		}
	}
	return kept
}

// clean is one pass of Kafka's cleaner over the batches below end.
func (l modelLog) clean(end int64) modelLog {
	latest := l.latest(end)
	kept := l.without(func(b modelBatch, r batchtest.Record) bool {
		last, ok := latest[string(r.Key)]
		return b.base < end && (!ok || last.Offset != r.Offset || r.Value == nil && b.expiring)
	})
	kept = slices.DeleteFunc(kept, func(b modelBatch) bool { return len(b.records) == 0 && b.expiring })
	for i, b := range kept {
		needed := len(b.records) == 0 && slices.ContainsFunc(kept[:i], func(earlier modelBatch) bool { return earlier.txn == b.txn })
		kept[i].expiring = b.base < end && !needed
	}
	return kept
}

// store makes a broker serve the log.
func (l modelLog) store(to *broker) {
	to.segments = make([]log, to.hw/10+1)
	to.aborted = nil
	for _, b := range l {
		var e batchtest.Batch
		switch {
		case b.txn == nil:
			e = data(b.base, b.last).With(b.records...)
		case len(b.records) > 0:
			e = data(b.base, b.last).With(b.records...).Txn(b.txn.producerID).Epoch(b.txn.epoch)
		case b.txn.aborted:
			e = abort(b.base, b.txn.producerID).Epoch(b.txn.epoch + 1)
			to.aborted = append(to.aborted, b.txn.abortedTxn)
		default:
			e = commit(b.base, b.txn.producerID).Epoch(b.txn.epoch + 1)
		}
		to.segments[b.base/10] = append(to.segments[b.base/10], batchtest.Raw(e.Bytes()))
	}
}

// Each replica compacts at its own times, also between the audit's requests. In half of the cases,
// one of them has lost a key, and only that may be reported.
func TestRandomCompaction(t *testing.T) {
	for _, seed := range testseed.Series(t, kafkatest.ByTier[uint64](10, 100, 2000)) {
		random := rand.New(rand.NewPCG(seed, 0))
		written, end := randomKeyedLog(random)
		logs := [3]modelLog{written, written, written}
		until, node, want := end-random.Int64N(end/2), random.IntN(len(logs)), "^$"
		if lost := written.latest(end)["0"]; lost.Value != nil && random.IntN(2) == 0 {
			logs[node] = written.without(func(_ modelBatch, r batchtest.Record) bool { return string(r.Key) == "0" })
			if lost.Offset < until {
				want = fmt.Sprintf("^AU2 .@%d$", lost.Offset)
			}
		}
		r := replicate(func() broker { return broker{lso: end, hw: end, policy: "compact"} })
		for i := range logs {
			logs[i].store(&r.brokers[i])
			rarity := 10 << random.IntN(6)
			r.brokers[i].before = func(b *broker, _ bool, _ int64) {
				if random.IntN(rarity) == 0 {
					for range 1 + random.IntN(3) {
						logs[i] = logs[i].clean(random.Int64N(end))
					}
					logs[i].store(b)
				} else if random.IntN(300) == 0 {
					r.elect(random.Int32N(3))
				}
			}
		}
		result := r.audit(t, true, 0, until)
		require.Regexp(t, want, outline(result), "seed %d: %+v", seed, result)
		for _, f := range result.Findings {
			require.Contains(t, f.Observed, fmt.Sprintf("[%d] lack it", node))
			require.Equal(t, f.Broker != int32(node), strings.Contains(f.Observed, "cannot tell"))
			require.Equal(t, f.Broker != int32(node), slices.Contains(f.Suspects, int32(node)))
			require.Contains(t, f.Observed, "races with the cleaner")
			require.NotContains(t, result.PassedReplicas, int32(node))
		}
		require.NotEqual(t, audit.Inconclusive, result.Verdict, "seed %d: %+v", seed, result)
	}
}

// Three audits and the comparison each make a quarter of the progress.
func TestComparisonReportsProgress(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
		r := replicate(func() broker { return holding(log{data(0, 15)}) })
		var last int64
		windows := []audit.Window{{Topic: r.serve(t, c), Until: 20}}
		audit.Run(t.Context(), c.Client(t), windows, audit.Options{Replicas: true, OnProgress: func(n int64) { last = n }})
		require.EqualValues(t, 1, last, "a quarter of the offsets 16 to 19")
	})
}

// The cleaner keeps a producer's last batch without its records, and that needs no marker.
func TestComparisonIgnoresEmptiedBatches(t *testing.T) {
	r := replicate(func() broker { return holding(log{batchtest.Empty(1, 1).Txn(7), data(2, 2), data(3, 3), data(4, 4)}) })
	r.brokers[2].before = func(_ *broker, _ bool, offset int64) {
		if offset == 4 {
			t.Error("the comparison searched for a marker beyond the window")
		}
	}
	require.Equal(t, audit.Pass, r.audit(t, true, 0, 3).Verdict)
}
