package audit_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// cleaned has gaps between its segments, and markers that a jump over a segment would hide.
func cleaned() broker {
	return broker{
		segments: []log{
			{put(0, "a"), put(1, "b").Txn(7).Epoch(0)},
			{commit(4, 7).Epoch(1), put(5, "c")},
			{put(8, "d").Txn(7).Epoch(1), abort(9, 7).Epoch(2), put(10, "e").Txn(7).Epoch(2)},
			{commit(13, 7).Epoch(3)},
			{put(14, "f")},
		},
		aborted: []abortedTxn{{7, 8, 9}}, lso: 15, hw: 15, policy: "compact",
	}
}

// jump replaces a response of cleaned by the next segment.
func jump(p *partition) {
	batches, _, _ := model.Parse(p.RecordBatches)
	for _, segment := range cleaned().segments {
		if len(batches) > 0 && lastOffset(segment[0]) > batches[0].Last {
			p.RecordBatches = segment.Bytes()
			return
		}
	}
}

// Each response of an audit is the wrong one in turn.
func TestOneWrongResponseMakesNoReplicaFaulty(t *testing.T) {
	kafkatest.Slow(t)
	for name, spoil := range map[string]func(*partition){
		"jump": jump, "duplicate": duplicateList, "omitted": func(p *partition) { p.AbortedTransactions = nil },
	} {
		for _, replicas := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " ", replicas), func(t *testing.T) {
				failures := 0
				for wrong, responses := 1, 1; wrong <= responses; wrong++ {
					responses = 0
					r := replicate(cleaned)
					r.brokers[0].after = func(_ bool, p *partition) {
						responses++
						if responses == wrong {
							spoil(p)
						}
					}
					result := r.audit(t, replicas, 0, 15)
					require.Empty(t, result.Findings, "response %d", wrong)
					require.Empty(t, result.Undecided, "response %d", wrong)
					require.Equal(t, [3]int64{6, 2, 1}, [3]int64{result.Records, result.Committed, result.Aborted}, "response %d", wrong)
					require.Equal(t, result.Replicas, result.PassedReplicas)
					require.Equal(t, len(result.TransientFindings) > 0, result.Verdict == audit.Fail)
					failures += len(result.TransientFindings)
				}
				require.Positive(t, failures)
			})
		}
	}
}

// edit changes the responses of every broker.
func (r *replicated) edit(change func(committed bool, wanted kmsg.FetchRequestTopicPartition, p *partition)) {
	r.fetch = func(node int32, req *kmsg.FetchRequest) partition {
		p := r.brokers[node].fetch(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
		change(req.IsolationLevel == 1, req.Topics[0].Partitions[0], &p)
		return p
	}
}

func TestJumpInTheReferenceIsReported(t *testing.T) {
	for jumps, want := range map[int]string{1: "", 2: "", 100: "U13 0@4"} {
		r := replicate(cleaned)
		r.edit(func(committed bool, wanted kmsg.FetchRequestTopicPartition, p *partition) {
			if !committed && wanted.FetchOffset == 2 && wanted.PartitionMaxBytes > 1 && jumps > 0 {
				jumps--
				jump(p)
			}
		})
		result := r.audit(t, false, 0, 15)
		require.Equal(t, audit.Fail, result.Verdict)
		require.Equal(t, want, outline(result))
	}
}

func TestTransientLeakHidesNoFaultyIndex(t *testing.T) {
	r, first := replicate(cleaned), true
	r.edit(func(committed bool, wanted kmsg.FetchRequestTopicPartition, p *partition) {
		if committed && wanted.FetchOffset >= 6 && (first || wanted.PartitionMaxBytes == 1) {
			first = false
			p.AbortedTransactions = nil
		}
	})
	require.Equal(t, "U3 0@8", outline(r.audit(t, false, 0, 15)))
}
