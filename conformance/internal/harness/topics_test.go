package harness_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// always exceeds any number of retries.
const always = 1 << 30

// brokerDown returns a fault that fails the given number of CreateTopics
// requests with INVALID_REPLICATION_FACTOR, as if a broker were down or fenced.
func brokerDown(times int) mutant.Fault {
	return mutant.Fault{Keys: []kmsg.Key{kmsg.CreateTopics}, Request: func(c *mutant.Call) {
		times--
		if times < 0 {
			return
		}
		req := c.Request.(*kmsg.CreateTopicsRequest)
		resp := req.ResponseKind().(*kmsg.CreateTopicsResponse)
		topic := kmsg.NewCreateTopicsResponseTopic()
		topic.Topic = req.Topics[0].Topic
		topic.ErrorCode = kerr.InvalidReplicationFactor.Code
		resp.Topics = append(resp.Topics, topic)
		c.Response = resp
	}}
}

// brokerDownAutoCreate is like brokerDown(always) for a cluster that lacks
// CreateTopics and auto-creates topics on Metadata requests.
func brokerDownAutoCreate() mutant.Fault {
	fault := harnesstest.WithoutAPIs(kmsg.CreateTopics)
	editAPIVersions := fault.Response
	fault.Keys = append(fault.Keys, kmsg.Metadata)
	fault.Response = func(c *mutant.Call) {
		resp, ok := c.Response.(*kmsg.MetadataResponse)
		if !ok {
			editAPIVersions(c)
			return
		}
		for i := range resp.Topics {
			resp.Topics[i].ErrorCode = kerr.InvalidReplicationFactor.Code
		}
	}
	return fault
}

// Topic creation fails while a broker is down. The harness waits for the broker,
// and the result is inconclusive if the broker does not return.
func TestBrokerDownDoesNotSkipScenario(t *testing.T) {
	t.Parallel()
	for name, k := range map[string]struct {
		fault  mutant.Fault
		want   harness.Outcome
		reason string
	}{
		"briefly":                  {brokerDown(1), harness.Pass, ""},
		"always":                   {brokerDown(always), harness.Inconclusive, "the topic was not created in time: INVALID_REPLICATION_FACTOR"},
		"with topic auto-creation": {brokerDownAutoCreate(), harness.Inconclusive, "the topic was not created in time: INVALID_REPLICATION_FACTOR"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, _ := harnesstest.RunWithFault(t, k.fault, nil, harnesstest.NewCase(writeAndCommit))
			require.Equal(t, k.want, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
			require.Contains(t, r.Reason, k.reason)
		})
	}
}

// Each partition of a shared topic is allocated only once. Scenarios that set
// topic configs or operate on whole topics get dedicated topics.
func TestSharedTopics(t *testing.T) {
	t.Parallel()
	topics := map[string]bool{}
	partitions := map[string]int{}
	use := func(configs ...string) func(*harness.T) {
		return func(t *harness.T) {
			t.PreconditionMet()
			for range 2 {
				for _, p := range t.NewPartitions(40, configs...) {
					topics[p.Topic] = true
					partitions[p.String()]++
				}
			}
		}
	}
	configured := harnesstest.NewCase(use("retention.ms=7777777"))
	configured.ID = "T-03"
	dedicated := harnesstest.NewCase(use())
	dedicated.ID = "T-02"
	dedicated.DedicatedTopics = true
	report := harnesstest.RunOnFake(t, func(c *harness.Options) {
		c.ReuseTopics = true
		c.Parallel = 1
	},
		harnesstest.NewCase(use()), configured, dedicated)
	for _, r := range report.Results {
		require.Equal(t, harness.Pass, r.Outcome, r.Reason)
	}
	shared := 0
	for topic := range topics {
		if strings.Contains(topic, "-shared-") {
			shared++
		}
	}
	txnVersions := len(report.Results[0].Levels)
	require.Equal(t, txnVersions, shared, "%v", topics) // each transaction version uses 80 of a topic's 100 partitions
	require.Len(t, topics, shared+4*txnVersions)
	require.Len(t, partitions, 240*txnVersions)
	for p, n := range partitions {
		require.Equal(t, 1, n, p)
	}
	require.Empty(t, report.Left)
}

