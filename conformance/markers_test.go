package conformance

import (
	"encoding/binary"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/kafkatest"
)

// Scenarios that need admin requests run only where these are allowed.
func TestMarkersAreRightOnGoodClusters(t *testing.T) {
	kafkatest.Each(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		report, err := Run(t.Context(), Config{
			Options: []kgo.Opt{kgo.SeedBrokers(c.Addrs()...)}, RunID: harnesstest.RunID(t), Select: []string{"M", "D"}, AllowAdmin: true,
		})
		require.NoError(t, err)
		require.Empty(t, report.Left)
		for _, r := range report.Results {
			want := Pass
			if c.Fake() != nil && r.ID == "M-06" {
				want = Fail // kfake writes whatever marker it is told to
			}
			t.Log(r.ID, r.Outcome, r.Reason, r.Duration, r.Facts)
			require.Equal(t, want, r.Outcome, "%s: %s\n%s", r.ID, r.Reason, formatFindings(r))
		}
	})
}

// stamped gives markers a largest timestamp after their own one, as brokers do
// that stamp what is appended, and some attributes.
func stamped(attributes byte) mutant.Fault {
	return answering(func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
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
	}).damage()
}

func TestMarkersMayBeStampedWhenTheyAreAppended(t *testing.T) {
	const appendTime = 1 << 3 // KIP-32
	for _, c := range []struct {
		name       string
		attributes byte
		want       Outcome
	}{
		{"by the broker", appendTime, Pass},
		{"with the producer's time", 0, Warn},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := runThrough(t, kafkatest.Fake(t, kafkatest.Config{}), stamped(c.attributes), "M-01").Results[0]
			require.Equal(t, c.want, r.Outcome, "%s\n%s", r.Reason, formatFindings(r))
			for _, f := range r.Findings {
				require.Contains(t, f.Expected, "one timestamp")
			}
		})
	}
}

// A broker that does not ask the coordinator about a transaction's partitions
// lets transactions hang. Both scenarios about that notice, and free what they
// made hang.
func TestHangingTransactionsAreNoticedAndFreed(t *testing.T) {
	t.Parallel()
	c := kafkatest.Real(t, kafkatest.Config{Settings: kafkatest.HangSettings()})
	r, err := connect(t.Context(), Config{
		Options: []kgo.Opt{kgo.SeedBrokers(c.Addrs()...)}, RunID: harnesstest.RunID(t),
		Slow: 0.3, // a hang is noticed by waiting in vain
	}.withDefaults())
	require.NoError(t, err)
	defer r.Close()
	defer func() { require.Empty(t, r.Admin.CleanUp(t.Context())) }()
	for range 2 { // a broker that has just begun may be slower than that allows
		runAttempt(t, r, "V-09", 5)
	}

	unregistered := runAttempt(t, r, "V-01", 1)
	require.Equal(t, Warn, unregistered.Outcome, "%s\n%s", unregistered.Reason, formatFindings(unregistered))
	require.Len(t, unregistered.Findings, 1, "and it was freed")
	require.Contains(t, unregistered.Findings[0].Observed, "the transaction hangs")

	late := runAttempt(t, r, "V-02", 1)
	require.Equal(t, Fail, late.Outcome, "%s\n%s", late.Reason, formatFindings(late))
	require.Len(t, late.Findings, 2, "and it was freed")
	require.Equal(t, "accepted", late.Findings[0].Observed)
	require.Equal(t, "the last stable offset stays at the batch", late.Findings[1].Observed)
}

// What ListTransactions does not find is what D-03 is about.
func TestListsOfTransactionsThatAreNotFound(t *testing.T) {
	t.Parallel()
	nobody := mutant.Fault{Keys: []kmsg.Key{kmsg.ListTransactions}, Response: func(c *mutant.Call) {
		c.Response.(*kmsg.ListTransactionsResponse).TransactionStates = nil
	}}
	r, _ := runWithFault(t, nobody, func(c *Config) { c.Slow = 0.1 }, "D-03")
	require.Equal(t, Warn, r.Outcome, "%s\n%s", r.Reason, formatFindings(r))
	require.True(t, r.Of(OfCluster, Warn))
}
