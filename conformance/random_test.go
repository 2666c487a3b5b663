package conformance

import (
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
)

func TestRandomHistoriesPass(t *testing.T) {
	kafkatest.SkipIfShort(t, "runs full-size random histories")
	t.Parallel()
	seed := testseed.Add(t, 1)
	for _, id := range []string{"X-01", "X-02", "X-03"} {
		t.Run(id, func(t *testing.T) {
			t.Parallel()
			onClusters := kafkatest.EachVirtual
			if kafkatest.Sampling() && id != "X-03" { // TestStandardProfilePassesThroughProxy runs the others on real Kafka
				onClusters = kafkatest.Virtual
			}
			onClusters(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				report := runScenario(t, c.Options(), func(config *Config) {
					config.Clients = []Client{&fakeConsumer{opts: c.Options()}}
					config.Seed = seed
				}, id)
				r := report.Results[0]
				t.Log(r.Duration, r.Facts, r.Judged)
				require.Equal(t, Pass, r.Outcome, "%s\n%s", r.Reason, formatFindings(r))
				require.Empty(t, report.Left)
			})
		})
	}
}

// The soak repeats histories until its time is up, and keeps only the latest topic.
func TestSoakRepeatsHistories(t *testing.T) {
	kafkatest.SkipIfShort(t, "runs full-size random histories")
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		const soakTime = 25 * time.Second
		var topics []string
		report := runScenario(t, c.Options(), func(config *Config) {
			config.SoakTime = soakTime
			config.Observe = func(Event) { // the last event precedes the cleanup
				listed, err := c.Admin().ListTopics(t.Context())
				assert.NoError(t, err)
				topics = listed.Names()
			}
		}, "X-05")
		requireOutcomes(t, report, Pass)
		r := report.Results[0]
		t.Log(r.Duration, r.Facts)
		require.InDelta(t, 1.5, float64(r.Duration)/float64(soakTime), 0.5)
		require.Len(t, topics, 1)
		require.Regexp(t, `-x-05-tv2-[2-9]$`, topics[0], "each kind of history must have run")
		require.Empty(t, report.Left)
	})
}

func TestSoakEndsAtFirstFailure(t *testing.T) {
	t.Parallel()
	r := runProxied(t, mutantFault(t, 1), "X-05").Results[0]
	require.True(t, r.Of(OfCluster, Fail), r.Why())
	require.Contains(t, r.Facts, "ended after round 1, which repeated X-01")
}

func TestOneHistoryDetectsIntermittentFaults(t *testing.T) {
	kafkatest.SkipIfShort(t, "runs full-size random histories")
	t.Parallel()
	seed := testseed.Add(t, 1)
	for _, m := range mutant.All() {
		if m.Number < 260 || m.Number > 262 {
			continue
		}
		t.Run(fmt.Sprintf("%d %s", m.Number, m.Name), func(t *testing.T) {
			t.Parallel()
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				r := runProxiedConfig(t, c, m.NewFault(), Config{Select: m.Kills, Seed: seed}).Results[0]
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
	kafkatest.SkipIfShort(t, "runs full-size random histories")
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
	kafkatest.SkipIfShort(t, "runs full-size random histories")
	t.Parallel()
	seed := testseed.Add(t, 1)
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
		h := harnesstest.NewFakeHook(t, c)
		report := runScenario(t, c.Options(), func(config *Config) {
			config.Hook = h.Do
			config.Options = append(config.Options, h.Dialer())
			config.Seed = seed
		}, "X-04")
		r := report.Results[0]
		t.Log(r.Duration, r.Facts)
		require.Equal(t, Pass, r.Outcome, "%s\n%s", r.Reason, formatFindings(r))
		// report.Left is not checked, because the fake cluster's controller does not
		// recover and cleanup may fail.
		h.RequireAllRunning(t)
	})
}
