package conformance

import (
	"flag"
	"fmt"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/kafkatest"
)

var historySeed = flag.Uint64("histories.seed", 1, "`seed` of the random histories")

func TestRandomHistoriesPass(t *testing.T) {
	kafkatest.LocalTier(t, "runs full-size random histories")
	t.Parallel()
	for _, id := range []string{"X-01", "X-02", "X-03"} {
		t.Run(id, func(t *testing.T) {
			t.Parallel()
			kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				report := runScenario(t, c.Options(), func(config *Config) {
					config.Clients, config.Seed = []Client{&fakeConsumer{opts: c.Options()}}, *historySeed
				}, id)
				r := report.Results[0]
				t.Log(r.Duration, r.Facts, r.Judged)
				require.Equal(t, Pass, r.Outcome, "%s\n%s", r.Reason, formatFindings(r))
				require.Empty(t, report.Left)
			})
		})
	}
}

func TestOneHistoryDetectsIntermittentFaults(t *testing.T) {
	kafkatest.LocalTier(t, "runs full-size random histories")
	t.Parallel()
	for _, m := range mutant.All() {
		if m.Number < 260 || m.Number > 262 {
			continue
		}
		t.Run(fmt.Sprintf("%d %s", m.Number, m.Name), func(t *testing.T) {
			t.Parallel()
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				r := runProxiedConfig(t, c, m.NewFault(), Config{Select: m.Kills, Seed: *historySeed}).Results[0]
				require.Equal(t, Fail, r.Outcome, "%s\n%s", r.Reason, formatFindings(r))
				require.True(t, r.Of(OfCluster, Fail), formatFindings(r))
				t.Log(r.Duration)
			})
		})
	}
}

// A deterministic failure shrinks to a few transactions, and the finding
// includes the seed that reproduces it.
func TestFailingPlansAreShrunk(t *testing.T) {
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		for _, m := range mutant.All() {
			if m.Number != 1 {
				continue
			}
			proxy := harnesstest.NewProxy(t, c, m.NewFault())
			report, err := Run(t.Context(), Config{
				Options: proxy.Options(), RunID: harnesstest.RunID(t), Select: []string{"X-01"}, Seed: 77, assertionsOnly: true,
			})
			require.NoError(t, err)
			require.Empty(t, report.Left)
			r := report.Results[0]
			require.True(t, r.Of(OfCluster, Fail), "%s\n%s", r.Reason, formatFindings(r))
			require.Regexp(t, regexp.MustCompile(`aborted read: .* in total, seed 77, plan [0-9a-f]{16}: producer \d.* abort \([1-4] of 960 transactions, after \d+ shrink attempts\)`), formatFindings(r))
		}
	})
}

func TestRandomHistoriesDetectConsumerBugs(t *testing.T) {
	kafkatest.LocalTier(t, "runs full-size random histories")
	t.Parallel()
	for _, f := range []consumerBug{leaksAborted, losesRecord, duplicatesRecord, altersValue} {
		t.Run(string(f), func(t *testing.T) {
			t.Parallel()
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				report := runScenario(t, c.Options(), func(config *Config) {
					config.Clients = []Client{&fakeConsumer{opts: c.Options(), bug: f}}
				}, "X-01")
				r := report.Results[0]
				require.Equal(t, Fail, r.Outcome, "%s\n%s", r.Reason, formatFindings(r))
				require.True(t, r.Of(OfClient("fake"), Fail), formatFindings(r))
				require.False(t, r.Of(OfCluster, Fail), formatFindings(r))
			})
		})
	}
}

// Pausing, stopping and killing brokers must not cause findings.
func TestRandomHistoriesPassWithBrokerFaults(t *testing.T) {
	kafkatest.LocalTier(t, "runs full-size random histories")
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
		h := harnesstest.NewFakeHook(t, c)
		report := runScenario(t, c.Options(), func(config *Config) {
			config.Hook, config.Options = h.Do, append(config.Options, h.Dialer())
			config.Seed = *historySeed
		}, "X-04")
		r := report.Results[0]
		t.Log(r.Duration, r.Facts)
		require.Equal(t, Pass, r.Outcome, "%s\n%s", r.Reason, formatFindings(r))
		// report.Left is not checked, because the fake cluster's controller does not
		// recover and cleanup may fail.
		h.RequireAllRunning(t)
	})
}