// A cluster has not recovered until the shared topics have a full ISR too.
func TestClusterHealthIncludesSharedTopics(t *testing.T) {
	t.Parallel()
	emptyISR := mutant.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Response: func(c *mutant.Call) {
		for _, topic := range c.Response.(*kmsg.MetadataResponse).Topics {
			for i := range topic.Partitions {
				if topic.Topic != nil && strings.Contains(*topic.Topic, "-shared-") {
					topic.Partitions[i].ISR = nil
				}
			}
		}
	}}
	problem := ""
	r, _ := harnesstest.RunWithFault(t, emptyISR, func(c *harness.Options) { c.ReuseTopics = true }, harnesstest.NewCase(func(tr *harness.T) {
		tr.WriteNonTransactional(tr.NewPartition(), 1)
		problem = tr.ClusterProblem()
		tr.PreconditionMet()
	}))
	require.Equal(t, harness.Pass, r.Outcome, r.Reason)
	require.Contains(t, problem, "-shared-")
	require.Contains(t, problem, "in sync []")
}

// Missing records make a scenario inconclusive if the topic's retention configs
// can explain them. Otherwise they are data loss.
func TestRecordsDeletedByRetention(t *testing.T) {
	t.Parallel()
	anHour := map[string]string{"retention.ms": "3600000"}
	stable := func(tr *harness.T, p model.Partition) { tr.WantEventualLSO(p, 3) }
	for name, k := range map[string]struct {
		settings map[string]string
		check    func(*harness.T, model.Partition)
		want     harness.Outcome
		reason   string
	}{
		"time-based retention":      {anHour, wantLogStartZero, harness.Inconclusive, "advanced to 2: its retention.ms is 3600000"},
		"size-based retention":      {map[string]string{"retention.bytes": "1000"}, wantLogStartZero, harness.Inconclusive, "advanced to 2: its retention.bytes is 1000"},
		"no retention limit":        {nil, wantLogStartZero, harness.Fail, ""},
		"while waiting for the LSO": {anHour, stable, harness.Inconclusive, "at 0: the log start offset advanced to 2"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				r := harnesstest.Run(t.Context(), t, c, func(config *harness.Options) { config.TopicConfig = k.settings }, harnesstest.NewCase(func(tr *harness.T) {
					p := tr.NewPartition()
					tr.WriteNonTransactional(p, 3)
					tr.PreconditionMet()
					below := kadm.Offsets{}
					below.AddOffset(p.Topic, p.Index, 2, -1)
					_, err := c.Admin().DeleteRecords(t.Context(), below)
					require.NoError(t, err)
					k.check(tr, p)
				})).Results[0]
				require.Equal(t, k.want, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
				require.Contains(t, r.Reason, k.reason)
			})
		})
	}
}

func wantLogStartZero(tr *harness.T, p model.Partition) {
	tr.WantOffsets(p, "in the log", []int64{tr.ListOffset(p, model.ReadUncommitted, harness.EarliestTimestamp)}, []int64{0})
}

// rejectTopicConfig returns a fault that fails CreateTopics with INVALID_CONFIG
// if the request sets the config named bad. It appends each request's configs to
// seen.
func rejectTopicConfig(bad string, message *string, seen *[]map[string]string) mutant.Fault {
	return mutant.Fault{Keys: []kmsg.Key{kmsg.CreateTopics}, Request: func(c *mutant.Call) {
		req := c.Request.(*kmsg.CreateTopicsRequest)
		settings := map[string]string{}
		for _, s := range req.Topics[0].Configs {
			settings[s.Name] = *s.Value
		}
		*seen = append(*seen, settings)
		if _, ok := settings[bad]; !ok {
			return
		}
		resp := req.ResponseKind().(*kmsg.CreateTopicsResponse)
		topic := kmsg.NewCreateTopicsResponseTopic()
		topic.Topic = req.Topics[0].Topic
		topic.ErrorCode = kerr.InvalidConfig.Code
		topic.ErrorMessage = message
		resp.Topics = append(resp.Topics, topic)
		c.Response = resp
	}}
}

