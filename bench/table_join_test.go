package bench

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rctable"
	"example.com/readcommitted/rcworker"
)

const (
	joinKeys, joinOrders = 1000, 200_000
	joinTime             = 15 * time.Second
)

// BenchmarkTableJoin gives the rate at which 64 handlers of 5 ms join a backlog with a table, whose writer has transactions
// of 1 s. It includes the first wait for such a transaction.
func BenchmarkTableJoin(b *testing.B) {
	c := kafkatest.Real(b, kafkatest.Config{})
	prices, orders := c.Topic(b, kafkatest.TopicConfig{Partitions: 6}), c.Topic(b, kafkatest.TopicConfig{Partitions: 6})
	producer := c.Client(b)
	for topic, count := range map[string]int{prices: joinKeys, orders: joinOrders} {
		for i := range count {
			producer.Produce(b.Context(), &kgo.Record{Topic: topic, Key: fmt.Append(nil, i%joinKeys), Value: []byte("1")}, func(_ *kgo.Record, err error) { assert.NoError(b, err) })
		}
	}
	require.NoError(b, producer.Flush(b.Context()))

	writer := c.Producer(b, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(b)})
	ctx, stop := context.WithCancel(b.Context())
	var writing sync.WaitGroup
	defer writing.Wait()
	defer stop()
	writing.Go(func() {
		for ctx.Err() == nil {
			writer.Produce(b, prices, 0, kafkatest.Batch{Records: []kafkatest.Record{{Key: []byte("offer"), Value: []byte("1")}}})
			contexts.Sleep(ctx, time.Second)
			writer.Commit(b)
		}
	})

	table, err := rctable.Open(b.Context(), prices, func(r *kgo.Record) (string, error) { return string(r.Value), nil }, c.Options()...)
	require.NoError(b, err)
	defer table.Close()
	with := func(name string, sync func(context.Context) error) contender {
		return contender{name, func() float64 { return joinRate(b, c, orders, table, sync) }}
	}
	compareRounds(b, "records/s", with("Get", func(context.Context) error { return nil }), with("SyncToInput", table.SyncToInput), with("Sync", table.Sync))
}

// joinRate counts the orders that a new group handles in joinTime from its first call.
func joinRate(b *testing.B, c *kafkatest.Cluster, orders string, table *rctable.Table[string], syncTable func(context.Context) error) float64 {
	ctx, stop := context.WithCancel(b.Context())
	defer stop()
	var handled atomic.Int64
	begin := sync.OnceFunc(func() { time.AfterFunc(joinTime, stop) })
	w, err := rcworker.New(rcworker.Config{Concurrency: 64, Handle: func(call context.Context, r *kgo.Record) error {
		begin()
		if ctx.Err() != nil { // the drain need not wait
			return nil
		}
		if err := syncTable(call); err != nil {
			return err
		}
		_, found, err := table.Get(string(r.Key))
		assert.True(b, found)
		if contexts.Sleep(ctx, 5*time.Millisecond) {
			handled.Add(1)
		}
		return err
	}}, append(c.Options(), kgo.ConsumerGroup(kafkatest.Name(b)), kgo.ConsumeTopics(orders))...)
	require.NoError(b, err)
	require.NoError(b, w.Run(ctx))
	require.Less(b, handled.Load(), int64(joinOrders), "the backlog has lasted")
	return float64(handled.Load()) / joinTime.Seconds()
}
