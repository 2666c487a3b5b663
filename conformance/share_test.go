package conformance

import (
	"context"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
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
	kafkatest.Slow(t)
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

// hang withholds the response to each request of a kind that matches.
func hang(c *kafkatest.Cluster, key kmsg.Key, match func(kmsg.Request) bool) {
	c.Fake().ControlKey(key.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		c.Fake().KeepControl()
		return nil, nil, match(req)
	})
}

// Without a share coordinator, Kafka does not respond to a request that needs it.
func TestShareProfileWithoutAShareCoordinator(t *testing.T) {
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		var topicsDeleted atomic.Bool
		hang(c, kmsg.AlterShareGroupOffsets, func(kmsg.Request) bool { return true })
		hang(c, kmsg.DeleteGroups, func(kmsg.Request) bool { return !topicsDeleted.Load() })
		hang(c, kmsg.DeleteTopics, func(kmsg.Request) bool {
			topicsDeleted.Store(true)
			return false
		})
		report := runScenario(t, c.Options(), nil, "G-03")
		require.Contains(t, report.Results[0].Reason, "share.coordinator.state.topic.replication.factor")
		require.Empty(t, report.Left)
	})
}

func TestResourcesThatHangBlockNoOtherCleanup(t *testing.T) {
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		leftovers, err := FindLeftovers(t.Context(), c.Options(), 0)
		require.NoError(t, err)
		defer leftovers.Close()
		for _, kind := range []string{"transactional ID", "topic", "group"} {
			for _, name := range strings.Fields("hangs-1 hangs-2 hangs-3 hangs-4 hangs-5 hangs-6 works-1 works-2") {
				leftovers.Found = append(leftovers.Found, Leftover{Kind: kind, Name: name})
			}
		}
		hangs := func(name string) bool { return strings.HasPrefix(name, "hangs") }
		hang(c, kmsg.InitProducerID, func(req kmsg.Request) bool { return hangs(*req.(*kmsg.InitProducerIDRequest).TransactionalID) })
		hang(c, kmsg.DeleteGroups, func(req kmsg.Request) bool { return slices.ContainsFunc(req.(*kmsg.DeleteGroupsRequest).Groups, hangs) })
		hang(c, kmsg.DeleteTopics, func(req kmsg.Request) bool {
			deletion := req.(*kmsg.DeleteTopicsRequest)
			return slices.ContainsFunc(deletion.TopicNames, hangs) ||
				slices.ContainsFunc(deletion.Topics, func(topic kmsg.DeleteTopicsRequestTopic) bool { return hangs(*topic.Topic) })
		})
		left := leftovers.Remove(t.Context())
		require.NotContains(t, strings.Join(left, "\n"), "works")
		require.Len(t, left, 3*6)
	})
}

func TestRequestTimeoutAppliesToLeftovers(t *testing.T) {
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		c.Fake().ControlKey(kmsg.ListGroups.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			c.Fake().SleepControl(func() { time.Sleep(20 * time.Second) })
			return nil, nil, false
		})
		leftovers, err := FindLeftovers(t.Context(), append(c.Options(), kgo.RequestTimeoutOverhead(time.Minute)), 0)
		require.NoError(t, err)
		defer leftovers.Close()
		require.Empty(t, leftovers.Hints)
	})
}

func TestShareGroupDeletionIsRepeatedAfterItsTimeout(t *testing.T) {
	t.Parallel()
	first := true
	_, report := runWithFault(t, mutant.Fault{Keys: []kmsg.Key{kmsg.DeleteGroups}, Request: func(c *mutant.Call) {
		if first {
			first = false
			time.Sleep(16 * time.Second) // on virtual time
			c.Response = c.Request.ResponseKind()
		}
	}}, nil, "G-02")
	require.Empty(t, report.Left)
}
