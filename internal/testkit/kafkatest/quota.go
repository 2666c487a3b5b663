package kafkatest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ThrottleFetches makes each broker of a fake cluster withhold n Fetch responses before
// each one that it serves. As in Kafka, they have a throttle time and no partitions.
func (c *Cluster) ThrottleFetches(n int, throttle time.Duration) {
	fetches := map[int32]int{} // by broker
	c.fake.ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		c.fake.KeepControl()
		node := c.fake.CurrentNode()
		fetches[node]++
		resp := req.ResponseKind().(*kmsg.FetchResponse)
		resp.ThrottleMillis = int32(throttle.Milliseconds())
		return resp, nil, fetches[node]%(n+1) != 0
	})
}

// ClientWithQuota returns a new client ID that has a consumer_byte_rate on a real cluster.
func (c *Cluster) ClientWithQuota(t testing.TB, bytesPerSecond float64) string {
	t.Helper()
	return c.clientWithQuota(t, "consumer_byte_rate", bytesPerSecond)
}

// ClientWithProduceQuota is like ClientWithQuota for a producer_byte_rate.
func (c *Cluster) ClientWithProduceQuota(t testing.TB, bytesPerSecond float64) string {
	t.Helper()
	return c.clientWithQuota(t, "producer_byte_rate", bytesPerSecond)
}

// ClientWithRequestQuota is like ClientWithQuota for a request_percentage.
func (c *Cluster) ClientWithRequestQuota(t testing.TB, percentage float64) string {
	t.Helper()
	return c.clientWithQuota(t, "request_percentage", percentage)
}

func (c *Cluster) clientWithQuota(t testing.TB, key string, limit float64) string {
	t.Helper()
	id := Name(t)
	altered, err := c.admin.AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: &id}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: key, Value: limit}},
	}})
	require.NoError(t, err)
	require.NoError(t, altered[0].Err)
	Wait(t, "the quota of "+id, func(ctx context.Context) (string, bool) {
		described, err := c.admin.DescribeClientQuotas(ctx, true, []kadm.DescribeClientQuotaComponent{{Type: "client-id", MatchName: &id}})
		return fmt.Sprint(described, err), len(described) > 0
	})
	return id
}
