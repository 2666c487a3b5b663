package audit_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestBytesCountEveryResponse(t *testing.T) {
	for _, replicas := range []bool{false, true} {
		kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
			var received atomic.Int64
			options := audit.Options{Replicas: replicas, OnResponse: func(_ context.Context, n int) { received.Add(int64(n)) }}
			result := audit.Run(t.Context(), c.Client(t), whole(replicate(longAbort).serve(t, c)), options)[0]
			require.Positive(t, result.Bytes)
			require.Equal(t, received.Load(), result.Bytes)
		})
	}
}

func TestFindingNamesTheOnlyAffectedFilter(t *testing.T) {
	observed := func(aborted ...abortedTxn) string {
		r := replicate(longAbort)
		r.brokers[0].aborted = aborted
		return r.audit(t, false, 0, 10).Findings[0].Observed
	}
	require.Contains(t, observed(abortedTxn{7, 2, 6}, abortedTxn{7, 3, 6}), "only clients that filter like kgo and librdkafka")
	require.NotContains(t, observed(), "only clients")
}

// Broker 0 leaks in partition 0, and loses the lead while partition 1 is audited.
func TestLeaderIsThatAtTheEnd(t *testing.T) {
	for _, replicas := range []bool{false, true} {
		kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
			r := replicate(longAbort)
			r.partitions = 2
			r.brokers[0].aborted = nil
			r.fetch = func(node int32, req *kmsg.FetchRequest) partition {
				if req.Topics[0].Partitions[0].Partition == 1 && r.leader == 0 {
					r.elect(2)
				}
				return r.brokers[node].fetch(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
			}
			topic := r.serve(t, c)
			windows := []audit.Window{{Topic: topic, Until: 10}, {Topic: topic, Partition: 1, Until: 10}}
			result := audit.Run(t.Context(), c.Client(t), windows, audit.Options{Replicas: replicas, Parallel: 1})[0]
			require.Equal(t, "U3 0@2", outline(result))
			require.Equal(t, new(int32(2)), result.Leader)
		})
	}
}
