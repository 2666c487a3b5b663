package conformance

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

var onlyMutants = flag.String("mutants.only", "", "comma-separated `numbers` of the mutants to run")

// runMutant runs scenarios with the mutant's fault, which affects only the
// consumer if m.ConsumerOnly is set.
func runMutant(t *testing.T, c *kafkatest.Cluster, m mutant.Mutant, config Config) *Report {
	t.Helper()
	config.Slow = m.TimeoutScale
	if m.Replicas || m.Leaderless {
		config.Hook = c.Local().Apply
	}
	if m.ConsumerOnly {
		return runProxiedConsumer(t, c, m.NewFault(), config)
	}
	return runProxiedConfig(t, c, m.NewFault(), config)
}

// Every scenario in a mutant's Kills and Warns lists must detect its fault.
func TestMutantsAreKilled(t *testing.T) {
	mutants := slices.DeleteFunc(mutant.All(), func(m mutant.Mutant) bool {
		return !mutantSelected(m.Number) || m.Tiered || m.Replicas || m.Leaderless // these have their own brokers and tests
	})
	if kafkatest.Sampling() {
		dropRepeatedKills(mutants)
	}
	byBrokers := map[int][]mutant.Mutant{}
	for _, m := range mutants {
		byBrokers[m.Brokers] = append(byBrokers[m.Brokers], m)
	}
	for _, brokers := range slices.Sorted(maps.Keys(byBrokers)) {
		t.Run(fmt.Sprintf("brokers=%d", max(brokers, 1)), func(t *testing.T) {
			c := kafkatest.Real(t, brokersFor(brokers))
			if brokers > 1 { // the control; TestStandardProfilePassesThroughProxy covers one broker
				requireOutcomes(t, runProxiedConfig(t, c, mutant.Fault{}, Config{Select: []string{"R-01", "R-02", "R-06"}}), Pass)
				requireOutcomes(t, runProxiedConfig(t, c, mutant.Fault{}, Config{Select: []string{"G-07"}}), Pass, Skip)
			}
			for _, m := range byBrokers[brokers] {
				t.Run(fmt.Sprintf("%02d %s", m.Number, m.Name), func(t *testing.T) {
					t.Parallel()
					requireKilled(t, c, m)
				})
			}
		})
	}
}

// dropRepeatedKills leaves each mutant its first scenario, and each scenario a mutant.
func dropRepeatedKills(mutants []mutant.Mutant) {
	hasMutant := map[string]bool{}
	for _, m := range mutants {
		if len(m.Kills) > 0 {
			hasMutant[m.Kills[0]] = true
		}
	}
	for i, m := range mutants {
		var kept []string
		for j, id := range m.Kills {
			if j == 0 || !hasMutant[id] {
				kept = append(kept, id)
			}
			hasMutant[id] = true
		}
		mutants[i].Kills = kept
	}
}

// brokersFor configures n brokers in separate racks, to allow follower fetching.
func brokersFor(n int) kafkatest.Config {
	config := kafkatest.Config{Nodes: n, Private: n > 1} // idle brokers use CPU too
	for i := range n {
		config.Racks = append(config.Racks, fmt.Sprintf("rack-%d", i+1))
	}
	return config
}

func requireKilled(t *testing.T, c *kafkatest.Cluster, m mutant.Mutant) {
	t.Helper()
	config := Config{Select: slices.Concat(m.Kills, m.Warns)}
	report := runMutant(t, c, m, config)
	for run := 0; run < m.ExtraRuns && !slices.ContainsFunc(report.Results, killed); run++ {
		report = runMutant(t, c, m, config)
	}
	if m.RequiresTV2 && report.Cluster.Level != "TV2" {
		t.Skip("this mutant requires transaction version 2")
	}
	if report.Results[0].Reason == ReasonNoShareGroups {
		t.Skip("this mutant requires share groups")
	}
	require.Len(t, report.Results, len(config.Select))
	for _, r := range report.Results {
		detected := killed(r)
		if slices.Contains(m.Warns, r.ID) {
			detected = r.Outcome == Warn
		}
		require.True(t, detected, "%s: %s %s\n%s", r.ID, r.Outcome, r.Reason, formatFindings(r))
	}
}

