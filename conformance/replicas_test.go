package conformance

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// Apache Kafka fails most of them, so in another profile or family they would fail working
// command lines, and make saved reports incomplete.
func TestReplicaAndLeaderlessScenariosHaveTheirOwnProfiles(t *testing.T) {
	for _, profile := range Profiles {
		for _, s := range OfProfile(profile) {
			require.Equal(t, profile == Replicas, s.Family() == "N", "%s in %s", s.ID, profile)
			require.Equal(t, profile == Leaderless, s.Family() == "E", "%s in %s", s.ID, profile)
		}
	}
}

func TestEachReplicaScenarioHasAMutant(t *testing.T) {
	for _, s := range OfProfile(Replicas) {
		require.True(t, slices.ContainsFunc(mutant.All(), func(m mutant.Mutant) bool { return slices.Contains(m.Kills, s.ID) }), s.ID)
	}
}

func TestRealReplicaMutantsAreKilled(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Private: true, Control: true, TieredStorage: true, TwoLogDirs: true})
	t.Run("control", func(t *testing.T) {
		report := runScenario(t, harnesstest.NewProxy(t, c, mutant.CorrectReplicas()).Options(), func(config *Config) {
			config.AllowAdmin = true
			config.Hook = c.Local().Apply
		}, "N")
		report.Results = slices.DeleteFunc(report.Results, func(r Result) bool { return r.Reason == ReasonNoShareGroups })
		requireOutcomes(t, report, Pass)
		require.Empty(t, report.Left)
	})
	for _, m := range mutant.All() {
		if m.Replicas && mutantSelected(m.Number) {
			t.Run(m.Name, func(t *testing.T) { requireKilled(t, c, m) })
		}
	}
}
