package replicas

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestSpansStartAndEndAtEveryBatch(t *testing.T) {
	for _, test := range []struct{ batches, bytes, want int }{
		{0, 1, 0},
		{20, indexedPadding, 20 * 21 / 2},
		{20, fillerPadding, 20},
		{2 * sweepFetches, 100, 2 * sweepFetches},
	} {
		raw := make([]byte, test.bytes)
		var batches []model.Batch
		for i := range test.batches {
			batches = append(batches, model.Batch{Base: int64(i), Raw: raw})
		}
		all := spans(batches)
		starts, ends := map[int64]bool{}, map[int64]bool{}
		for _, s := range all {
			starts[s.offset] = true
			ends[s.offset+int64(s.bytes)/int64(test.bytes)] = true
		}
		require.Len(t, all, test.want)
		require.Len(t, starts, test.batches)
		require.Len(t, ends, test.batches)
	}
}

// kfake's followers refuse consumers, so the sweep makes each the leader.
func TestSweepChecksEveryReplica(t *testing.T) {
	kafkatest.Slow(t)
	type partition = kmsg.FetchResponseTopicPartition
	for _, test := range []struct {
		name   string
		admin  bool
		inject func(*partition) // on the last replica
		want   harness.Outcome
		text   string
	}{
		{"correct", true, func(*partition) {}, harness.Pass, ""},
		{"followers cannot be read", false, func(*partition) {}, harness.Inconclusive, "needs --allow-admin"},
		{"one wrong response", true, func(p *partition) {
			if b, _, _ := model.Parse(p.RecordBatches); len(b) == 3 && b[0].Base == 2 {
				p.AbortedTransactions = p.AbortedTransactions[:1]
			}
		}, harness.Fail, "uncommitted offsets 4..5"},
		{"lost batch", true, func(p *partition) {
			if b, _, _ := model.Parse(p.RecordBatches); len(b) > 1 && b[0].Base == 0 {
				p.RecordBatches = p.RecordBatches[len(b[0].Raw):]
			}
		}, harness.Fail, "committed offsets 0 are not delivered"},
		{"late log start", true, func(p *partition) { p.LogStartOffset = 2 }, harness.Fail, "its log starts at 2"},
		{"stuck LSO", true, func(p *partition) { p.LastStableOffset = 2 }, harness.Fail, "LSO 2,"},
		{"lag", true, func(p *partition) { p.HighWatermark = 2 }, harness.Inconclusive, "did not reach"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			var faulty atomic.Int32
			fault := mutant.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Response: func(c *mutant.Call) {
				if c.Broker == faulty.Load() {
					test.inject(&c.Response.(*kmsg.FetchResponse).Topics[0].Partitions[0])
				}
			}}
			r, _ := harnesstest.RunWithFaultOnBrokers(t, 3, fault, func(o *harness.Options) {
				o.AllowAdmin = test.admin
				o.AssertionsOnly = true
			}, harnesstest.NewCase(func(t *harness.T) {
				l := logOf(t, t.NewPartition())
				faulty.Store(t.Replicas(l.Partition)[2])
				l.writeRuns()
				l.sweep()
			}))
			text := r.Reason + harnesstest.FormatFindings(r)
			require.Equal(t, test.want, r.Outcome, text)
			require.Contains(t, text, test.text)
		})
	}
}

// kfake accepts a reassignment and ignores it, and this hook does nothing.
func TestNoScenarioPassesWithoutItsSituation(t *testing.T) {
	kafkatest.Slow(t)
	for _, s := range Cases {
		t.Run(s.ID, func(t *testing.T) {
			t.Parallel()
			kafkatest.Virtual(t, kafkatest.Config{Nodes: 3, Latency: 25 * time.Millisecond}, func(t *testing.T, c *kafkatest.Cluster) {
				report := harnesstest.Run(t.Context(), t, c, func(o *harness.Options) {
					o.AllowAdmin = true
					o.Hook = func(context.Context, string, int32) error { return nil }
				}, s)
				r := report.Results[0]
				t.Log(r.Reason, r.Detail)
				require.Contains(t, []harness.Outcome{harness.Inconclusive, harness.Skip}, r.Outcome, harnesstest.FormatFindings(r))
				require.NotEqual(t, harness.CauseChecker, r.Cause)
				require.NotEqual(t, harness.ReasonRefused, r.Reason)
				require.Empty(t, report.Left)
			})
		})
	}
}
