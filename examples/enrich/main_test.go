//go:build linux

package main

import (
	"fmt"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
)

func TestMain(m *testing.M) { servicetest.Main(m, main) }

func TestEachOrderGetsTheValuesOfItsTime(t *testing.T) {
	servicetest.EachCluster(t, []string{"orders", "orders.dead", "enriched", "articles", "rates"}, func(t *testing.T, c *kafkatest.Cluster) {
		set := func(topic, key string, value []byte) {
			c.Produce(t, topic, 0, kafkatest.Batch{Records: []kafkatest.Record{{Key: []byte(key), Value: value}}})
		}
		drink := func(cents int) []byte { return fmt.Appendf(nil, `{"cents": %d, "category": "drinks"}`, cents) }
		order := func() {
			c.Produce(t, "orders", 0, kafkatest.Values(`{"article": "tea", "currency": "CHF"}`))
			servicetest.AwaitNoLag(t, c, "enricher", "orders")
		}
		set("articles", "tea", drink(300))
		set("articles", "milk", drink(100))
		set("rates", "CHF", []byte("2"))
		c.Produce(t, "orders", 0, kafkatest.Values("malformed"))
		p := servicetest.Start(t, "BROKER="+c.Addrs()[0], "LISTEN=127.0.0.1:0")
		order()

		set("articles", "tea", drink(400))
		set("articles", "milk", nil)
		set("articles", "juice", drink(200))
		order()

		set("rates", "JPY", []byte("malformed"))
		p.AwaitPage("/healthz", "table rates: decode has rejected 1 keys")
		p.AwaitPage("/metrics", `rcconsumer_health_cause_resources{cause="table_undecodable",table="rates"} 1`)
		p.AwaitPage("/metrics", `result="dead_lettered"} 1`)
		p.Stop()
		require.Equal(t, []string{
			`{"article":"tea","currency":"CHF","cents":600,"similar":["milk"]}`,
			`{"article":"tea","currency":"CHF","cents":800,"similar":["juice"]}`,
		}, servicetest.Values(t, c, "enriched"))
	})
}

func TestServesLivenessWhileItsTablesLoad(t *testing.T) {
	silentBroker, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer silentBroker.Close()
	p := servicetest.Start(t, "BROKER="+silentBroker.Addr().String(), "LISTEN=127.0.0.1:0")
	p.AwaitPage("/healthz?live=1", `"ready":false,"live":true`)
}
