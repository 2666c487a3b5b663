package conformance

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// failAPI sets an error code in every response of the given API.
func failAPI(key kmsg.Key, code int16) mutant.Fault {
	return mutant.Fault{Keys: []kmsg.Key{key}, Response: func(c *mutant.Call) {
		switch resp := c.Response.(type) {
		case *kmsg.InitProducerIDResponse:
			resp.ErrorCode = code
			resp.ProducerID = -1
			resp.ProducerEpoch = -1
		case *kmsg.EndTxnResponse:
			resp.ErrorCode = code
		case *kmsg.AddPartitionsToTxnResponse:
			for i := range resp.Topics {
				for k := range resp.Topics[i].Partitions {
					resp.Topics[i].Partitions[k].ErrorCode = code
				}
			}
		case *kmsg.CreateTopicsResponse:
			resp.Topics[0].ErrorCode = code
		case *kmsg.ProduceResponse:
			p := &resp.Topics[0].Partitions[0]
			p.ErrorCode = code
			p.BaseOffset = -1
		case *kmsg.ListOffsetsResponse:
			p := &resp.Topics[0].Partitions[0]
			p.ErrorCode = code
			p.Offset = -1
		case *kmsg.FetchResponse:
			p := &resp.Topics[0].Partitions[0]
			p.ErrorCode = code
			p.HighWatermark = -1
			p.LastStableOffset = -1
			p.RecordBatches = nil
		}
	}}
}

// If the cluster advertises an API and then rejects it, the scenario must not be
// skipped as unsupported.
func TestRejectedAdvertisedAPIIsInconclusive(t *testing.T) {
	t.Parallel()
	for _, key := range []kmsg.Key{
		kmsg.InitProducerID, kmsg.EndTxn, kmsg.AddPartitionsToTxn, kmsg.CreateTopics, kmsg.Produce, kmsg.ListOffsets, kmsg.Fetch,
	} {
		for _, code := range []*kerr.Error{kerr.UnsupportedVersion, kerr.PolicyViolation, kerr.InvalidConfig} {
			t.Run(key.Name()+" "+code.Message, func(t *testing.T) {
				t.Parallel()
				r, report := runWithFault(t, failAPI(key, code.Code), nil, "A-01")
				require.Equal(t, Inconclusive, r.Outcome, "%s\n%s", r.Reason, formatFindings(r))
				require.Contains(t, r.Reason, code.Message)
				verdict := report.Judge(Terms{})
				require.Equal(t, []string{"A-01"}, verdict.Undecided)
				require.False(t, verdict.Judged())
			})
		}
	}
}

// An EndTxn that takes effect but returns an error verifies neither acknowledged
// commits nor fencing.
func TestUnacknowledgedCommitsAreInconclusive(t *testing.T) {
	t.Parallel()
	unknown := failAPI(kmsg.EndTxn, kerr.UnknownServerError.Code)
	r, _ := runWithFault(t, unknown, nil, "F-04")
	require.Equal(t, Inconclusive, r.Outcome, "%s\n%s", r.Reason, formatFindings(r))
	require.Contains(t, r.Reason, "commits were acknowledged; the last response was UNKNOWN_SERVER_ERROR")
}

// Commits that never take effect are trivially atomic, so they verify nothing.
func TestDroppedCommitsAreInconclusive(t *testing.T) {
	t.Parallel()
	lost := mutant.Fault{Keys: []kmsg.Key{kmsg.EndTxn}, Request: func(c *mutant.Call) {
		c.Response = c.Request.ResponseKind()
	}}
	r, _ := runWithFault(t, lost, nil, "M-09")
	require.Equal(t, Inconclusive, r.Outcome, "%s\n%s", r.Reason, formatFindings(r))
	require.Contains(t, r.Reason, "precondition not met: none of 3 commits from disconnected clients took effect")
}

// P-10 continues if the config of one topic is rejected, but an authorization
// failure skips the whole scenario.
func TestTopicAuthorizationFailureSkipsScenario(t *testing.T) {
	t.Parallel()
	for name, code := range map[string]int16{
		ReasonNotAuthorized: kerr.TopicAuthorizationFailed.Code,
		ReasonRefused:       kerr.InvalidConfig.Code,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			gzip := mutant.Fault{Keys: []kmsg.Key{kmsg.CreateTopics}, Response: func(c *mutant.Call) {
				for i, topic := range c.Request.(*kmsg.CreateTopicsRequest).Topics {
					if slices.ContainsFunc(topic.Configs, func(c kmsg.CreateTopicsRequestTopicConfig) bool { return *c.Value == "gzip" }) {
						c.Response.(*kmsg.CreateTopicsResponse).Topics[i].ErrorCode = code
					}
				}
			}}
			r := runProxied(t, gzip, "P-10").Results[0]
			if name == ReasonRefused {
				require.Equal(t, Pass, r.Outcome, r.Reason)
				require.Contains(t, r.Facts, "compression.type=gzip: "+ReasonRefused)
				return
			}
			require.Equal(t, Skip, r.Outcome, r.Reason)
			require.Equal(t, ReasonNotAuthorized, r.Reason)
		})
	}
}

// A broker may allow the largest transaction timeout. T-03 must pass even if it
// cannot read transaction.max.timeout.ms.
func TestMaxTransactionTimeoutMayBeAllowed(t *testing.T) {
	t.Parallel()
	config := kafkatest.Config{Fake: []kfake.Opt{
		kfake.BrokerConfigs(map[string]string{"transaction.max.timeout.ms": "2147483647"}),
	}}
	denied := mutant.Fault{Keys: []kmsg.Key{kmsg.DescribeConfigs}, Response: func(c *mutant.Call) {
		resp := c.Response.(*kmsg.DescribeConfigsResponse)
		for i := range resp.Resources {
			resp.Resources[i].ErrorCode = kerr.ClusterAuthorizationFailed.Code
			resp.Resources[i].Configs = nil
		}
	}}
	for name, fault := range map[string]mutant.Fault{"DescribeConfigs allowed": {}, "DescribeConfigs denied": denied} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, config, func(t *testing.T, c *kafkatest.Cluster) {
				r := runProxiedConfig(t, c, fault, Config{Select: []string{"T-03"}}).Results[0]
				require.Equal(t, Pass, r.Outcome, formatFindings(r))
				require.NotEmpty(t, r.Facts)
			})
		})
	}
}