// killed reports whether the scenario detected a fault.
func killed(r Result) bool {
	return r.Outcome == Fail || r.Outcome == Warn && r.Class == Should
}

func mutantSelected(number int) bool {
	if *onlyMutants == "" {
		return true
	}
	for n := range strings.SplitSeq(*onlyMutants, ",") {
		if n == fmt.Sprint(number) {
			return true
		}
	}
	return false
}

func TestMutantNumbersAndScenariosAreValid(t *testing.T) {
	seen := map[int]string{}
	for _, m := range mutant.All() {
		require.Empty(t, seen[m.Number], "mutant number %d is used by both %q and %q", m.Number, seen[m.Number], m.Name)
		seen[m.Number] = m.Name
		for _, id := range slices.Concat(m.Kills, m.Warns) {
			require.NotNil(t, Find(id), "mutant %d lists unknown scenario %s", m.Number, id)
		}
	}
}

// This is the control for the mutant tests. It injects no fault, enables the
// invariants and uses a correct consumer.
func TestStandardProfilePassesThroughProxy(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{})
	proxy := harnesstest.NewProxy(t, c, mutant.Fault{})
	report, err := Run(t.Context(), Config{
		Options: proxy.Options(), RunID: harnesstest.RunID(t),
		Clients: []Client{&fakeConsumer{opts: proxy.Options()}}, AllowAdmin: true,
	})
	require.NoError(t, err)
	t.Log(report.Judged)
	requireOutcomes(t, report, Pass, Skip)
	require.Empty(t, report.Left)
}

func requireOutcomes(t *testing.T, report *Report, legal ...Outcome) {
	t.Helper()
	for _, r := range report.Results {
		require.Contains(t, legal, r.Outcome, "%s: %s\n%s", r.ID, r.Reason, formatFindings(r))
	}
}

// If only the consumer receives faulty responses, scenarios must attribute the
// failure to the consumer.
func TestConsumerOnlyMutantsAreKilled(t *testing.T) {
	kafkatest.SkipIfShort(t, "runs many scenarios for each fault")
	t.Parallel()
	for _, m := range mutant.All() {
		if !m.ConsumerOnly {
			continue
		}
		t.Run(fmt.Sprintf("%d %s", m.Number, m.Name), func(t *testing.T) {
			t.Parallel()
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				for _, r := range runProxiedConsumer(t, c, m.NewFault(), Config{Select: m.Kills}).Results {
					require.True(t, killed(r), "%s: %s %s\n%s", r.ID, r.Outcome, r.Reason, formatFindings(r))
					require.True(t, r.Of(OfClient("fake"), r.Outcome), "%s\n%s", r.ID, formatFindings(r))
					for _, f := range r.Findings {
						if f.Subject == OfCluster { // kfake omits abortedTransactions when the request's MaxBytes truncates a response
							require.Contains(t, f.Observed, "observed null abortedTransactions, but the response contains aborted batch", "%s\n%s", r.ID, formatFindings(r))
						}
					}
				}
			})
		})
	}
}

func TestClusterFaultsAreAttributedToCluster(t *testing.T) {
	kafkatest.SkipIfShort(t, "runs many scenarios for each fault")
	t.Parallel()
	for _, m := range mutant.All() {
		if m.Number != 1 && m.Number != 4 {
			continue
		}
		t.Run(m.Name, func(t *testing.T) {
			for _, r := range runProxied(t, m.NewFault(), "C-01", "C-03", "C-05", "C-06", "C-08").Results {
				for _, f := range r.Findings {
					require.Equal(t, OfCluster, f.Subject, "%s\n%s", r.ID, formatFindings(r))
				}
				if m.Number == 1 {
					require.Equal(t, Fail, r.Outcome, "%s: %s\n%s", r.ID, r.Reason, formatFindings(r))
				}
			}
		})
	}
}
