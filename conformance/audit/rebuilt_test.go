package audit_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// behindProxy serves 36 records, and rebuilds each response as one batch. At read_committed, it loses one offset.
func behindProxy(batchesPerSegment int, baseZero bool, lost int64) *replicated {
	var all log
	for o := int64(0); o < 36; o += 3 {
		all = append(all, data(o, o+2))
	}
	r := replicate(func() broker {
		return broker{segments: slices.Collect(slices.Chunk(all, batchesPerSegment)), lso: 36, hw: 36, policy: "delete"}
	})
	r.edit(func(committed bool, _ kmsg.FetchRequestTopicPartition, p *partition) {
		batches, _, _ := model.Parse(p.RecordBatches)
		if len(batches) == 0 {
			return
		}
		base, last := batches[0].Base, batches[len(batches)-1].Last
		var offsets []int64
		for o := base; o <= last; o++ {
			if !committed || o != lost {
				offsets = append(offsets, o)
			}
		}
		if baseZero {
			base = 0
		}
		p.RecordBatches = data(base, last).Keep(offsets...).Bytes()
	})
	return r
}

func TestRebuiltBatchesAreCheckedByRecord(t *testing.T) {
	kafkatest.Slow(t)
	for _, batchesPerSegment := range []int{1, 5, 12} {
		for _, baseZero := range []bool{true, false} {
			for _, from := range []int64{0, 9} {
				for _, replicas := range []bool{false, true} {
					result := behindProxy(batchesPerSegment, baseZero, -1).audit(t, replicas, from, 36)
					require.Equal(t, audit.Pass, result.Verdict, "%+v", result)
					require.Equal(t, 36-from, result.Records)
				}
			}
		}
	}
	require.Equal(t, "U13 0@22", outline(behindProxy(5, true, 22).audit(t, false, 0, 36)))
}

// kgo compares a listed first offset with the batch's base offset, so it delivers this aborted record.
func TestFiltersSeeTheRebuiltBatch(t *testing.T) {
	r := replicate(func() broker { return holding(log{data(0, 1), data(0, 2).Txn(7).Keep(2), abort(3, 7)}) })
	r.brokers[0].aborted = []abortedTxn{{7, 2, 3}}
	require.Equal(t, "U3 0@2", outline(r.audit(t, false, 0, 20)))
}
