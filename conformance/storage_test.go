package conformance

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// These scenarios wait for the log cleaner, so the profiles that other tests run
// exclude them.
func TestCompactionScenariosPass(t *testing.T) {
	t.Parallel()
	c := kafkatest.Real(t, kafkatest.Config{})
	report, err := Run(t.Context(), Config{
		Options: c.Options(), RunID: harnesstest.RunID(t), Select: []string{"S-03", "S-04", "S-10"},
	})
	require.NoError(t, err)
	require.Empty(t, report.Left)
	for _, r := range report.Results {
		t.Log(r.ID, r.Outcome, r.Reason, r.Duration, r.Facts)
		require.Equal(t, Pass, r.Outcome, "%s: %s\n%s", r.ID, r.Reason, formatFindings(r))
	}
}

func TestDeleteRecordsIsRepeatedAfterItsTimeout(t *testing.T) {
	t.Parallel()
	var once sync.Once
	r, _ := runWithFault(t, mutant.Fault{Keys: []kmsg.Key{kmsg.DeleteRecords}, Response: func(c *mutant.Call) {
		once.Do(func() {
			time.Sleep(11 * time.Second) // on virtual time
			c.Response.(*kmsg.DeleteRecordsResponse).Topics[0].Partitions[0].ErrorCode = kerr.RequestTimedOut.Code
		})
	}}, nil, "S-05")
	require.Equal(t, Pass, r.Outcome, r.Reason)
}

func TestTieredStorageScenario(t *testing.T) {
	t.Parallel()
	c := kafkatest.Tiered(t)
	report := runScenario(t, c.Options(), nil, "S-08")
	t.Log(report.Results[0].Duration, report.Results[0].Facts)
	requireOutcomes(t, report, Pass)
	require.Empty(t, report.Left)
	for _, m := range mutant.All() {
		if m.Tiered {
			t.Run(m.Name, func(t *testing.T) { requireKilled(t, c, m) })
		}
	}
}

// Apache Kafka rejects the topic configs. kfake stores them without effect.
func TestTieredStorageScenarioIsSkippedWithoutTiering(t *testing.T) {
	t.Parallel()
	kafkatest.Each(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		report := runScenario(t, c.Options(), nil, "S-08")
		r := report.Results[0]
		t.Log(r.Why())
		require.Equal(t, Skip, r.Outcome, r.Why())
		require.Equal(t, ReasonNoTiering, r.Reason)
		require.NotEmpty(t, r.Detail)
		require.Empty(t, report.Judge(Terms{}).Undecided)
		require.Empty(t, report.Left)
	})
}