// Topics get default configs that preserve records as they were written. If the
// cluster rejects a default, the topic is created without it.
func TestDefaultTopicConfigs(t *testing.T) {
	t.Parallel()
	createTwoTopics := func(tr *harness.T) {
		tr.NewPartition()
		tr.NewPartition("cleanup.policy=compact")
		tr.PreconditionMet()
	}
	for name, k := range map[string]struct {
		bad         string
		message     *string
		userConfigs map[string]string
		want        harness.Outcome
		sizes       []int // number of configs in each CreateTopics request
	}{
		"all accepted":                  {"x", nil, nil, harness.Pass, []int{5, 7}},
		"error names the config":        {"retention.ms", kmsg.StringPtr("Unknown topic config name: retention.ms"), nil, harness.Pass, []int{5, 4, 6}},
		"error names no config":         {"retention.ms", nil, nil, harness.Pass, []int{5, 0, 3}},
		"user config overrides default": {"x", nil, map[string]string{"retention.ms": "1", "segment.ms": "2"}, harness.Pass, []int{6, 8}},
		"user config rejected":          {"segment.ms", nil, map[string]string{"segment.ms": "2"}, harness.Inconclusive, []int{6, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var seen []map[string]string
			r, _ := harnesstest.RunWithFault(t, rejectTopicConfig(k.bad, k.message, &seen), func(c *harness.Options) { c.TopicConfig = k.userConfigs }, harnesstest.NewCase(createTwoTopics))
			require.Equal(t, k.want, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
			var sizes []int
			for _, s := range seen {
				sizes = append(sizes, len(s))
				for name, value := range k.userConfigs {
					require.Equal(t, value, s[name])
				}
			}
			require.Equal(t, k.sizes, sizes, "%v", seen)
			require.Less(t, r.Duration, 5*time.Second)
		})
	}
}

// If topic creation is rejected, the skip detail gives either the configs and
// the broker's error message, or the missing ACL.
func TestRejectedTopicSkipDetail(t *testing.T) {
	for _, k := range []struct {
		err    *kerr.Error
		reason string
		detail string
	}{
		{kerr.InvalidConfig, harness.ReasonRefused, "-0 with segment.bytes=7: INVALID_CONFIG: segment.bytes is too small"},
		{kerr.TopicAuthorizationFailed, harness.ReasonNotAuthorized, "-0: TOPIC_AUTHORIZATION_FAILED, needs Create on the topic"},
	} {
		kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
			c.Fake().ControlKey(int16(kmsg.CreateTopics), func(req kmsg.Request) (kmsg.Response, error, bool) {
				c.Fake().KeepControl()
				resp := req.ResponseKind().(*kmsg.CreateTopicsResponse)
				topic := kmsg.NewCreateTopicsResponseTopic()
				topic.Topic = req.(*kmsg.CreateTopicsRequest).Topics[0].Topic
				topic.ErrorCode = k.err.Code
				topic.ErrorMessage = kmsg.StringPtr("segment.bytes is too small")
				resp.Topics = append(resp.Topics, topic)
				return resp, nil, true
			})
			report := harnesstest.Run(t.Context(), t, c, nil, harnesstest.NewCase(func(t *harness.T) { t.NewPartition("segment.bytes=7") }))
			r := report.Results[0]
			require.Equal(t, harness.Skip, r.Outcome, r.Reason)
			require.Equal(t, k.reason, r.Reason)
			require.Contains(t, r.Detail, "create topic rcconf-")
			require.Contains(t, r.Detail, k.detail)
		})
	}
}

// A conforming cluster may restrict topic configs by policy.
func TestTopicPolicyViolationSkipsScenario(t *testing.T) {
	t.Parallel()
	declining := mutant.Fault{Keys: []kmsg.Key{kmsg.CreateTopics}, Request: func(c *mutant.Call) {
		req := c.Request.(*kmsg.CreateTopicsRequest)
		if len(req.Topics[0].Configs) == 0 {
			return
		}
		resp := kmsg.NewPtrCreateTopicsResponse()
		topic := kmsg.NewCreateTopicsResponseTopic()
		topic.Topic = req.Topics[0].Topic
		topic.ErrorCode = kerr.PolicyViolation.Code
		resp.Topics = append(resp.Topics, topic)
		c.Response = resp
	}}
	r, _ := harnesstest.RunWithFault(t, declining, nil, harnesstest.NewCase(func(t *harness.T) { t.NewPartition("cleanup.policy=compact") }))
	require.Equal(t, harness.Skip, r.Outcome, r.Reason)
	require.Equal(t, harness.ReasonRefused, r.Reason)
}
