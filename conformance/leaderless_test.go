package conformance

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func runLeaderless(t *testing.T, c *kafkatest.Cluster) *Report {
	t.Helper()
	report := runScenario(t, harnesstest.NewProxy(t, c, mutant.Fault{}).Options(), func(config *Config) { config.Hook = c.Local().Apply }, "E")
	require.Empty(t, report.Left)
	return report
}

// Kafka 4.3 and 4.4 have the fault themselves, so they cannot be the control.
func TestRealLeaderlessMutantsAreKilled(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Version: "3.9.2", Nodes: 3, Private: true, Control: true})
	t.Run("control", func(t *testing.T) { requireOutcomes(t, runLeaderless(t, c), Pass) })
	for _, m := range mutant.All() {
		if m.Leaderless && mutantSelected(m.Number) {
			t.Run(m.Name, func(t *testing.T) { requireKilled(t, c, m) })
		}
	}
}

func TestRealKafkaLosesMarkersWithoutALeader(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Version: "4.4.0", Nodes: 3, Private: true, Control: true})
	r := runLeaderless(t, c).Results[0]
	require.Equal(t, Fail, r.Outcome, r.Why())
	require.Contains(t, formatFindings(r), "observed committed at offset 0")
	require.Contains(t, formatFindings(r), "observed aborted at offset 1")
}

// kfake moves the partitions of a stopped broker, as a cluster on shared storage does.
func TestLeaderlessScenarioNeedsAPartitionWithoutALeader(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
		hook := harnesstest.NewFakeHook(t, c)
		s := Find("E-01").impl
		s.TxnVersions = harness.OnlyTV1 // a second run might need the controller to create its topic
		r := harnesstest.Run(t.Context(), t, c, func(o *harness.Options) {
			hook.Install(o)
			o.Keep = true
		}, &s).Results[0]
		require.Equal(t, harness.Inconclusive, r.Outcome)
		require.Contains(t, r.Reason, "still has a leader")
		hook.RequireAllRunning(t)
	})
}
