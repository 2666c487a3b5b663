package conformance

import (
	"context"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/kafkatest"
)

func TestShareScenariosHaveTheirOwnProfile(t *testing.T) {
	for _, profile := range Profiles {
		require.NotEmpty(t, OfProfile(profile))
		for _, s := range OfProfile(profile) {
			require.Equal(t, profile == Share, s.Family() == "G", "%s in %s", s.ID, profile)
		}
	}
}

func TestShareProfilePassesOnKfake(t *testing.T) {
	t.Parallel()
	cleaner := kfake.BrokerConfigs(map[string]string{"log.cleaner.backoff.ms": "200"})
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 3, Fake: []kfake.Opt{cleaner}}, func(t *testing.T, c *kafkatest.Cluster) {
		requireOutcomes(t, runScenario(t, c.Options(), func(config *Config) { config.AllowAdmin = true }, "G"), Pass)
	})
}

// If kfake's cleaner runs while G-08's last transaction to abort is open, it removes the whole
// first batch, and advances the log start offset.
func TestShareCompactionAllowsTheLogStartToMove(t *testing.T) {
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		proxy := harnesstest.NewProxy(t, c, mutant.Fault{Keys: []kmsg.Key{kmsg.EndTxn}, Request: func(*mutant.Call) { c.Fake().Compact() }})
		requireOutcomes(t, runScenario(t, proxy.Options(), nil, "G-08"), Pass)
	})
}

func TestShareProfileOnKafka(t *testing.T) {
	t.Parallel()
	c := realWithShareGroups(t)
	report := runScenario(t, c.Options(), nil, "G")
	stalls := map[string]string{"G-10": "UNKNOWN_SERVER_ERROR", "G-11": "there is no error"}
	for _, r := range report.Results {
		if symptom, known := stalls[r.ID]; known {
			require.Equal(t, Fail, r.Outcome, r.ID)
			require.Contains(t, r.Findings[0].Observed, symptom)
			require.Equal(t, r.ID == "G-10", strings.Contains(strings.Join(r.Findings[0].Exchanges, " "), "UNKNOWN_SERVER_ERROR"))
		} else if r.Reason != ReasonFewBrokers {
			require.Equal(t, Pass, r.Outcome, "%s: %s\n%s", r.ID, r.Reason, formatFindings(r))
		}
	}
	require.Empty(t, report.Left)
	requireNoShareGroups(t, c, report.RunID)
}

func TestShareScenariosAreSkippedWithoutShareGroups(t *testing.T) {
	t.Parallel()
	report := runProxied(t, harnesstest.WithoutAPIs(kmsg.ShareFetch), "G")
	for _, r := range report.Results {
		require.Equal(t, ReasonNoShareGroups, r.Reason, r.ID)
	}
	require.False(t, report.Judge(Terms{}).Judged())
}

func TestShareGroupThatPassesACommittedRecordFailsAtOnce(t *testing.T) {
	t.Parallel()
	fault := mutantFault(t, 268)
	fault.Keys = append(fault.Keys, kmsg.DescribeShareGroupOffsets)
	dropOffset := fault.Response
	fault.Response = func(c *mutant.Call) {
		if resp, ok := c.Response.(*kmsg.DescribeShareGroupOffsetsResponse); ok {
			resp.Groups[0].Topics[0].Partitions[0].StartOffset = 20
		} else {
			dropOffset(c)
		}
	}
	r, _ := runWithFault(t, fault, nil, "G-01")
	require.Equal(t, Fail, r.Outcome)
	require.Contains(t, r.Findings[0].Observed, "lost below the group's start offset 20")
	require.Empty(t, r.Facts, "there is no second attempt")
}

