package conformance

import (
	"encoding/binary"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// AllowAdmin is set because some of these scenarios send admin requests.
func TestMarkerAndDescribeScenariosPass(t *testing.T) {
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		report, err := Run(t.Context(), Config{
			Options: c.Options(), RunID: harnesstest.RunID(t), Select: []string{"M", "D"}, AllowAdmin: true,
		})
		require.NoError(t, err)
		require.Empty(t, report.Left)
		for _, r := range report.Results {
			want := Pass
			if c.Fake() != nil && r.ID == "M-06" {
				want = Fail // kfake does not validate WriteTxnMarkers requests
			}
			t.Log(r.ID, r.Outcome, r.Reason, r.Duration, r.Facts)
			require.Equal(t, want, r.Outcome, "%s: %s\n%s", r.ID, r.Reason, formatFindings(r))
		}
	})
}

// restampMarkers sets attribute bits on each marker and moves its max timestamp past
// its base timestamp, as LogAppendTime does.
func restampMarkers(attributes byte) mutant.Fault {
	return fetchEditor(func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
		eachPartition(resp, func(p *kmsg.FetchResponseTopicPartition) {
			batches, _, _ := model.Parse(p.RecordBatches)
			for _, b := range batches {
				if b.Control() {
					b.Raw[22] |= attributes
					binary.BigEndian.PutUint64(b.Raw[35:], uint64(b.BaseTimestamp+1))
					model.Seal(b.Raw)
				}
			}
		})
	}).fault()
}

func TestMarkersMayUseLogAppendTime(t *testing.T) {
	const appendTime = 1 << 3 // KIP-32
	for _, c := range []struct {
		name       string
		attributes byte
		want       Outcome
	}{
		{"LogAppendTime", appendTime, Pass},
		{"CreateTime", 0, Warn},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := runProxied(t, restampMarkers(c.attributes), "M-01").Results[0]
			require.Equal(t, c.want, r.Outcome, "%s\n%s", r.Reason, formatFindings(r))
			for _, f := range r.Findings {
				require.Contains(t, f.Expected, "equal, positive base and max timestamps")
			}
		})
	}
}

// Transactions can hang on a broker that does not verify partitions with the
// coordinator. V-01 and V-02 must detect the hang and clean it up.
func TestHangingTransactionsAreDetectedAndCleanedUp(t *testing.T) {
	t.Parallel()
	c := kafkatest.Real(t, kafkatest.Config{Settings: kafkatest.HangSettings()})
	r, err := connect(t.Context(), Config{
		Options: c.Options(), RunID: harnesstest.RunID(t),
		Slow: 0.3, // detecting a hang takes a full timeout
	}.withDefaults())
	require.NoError(t, err)
	defer r.Close()
	defer func() { require.Empty(t, r.Admin.CleanUp(t.Context())) }()
	for range 2 { // warm up: a new broker may exceed the short timeouts
		runAttempt(t, r, "V-09", 5)
	}

	unregistered := runAttempt(t, r, "V-01", 1)
	require.Equal(t, Warn, unregistered.Outcome, "%s\n%s", unregistered.Reason, formatFindings(unregistered))
	require.Len(t, unregistered.Findings, 1, "an extra finding means that cleanup failed")
	require.Contains(t, unregistered.Findings[0].Observed, "the transaction hangs")

	late := runAttempt(t, r, "V-02", 1)
	require.Equal(t, Fail, late.Outcome, "%s\n%s", late.Reason, formatFindings(late))
	require.Len(t, late.Findings, 2, "an extra finding means that cleanup failed")
	require.Equal(t, "accepted", late.Findings[0].Observed)
	require.Equal(t, "the last stable offset stays at the batch", late.Findings[1].Observed)
}

func TestEmptyListTransactionsWarns(t *testing.T) {
	t.Parallel()
	emptyList := mutant.Fault{Keys: []kmsg.Key{kmsg.ListTransactions}, Response: func(c *mutant.Call) {
		c.Response.(*kmsg.ListTransactionsResponse).TransactionStates = nil
	}}
	r, _ := runWithFault(t, emptyList, nil, "D-03")
	require.Equal(t, Warn, r.Outcome, "%s\n%s", r.Reason, formatFindings(r))
	require.True(t, r.Of(OfCluster, Warn))
}
