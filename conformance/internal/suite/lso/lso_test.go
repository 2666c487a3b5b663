package lso

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/mutant"
)

// electionFault simulates a leader election after the first Fetch response with a high
// watermark of 5. The new leader initially reports a lower high watermark.
type electionFault struct {
	noElection      bool  // lower the high watermark without an election
	maxFetchVersion int16 // maximum Fetch version; 0 means no limit
	noEpochs        bool  // Metadata responses omit leader epochs
	notLeaderOnce   bool  // fail one request with NOT_LEADER_OR_FOLLOWER after the election
	lag             int   // number of responses with the lower high watermark
	losesData       bool  // the high watermark never recovers

	epoch int32
	moved bool
}

func (m *electionFault) fault() mutant.Fault {
	return mutant.Fault{
		Keys:    []kmsg.Key{kmsg.ApiVersions, kmsg.Metadata, kmsg.Fetch, kmsg.ListOffsets},
		Request: m.request, Response: m.response,
	}
}

// request rejects requests with a stale leader epoch, as a broker does.
func (m *electionFault) request(c *mutant.Call) {
	switch req := c.Request.(type) {
	case *kmsg.FetchRequest:
		p := &req.Topics[0].Partitions[0]
		if code := m.errorCode(p.CurrentLeaderEpoch, req.Version >= 9); code != 0 {
			resp := req.ResponseKind().(*kmsg.FetchResponse)
			topic := kmsg.NewFetchResponseTopic()
			topic.Topic = req.Topics[0].Topic
			topic.TopicID = req.Topics[0].TopicID
			rp := kmsg.NewFetchResponseTopicPartition()
			rp.ErrorCode = code
			topic.Partitions = append(topic.Partitions, rp)
			resp.Topics = append(resp.Topics, topic)
			c.Response = resp
		}
		p.CurrentLeaderEpoch = -1
	case *kmsg.ListOffsetsRequest:
		p := &req.Topics[0].Partitions[0]
		if code := m.errorCode(p.CurrentLeaderEpoch, req.Version >= 4); code != 0 {
			resp := req.ResponseKind().(*kmsg.ListOffsetsResponse)
			topic := kmsg.NewListOffsetsResponseTopic()
			topic.Topic = req.Topics[0].Topic
			rp := kmsg.NewListOffsetsResponseTopicPartition()
			rp.ErrorCode = code
			topic.Partitions = append(topic.Partitions, rp)
			resp.Topics = append(resp.Topics, topic)
			c.Response = resp
		}
		p.CurrentLeaderEpoch = -1
	}
}

func (m *electionFault) errorCode(epoch int32, hasEpoch bool) int16 {
	switch {
	case hasEpoch && epoch >= 0 && epoch < m.epoch:
		return kerr.FencedLeaderEpoch.Code
	case m.moved && m.notLeaderOnce:
		m.notLeaderOnce = false
		return kerr.NotLeaderForPartition.Code
	}
	return 0
}

func (m *electionFault) response(c *mutant.Call) {
	switch resp := c.Response.(type) {
	case *kmsg.ApiVersionsResponse:
		for i := range resp.ApiKeys {
			if k := &resp.ApiKeys[i]; k.ApiKey == kmsg.Fetch.Int16() && m.maxFetchVersion > 0 {
				k.MaxVersion = m.maxFetchVersion
			}
		}
	case *kmsg.MetadataResponse:
		for i := range resp.Topics {
			for k := range resp.Topics[i].Partitions {
				resp.Topics[i].Partitions[k].LeaderEpoch = m.epoch
				if m.noEpochs {
					resp.Topics[i].Partitions[k].LeaderEpoch = -1
				}
			}
		}
	case *kmsg.FetchResponse:
		if p := &resp.Topics[0].Partitions[0]; p.ErrorCode == 0 {
			m.rewritePartition(p)
		}
	}
}

func (m *electionFault) rewritePartition(p *kmsg.FetchResponseTopicPartition) {
	switch {
	case m.moved && (m.lag > 0 || m.losesData):
		m.lag--
		p.HighWatermark = 3
		p.LastStableOffset = min(p.LastStableOffset, p.HighWatermark)
	case !m.moved && p.HighWatermark == 5:
		m.moved = true
		if !m.noElection {
			m.epoch += 2
		}
	}
}

// The high watermark may drop briefly after an election, even if the same broker
// is re-elected. No scenario or invariant may report that as a failure.
func TestHighWatermarkMayLagAfterElection(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name         string
		m            electionFault
		singleBroker bool
		want         harness.Outcome
		reason       string
	}{
		{"fenced leader epoch", electionFault{lag: 2}, false, harness.Pass, ""},
		{"not-leader error", electionFault{lag: 2, notLeaderOnce: true}, false, harness.Pass, ""},
		{"old Fetch version without leader epoch", electionFault{lag: 2, maxFetchVersion: 8}, false, harness.Inconclusive, "the leader may have changed"},
		{"no leader epochs", electionFault{lag: 2, noEpochs: true}, false, harness.Inconclusive, "the leader may have changed"},
		{"no leader epochs, single broker", electionFault{lag: 2, noEpochs: true, noElection: true}, true, harness.Fail, ""},
		{"same leader and epoch", electionFault{lag: 2, noElection: true}, false, harness.Fail, ""},
		{"same leader according to Metadata", electionFault{lag: 2, noElection: true, maxFetchVersion: 8}, false, harness.Fail, ""},
		{"acknowledged records lost", electionFault{losesData: true}, false, harness.Fail, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			brokers := 3
			if test.singleBroker {
				brokers = 1
			}
			m := test.m
			r, _ := harnesstest.RunWithFaultOnBrokers(t, brokers, m.fault(), nil, harnesstest.NewCase(openTxnBlocksLSO))
			require.True(t, m.moved)
			require.Equal(t, test.want, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
			require.Contains(t, r.Reason, test.reason)
		})
	}
}

// A throttle time can outlast the whole run. The wait must end when the scenario
// times out or the run is interrupted.
func TestScenarioTimeoutCancelsThrottledFetch(t *testing.T) {
	t.Parallel()
	throttleLongPoll := mutant.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Request: func(c *mutant.Call) {
		if req := c.Request.(*kmsg.FetchRequest); req.MaxWaitMillis == int32(minLongPollWait.Milliseconds()) {
			c.Response = harnesstest.ThrottledFetchResponse(math.MaxInt32, req)
		}
	}}
	for name, body := range map[string]func(*harness.T) bool{"L-07": longPollWokenByEnd, "L-08": longPollWokenByAbort} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := harnesstest.NewCase(func(t *harness.T) { retryUntilWoken(t, body) })
			s.Limit = 10 * time.Second
			r, _ := harnesstest.RunWithFault(t, throttleLongPoll, nil, s)
			require.Equal(t, harness.Inconclusive, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
			require.Contains(t, r.Reason, "waiting for a Fetch response")
			require.Less(t, r.Duration, time.Minute)
		})
	}
}