func TestShareFetchThatAClientCannotUseFails(t *testing.T) {
	t.Parallel()
	type partition = kmsg.ShareFetchResponseTopicPartition
	for observed, forge := range map[string]func(*partition){
		"wrong CRC":            func(p *partition) { p.Records[17] ^= 1 },
		"out of order":         func(p *partition) { p.Records = slices.Concat(p.Records, p.Records) },
		"acquired twice":       func(p *partition) { p.AcquiredRecords = slices.Repeat(p.AcquiredRecords, 50_000) },
		"another partition":    func(p *partition) { p.Partition++ },
		"not in the log":       func(p *partition) { p.AcquiredRecords[0].LastOffset = math.MaxInt64 },
		"UNKNOWN_SERVER_ERROR": func(p *partition) { p.ErrorCode = -1 },
	} {
		t.Run(observed, func(t *testing.T) {
			r, _ := runWithFault(t, mutant.Fault{Keys: []kmsg.Key{kmsg.ShareFetch}, Response: func(c *mutant.Call) {
				for _, topic := range c.Response.(*kmsg.ShareFetchResponse).Topics {
					if p := &topic.Partitions[0]; len(p.AcquiredRecords) > 0 {
						forge(p)
					}
				}
			}}, nil, "G-01")
			require.Equal(t, Fail, r.Outcome, r.Reason)
			require.Contains(t, r.Findings[0].Observed, observed)
		})
	}
}

func TestShareGroupsAreRemovedAfterAnInterrupt(t *testing.T) {
	t.Parallel()
	c := realWithShareGroups(t)
	for _, keep := range []bool{false, true} {
		ctx, interrupt := context.WithCancel(t.Context())
		proxy := harnesstest.NewProxy(t, c, mutant.Fault{Keys: []kmsg.Key{kmsg.ShareFetch}, Response: func(*mutant.Call) { interrupt() }})
		id := NewRunID()
		report, err := Run(ctx, Config{Options: proxy.Options(), RunID: id, Select: []string{"G-06"}, Keep: keep})
		interrupt()
		require.NotNil(t, report, err)
		require.Empty(t, report.Left)
		if keep {
			require.Len(t, shareResources(t.Context(), t, c, id), 2)
			leftovers, err := FindLeftovers(t.Context(), c.Options(), 0)
			require.NoError(t, err)
			leftovers.Found = slices.DeleteFunc(leftovers.Found, func(l Leftover) bool { return l.RunID() != id })
			require.Empty(t, leftovers.Remove(t.Context()))
			leftovers.Close()
		}
		requireNoShareGroups(t, c, id)
	}
}

func realWithShareGroups(t *testing.T) *kafkatest.Cluster {
	c := kafkatest.Real(t, kafkatest.Config{})
	runner, err := connect(t.Context(), Config{Options: c.Options(), RunID: NewRunID()}.withDefaults())
	require.NoError(t, err)
	defer runner.Close()
	if reason := runner.SkipReason(&Find("G-01").impl); reason != "" {
		t.Skip(reason)
	}
	return c
}

func requireNoShareGroups(t *testing.T, c *kafkatest.Cluster, runID string) {
	require.EventuallyWithT(t, func(attempt *assert.CollectT) {
		require.Empty(attempt, shareResources(t.Context(), attempt, c, runID))
	}, kafkatest.Timeout, kafkatest.Timeout/500)
}

// shareResources lists a run's groups, and then those that have configs.
func shareResources(ctx context.Context, t require.TestingT, c *kafkatest.Cluster, runID string) []string {
	client, err := kgo.NewClient(c.Options()...)
	require.NoError(t, err)
	defer client.Close()
	groups, err := c.Admin().ListGroups(ctx)
	require.NoError(t, err)
	req := kmsg.ListConfigResourcesRequest{ResourceTypes: []int8{int8(kmsg.ConfigResourceTypeGroupConfig)}}
	configs, err := req.RequestWith(ctx, client)
	require.NoError(t, err)
	names := groups.Groups()
	for _, r := range configs.ConfigResources {
		names = append(names, r.Name)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, NamePrefix+runID) })
}
