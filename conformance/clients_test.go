package conformance

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// runWithConsumer runs scenarios with a fake consumer that has the given bug.
func runWithConsumer(t *testing.T, f consumerBug, scenarios ...string) (results []Result) {
	t.Helper()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		report, err := Run(t.Context(), Config{
			Options: c.Options(), RunID: harnesstest.RunID(t), Select: scenarios,
			Clients: []Client{&fakeConsumer{opts: c.Options(), bug: f}},
		})
		require.NoError(t, err)
		require.Empty(t, report.Left)
		results = report.Results
	})
	return results
}

// TestStandardProfilePassesThroughProxy covers this on real brokers.
func TestCorrectConsumerPasses(t *testing.T) {
	kafkatest.SkipIfShort(t, "runs all consumer scenarios")
	t.Parallel()
	results := runWithConsumer(t, "", "C")
	for _, r := range results {
		t.Log(r.ID, r.Outcome, r.Duration.Round(time.Millisecond), r.Reason, r.Facts)
	}
	for _, r := range results {
		require.Equal(t, Pass, r.Outcome, "%s: %s\n%s", r.ID, r.Reason, formatFindings(r))
	}
}

func TestConsumerBugsAreAttributedToConsumer(t *testing.T) {
	kafkatest.SkipIfShort(t, "runs many scenarios for each fault")
	t.Parallel()
	for _, test := range []struct {
		bug       consumerBug
		scenarios []string
		outcome   Outcome
	}{
		{leaksAborted, []string{"C-01", "C-03", "C-05", "C-06"}, Fail},
		{losesRecord, []string{"C-01", "C-02", "C-03", "C-06"}, Fail},
		{duplicatesRecord, []string{"C-01", "C-02", "C-03", "C-05", "C-06"}, Fail},
		{rewindsAtEnd, []string{"C-01", "C-02", "C-05"}, Fail},
		{altersValue, []string{"C-01", "C-02", "C-03"}, Fail},
		{failsAtMarker, []string{"C-05"}, Fail},
		{panicsAtMarker, []string{"C-02", "C-05"}, Fail},
		{stopsAtMarker, []string{"C-05", "C-06"}, Fail},
		{wrongEndOffset, []string{"C-04"}, Warn},
		{falseAnomalies, []string{"C-06", "C-08"}, Fail},
	} {
		t.Run(string(test.bug), func(t *testing.T) {
			t.Parallel()
			for _, r := range runWithConsumer(t, test.bug, test.scenarios...) {
				require.Equal(t, test.outcome, r.Outcome, "%s: %s\n%s", r.ID, r.Reason, formatFindings(r))
				require.True(t, r.Of("client fake", test.outcome), "%s\n%s", r.ID, formatFindings(r))
				for _, f := range r.Findings {
					require.Equal(t, OfClient("fake"), f.Subject, "%s\n%s", r.ID, formatFindings(r))
				}
			}
		})
	}
}

// A scenario of any family can check consumers. Such findings cite the consumer
// requirement instead of the scenario's.
func TestCompareConsumersOutsideFamilyC(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		for _, f := range []consumerBug{"", leaksAborted} {
			r, err := connect(t.Context(), Config{
				Options: c.Options(), RunID: harnesstest.RunID(t),
				Clients: []Client{&fakeConsumer{opts: c.Options(), bug: f}},
			}.withDefaults())
			require.NoError(t, err)
			defer r.Close()
			result := r.RunAttempt(t.Context(), &harness.Case{
				ID: "M-99", Class: harness.Info, Requirement: "unrelated requirement",
				Run: func(t *harness.T) {
					l := t.WriteInterleavedLog()
					t.CompareConsumers(l.Partition, model.ReadCommitted)
					t.CompareConsumers(l.Partition, model.ReadUncommitted)
				},
			}, harness.TV1, 1)
			if f == "" {
				require.Equal(t, Pass, result.Outcome, "%s\n%s", result.Reason, formatFindings(result))
				continue
			}
			require.Equal(t, Fail, result.Outcome)
			require.Len(t, result.Findings, 1)
			require.Equal(t, OfClient("fake"), result.Findings[0].Subject)
			require.Equal(t, harness.ConsumerRequirement, result.Findings[0].Requirement)
			require.Equal(t, int64(2), result.Findings[0].Offset)
			require.False(t, result.Of(OfCluster, Fail))
		}
	})
}

func TestConsumerOpenFailureIsInconclusive(t *testing.T) {
	for _, r := range runWithConsumer(t, failsToOpen, "C-01", "C-03", "C-06") {
		require.Equal(t, Inconclusive, r.Outcome, r.ID)
		require.Contains(t, r.Reason, "client fake cannot be opened: no such client", r.ID)
		require.Empty(t, r.Findings, r.ID)
	}
}

func TestConsumerScenariosSkippedWithoutClients(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		report, err := Run(t.Context(), Config{Options: c.Options(), RunID: harnesstest.RunID(t), Select: []string{"C"}})
		require.NoError(t, err)
		for _, r := range report.Results {
			require.Equal(t, Skip, r.Outcome, r.ID)
			require.Equal(t, ReasonNoClient, r.Reason, r.ID)
		}
	})
}
