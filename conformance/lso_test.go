package conformance

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// A broker that never wakes a delayed fetch still responds after MaxWait, so
// scaled timeouts must stay below MaxWait.
func TestMissedFetchWakeupDetectedWithLongTimeouts(t *testing.T) {
	t.Parallel()
	for _, id := range []string{"L-07", "L-08"} {
		t.Run(id, func(t *testing.T) {
			t.Parallel()
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				proxy := harnesstest.NewProxy(t, c, mutantFault(t, 19))
				run, err := connect(t.Context(), Config{Options: proxy.Options(), RunID: harnesstest.RunID(t), Slow: 5}.withDefaults())
				require.NoError(t, err)
				defer run.Close()
				r := runAttempt(t, run, id, 1)
				require.Equal(t, Fail, r.Outcome, "%s\n%s", r.Reason, formatFindings(r))
			})
		})
	}
}

// throttling returns an empty response to every third Fetch, like a broker that
// enforces a quota.
func throttling() mutant.Fault {
	fetches := 0
	return mutant.Fault{
		Keys: []kmsg.Key{kmsg.Fetch},
		Request: func(c *mutant.Call) {
			fetches++
			if fetches%3 == 0 {
				c.Response = harnesstest.ThrottledFetchResponse(50, c.Request.(*kmsg.FetchRequest))
			}
		},
	}
}

// delayResponses delays every response of the given APIs.
func delayResponses(delay time.Duration, keys ...kmsg.Key) mutant.Fault {
	return mutant.Fault{Keys: keys, Response: func(*mutant.Call) { time.Sleep(delay) }}
}

// laggingLSO delays each LSO advance and withholds records at or above the
// delayed LSO.
func laggingLSO(delay time.Duration) mutant.Fault {
	type seen struct {
		lso int64
		at  time.Time
	}
	known := map[string][]seen{}
	return mutant.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Response: func(c *mutant.Call) {
		if c.Request.(*kmsg.FetchRequest).IsolationLevel != model.ReadCommitted {
			return
		}
		topics := c.Response.(*kmsg.FetchResponse).Topics
		for i := range topics {
			name := topics[i].Topic + string(topics[i].TopicID[:])
			for k := range topics[i].Partitions {
				p := &topics[i].Partitions[k]
				known[name] = append(known[name], seen{p.LastStableOffset, time.Now()})
				p.LastStableOffset = known[name][0].lso
				for _, s := range known[name] {
					if time.Since(s.at) >= delay {
						p.LastStableOffset = max(p.LastStableOffset, s.lso)
					}
				}
				batches, _, _ := model.Parse(p.RecordBatches)
				p.RecordBatches = nil
				for _, b := range batches {
					if b.Last < p.LastStableOffset {
						p.RecordBatches = append(p.RecordBatches, b.Raw...)
					}
				}
			}
		}
	}}
}

// Throttling, latency and an LSO that advances asynchronously are all legal.
func TestSlowAndThrottledClustersPass(t *testing.T) {
	kafkatest.SkipIfShort(t, "runs many scenarios")
	t.Parallel()
	few := []string{"L-02", "L-07", "L-14"}
	for _, c := range []struct {
		name      string
		fault     mutant.Fault
		scenarios []string
	}{
		{"throttling", throttling(), []string{"L-01", "L-02", "L-04", "L-05", "L-06", "L-07", "L-08", "L-09", "L-10", "L-12", "L-14"}},
		{"lagging LSO", laggingLSO(200 * time.Millisecond), []string{"L-01", "L-02", "L-03", "L-04", "L-05", "L-06", "L-07", "L-08", "L-10", "L-12", "L-14"}},
		{"slow Fetch and ListOffsets", delayResponses(20*time.Millisecond, kmsg.Fetch, kmsg.ListOffsets), few},
		{"slow EndTxn", delayResponses(200*time.Millisecond, kmsg.EndTxn), few},
	} {
		t.Run(c.name, func(t *testing.T) {
			report := runProxied(t, c.fault, c.scenarios...)
			for _, r := range report.Results {
				require.Equal(t, Pass, r.Outcome, "%s: %s\n%s", r.ID, r.Reason, formatFindings(r))
			}
		})
	}
}

func TestTransactionThatNeverCompletesFails(t *testing.T) {
	t.Parallel()
	r, _ := runWithFault(t, mutantFault(t, 37), func(c *Config) { c.assertionsOnly = true }, "L-04")
	require.Equal(t, Fail, r.Outcome, "%s\n%s", r.Reason, formatFindings(r))
}

func TestFindingsReportScaledTimeout(t *testing.T) {
	t.Parallel()
	editPartitions := func(edit func(*kmsg.FetchResponseTopicPartition)) mutant.Fault {
		return fetchEditor(func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) { eachPartition(resp, edit) }).fault()
	}
	stuckHighWatermark := editPartitions(func(p *kmsg.FetchResponseTopicPartition) { p.HighWatermark = 0 })
	stuckLSO := editPartitions(func(p *kmsg.FetchResponseTopicPartition) { p.LastStableOffset = p.LogStartOffset })
	droppedEndTxn := mutant.Fault{Keys: []kmsg.Key{kmsg.EndTxn}, Request: func(c *mutant.Call) { c.Response = c.Request.ResponseKind() }}
	for _, test := range []struct {
		name     string
		fault    mutant.Fault
		id, want string
	}{
		{"high watermark", stuckHighWatermark, "S-06", "covering the acknowledged records, within 30s"},
		{"marker", droppedEndTxn, "A-01", "of an ended transaction within 30s"},
		{"marker without records", droppedEndTxn, "L-10", "none within 30s"},
		{"LSO after load", stuckLSO, "L-11", "LSO below the high watermark after 30s"},
		{"LSO after DeleteRecords", stuckLSO, "S-06", "LSO below the high watermark after 30s"},
	} {
		t.Run(test.name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{Latency: 20 * time.Millisecond}, func(t *testing.T, c *kafkatest.Cluster) {
				proxy := harnesstest.NewProxy(t, c, test.fault)
				run, err := connect(t.Context(), Config{Options: proxy.Options(), RunID: harnesstest.RunID(t), Slow: 3, assertionsOnly: true}.withDefaults())
				require.NoError(t, err)
				defer run.Close()
				r := runAttempt(t, run, test.id, 1)
				require.Contains(t, formatFindings(r), test.want, r.Reason)
			})
		})
	}
}
