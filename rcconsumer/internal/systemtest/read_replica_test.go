package systemtest

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// brokerTraffic tallies Fetch response bytes and records per broker.
type brokerTraffic struct {
	mu      sync.Mutex
	bytes   map[int32]int
	records map[int32]int
	first   map[int32]time.Time // time of each broker's first response
}

func (bt *brokerTraffic) OnBrokerRead(b kgo.BrokerMetadata, key int16, n int, _, _ time.Duration, _ error) {
	if key == int16(kmsg.Fetch) {
		bt.locked(func() {
			bt.bytes[b.NodeID] += n
			if bt.first[b.NodeID].IsZero() {
				bt.first[b.NodeID] = time.Now()
			}
		})
	}
}

func (bt *brokerTraffic) OnFetchBatchRead(b kgo.BrokerMetadata, _ string, _ int32, m kgo.FetchBatchMetrics) {
	bt.locked(func() { bt.records[b.NodeID] += m.NumRecords })
}

func (bt *brokerTraffic) locked(fn func()) {
	bt.mu.Lock()
	defer bt.mu.Unlock()
	if bt.bytes == nil {
		bt.bytes = map[int32]int{}
		bt.records = map[int32]int{}
		bt.first = map[int32]time.Time{}
	}
	fn()
}

// reset returns and clears the totals.
func (bt *brokerTraffic) reset() (bytes, records map[int32]int) {
	bt.locked(func() {
		bytes = maps.Clone(bt.bytes)
		records = maps.Clone(bt.records)
		clear(bt.bytes)
		clear(bt.records)
		clear(bt.first)
	})
	return bytes, records
}

// recordsFrom returns the number of records from node and from all other brokers.
func (bt *brokerTraffic) recordsFrom(node int32) (from, others int) {
	bt.locked(func() {
		for id, n := range bt.records {
			if id == node {
				from += n
			} else {
				others += n
			}
		}
	})
	return from, others
}

// Source: KIP-392.
func TestRealFetchFromFollowerInRack(t *testing.T) {
	checkGoroutineLeaks(t)
	cluster := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Racks: []string{"a", "b", "c"}, Control: true, Private: true})
	sameRack := cluster.Local().Node(1) // leads a third of the partitions
	var traffic brokerTraffic
	consumeDuringFault(t, cluster, func(t *testing.T, l *expectedLog, col *rctest.Collector) {
		traffic.reset()
		col.PollUntil(t, "records from the same-rack broker", func() bool { from, _ := traffic.recordsFrom(sameRack.ID()); return from > 500 })
		bytes, records := traffic.reset()
		t.Logf("all brokers up: bytes %v, records %v by broker", bytes, records)
		require.Greater(t, records[sameRack.ID()], 9*(records[1]+records[3]), "over 90 percent of the records must come from the same rack")
		require.Greater(t, bytes[sameRack.ID()], bytes[1]+bytes[3])

		far := slices.IndexFunc([]int32{0, 1, 2}, func(p int32) bool {
			return l.c.WaitLeader(t, l.topic, p, kafkatest.AnyLeader) != sameRack.ID()
		})
		leader := l.c.WaitLeader(t, l.topic, int32(far), kafkatest.AnyLeader)
		require.NoError(t, sameRack.Kill())
		killed := time.Now()
		traffic.reset()
		before := col.Total()
		col.PollUntil(t, "records from the leaders", func() bool { _, others := traffic.recordsFrom(sameRack.ID()); return others > 100 })
		var respondedAt time.Time
		traffic.locked(func() { respondedAt = traffic.first[leader] })
		t.Logf("broker %d responded %v after the follower was killed", leader, respondedAt.Sub(killed))
		require.WithinRange(t, respondedAt, killed, killed.Add(5*time.Second))
		t.Logf("100 records from the leaders %v after the follower was killed, %d read", time.Since(killed), col.Total()-before)
		require.NoError(t, sameRack.Start(t.Context()))
		for p := range int32(loadedPartitions + 1) {
			l.c.WaitISR(t, l.topic, p, 1, 2, 3)
		}
		traffic.reset()
		started := time.Now()
		col.PollUntil(t, fmt.Sprintf("records from restarted broker %d", sameRack.ID()), func() bool { from, _ := traffic.recordsFrom(sameRack.ID()); return from > 300 })
		bytes, records = traffic.reset()
		t.Logf("%v after the restart: bytes %v, records %v by broker", time.Since(started), bytes, records)
	}, kgo.Rack("b"), kgo.WithHooks(&traffic))
}
