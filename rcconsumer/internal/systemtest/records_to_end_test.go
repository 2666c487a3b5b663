package systemtest

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The load takes seconds. Meanwhile a producer rewrites random keys at a fifth of the consumer's rate, the cleaner
// removes their earlier records, and the leader changes.
func TestRealLoadBesideTheCleanerLacksNoKey(t *testing.T) {
	const keys, valueBytes, bytesPerSecond = 2000, 10_000, 2_000_000
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 2, Private: true, Settings: map[string]string{"log.cleaner.backoff.ms": "100"}})
	config := kafkatest.BusyCleanerTopic()
	config.Replication = 2
	topic := c.Topic(t, config)
	producer := c.Client(t, kgo.DefaultProduceTopic(topic), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(50_000))
	write := func(key int) {
		producer.Produce(t.Context(), &kgo.Record{Key: []byte(strconv.Itoa(key)), Value: make([]byte, valueBytes)}, nil)
	}
	for key := range keys {
		write(key)
	}
	require.NoError(t, producer.Flush(t.Context()))

	ctx, stop := context.WithTimeout(t.Context(), 3*kafkatest.Timeout)
	var producing sync.WaitGroup
	defer producing.Wait()
	defer stop()
	producing.Go(func() {
		random := rand.New(rand.NewPCG(1, 1))
		for tick := time.Tick(5 * time.Second * valueBytes / bytesPerSecond); ctx.Err() == nil; <-tick {
			write(random.IntN(keys))
		}
	})

	link := testnet.NewLink(new(net.Dialer).DialContext)
	link.SetShape(testnet.Shape{Bandwidth: bytesPerSecond})
	consumer := rctest.NewConsumer(t, c, link.Option(), kgo.ConsumeTopics(topic), rcconsumer.PrefetchBytes(1<<20))
	cache, began := make(map[string]bool), time.Now()
	onlyLater := 0 // the keys whose first record the cleaner had removed
	changeLeader := sync.OnceFunc(func() { electOtherReplica(t, c, topic) })
	for r, err := range consumer.RecordsToEnd(ctx) {
		require.NoError(t, err)
		if r.Offset >= keys && !cache[string(r.Key)] {
			onlyLater++
		}
		cache[string(r.Key)] = true
		if len(cache) == keys/4 {
			changeLeader()
		}
	}
	t.Logf("%v; %d keys only from later records", time.Since(began), onlyLater)
	assert.Equal(t, keys, len(cache)) //nolint:testifylint // Len would print all keys
	assert.Positive(t, onlyLater, "the cleaner has not interfered")
}

func electOtherReplica(t *testing.T, c *kafkatest.Cluster, topic string) {
	old := c.Partition(t, topic, 0).Replicas
	c.Reassign(t, topic, 0, []int32{old[1], old[0]})
	kafkatest.Wait(t, "another leader", func(ctx context.Context) (string, bool) {
		_, err := c.Admin().ElectLeaders(ctx, kadm.ElectPreferredReplica, kadm.TopicsSet{topic: {0: {}}})
		leader := c.Partition(t, topic, 0).Leader
		return fmt.Sprint(err, leader), leader == old[1]
	})
}

// The second transaction has committed before the call, but lies beyond the LSO.
func TestRealRecordsToEndWaitsForAnOpenTransaction(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{})
	topic, openID := c.Topic(t, kafkatest.TopicConfig{}), kafkatest.Name(t)
	open := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: openID})
	open.Produce(t, topic, 0, kafkatest.Values("aborted"))
	later := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	later.Produce(t, topic, 0, kafkatest.Values("committed"))
	later.Commit(t)

	consumer := rctest.NewConsumer(t, c, kgo.ConsumeTopics(topic))
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	var last error
	for _, last = range consumer.RecordsToEnd(ctx) {
		t.Log(last)
	}
	require.ErrorIs(t, last, context.DeadlineExceeded)

	open.Abort(t)
	var values []string
	for r, err := range consumer.RecordsToEnd(t.Context()) {
		require.NoError(t, err)
		values = append(values, string(r.Value))
	}
	require.Equal(t, []string{"committed"}, values)
}

// The handler is slower than the producer, which stops after 16 s. So the cleaner replaces many unread records with ones beyond the end.
func TestRealSlowLoadBesideTheCleanerMatchesItsLedger(t *testing.T) {
	const keys, valueBytes = 1000, 10_000
	c := kafkatest.Real(t, kafkatest.Config{Settings: map[string]string{"log.cleaner.backoff.ms": "100"}})
	topic := c.Topic(t, kafkatest.BusyCleanerTopic())
	producer := c.Client(t, kgo.DefaultProduceTopic(topic), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(0))
	recordOf := func(key int) *kgo.Record {
		return &kgo.Record{Key: []byte(strconv.Itoa(key)), Value: make([]byte, valueBytes)}
	}
	ledger := make(map[string]int64) // as of the call
	for key := range keys {
		r, err := producer.ProduceSync(t.Context(), recordOf(key)).First()
		require.NoError(t, err)
		ledger[string(r.Key)] = r.Offset
	}

	var producing sync.WaitGroup
	defer producing.Wait()
	producing.Go(func() {
		random := rand.New(rand.NewPCG(1, 1))
		for began, tick := time.Now(), time.Tick(10*time.Millisecond); time.Since(began) < 16*time.Second; <-tick {
			for range 10 {
				producer.Produce(t.Context(), recordOf(random.IntN(2*keys)), nil) // the new keys make the log grow
			}
		}
	})

	consumer := rctest.NewConsumer(t, c, kgo.ConsumeTopics(topic), rcconsumer.PrefetchBytes(1<<20))
	cache, onlyLater := make(map[string]int64), 0
	for r, err := range consumer.RecordsToEnd(t.Context()) {
		require.NoError(t, err)
		_, existed := ledger[string(r.Key)]
		if _, known := cache[string(r.Key)]; existed && !known && r.Offset >= keys {
			onlyLater++
		}
		cache[string(r.Key)] = r.Offset
		time.Sleep(4 * time.Millisecond) // the handler
	}
	maps.DeleteFunc(ledger, func(key string, offset int64) bool {
		cached, known := cache[key]
		return known && cached >= offset
	})
	t.Logf("%d keys only from later records", onlyLater)
	require.Empty(t, slices.Collect(maps.Keys(ledger)), "wrong keys")
	require.Positive(t, onlyLater, "the cleaner has not interfered")
}

// The transaction begins during the load, and stays open.
func TestRealSlowLoadWaitsForNoLaterTransaction(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{})
	topic := c.Topic(t, kafkatest.TopicConfig{Config: map[string]string{"cleanup.policy": "compact"}})
	keyed := kafkatest.Batch{Records: []kafkatest.Record{{Key: []byte("a"), Value: []byte("1")}, {Key: []byte("b"), Value: []byte("2")}}}
	c.Produce(t, topic, 0, keyed)
	writer := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	ctx, cancel := context.WithTimeout(t.Context(), kafkatest.Timeout/2) // the transaction's timeout is later
	defer cancel()
	for r, err := range rctest.NewConsumer(t, c, kgo.ConsumeTopics(topic)).RecordsToEnd(ctx) {
		require.NoError(t, err)
		time.Sleep(time.Second) // the handler
		if r.Offset == 1 {
			writer.Produce(t, topic, 0, keyed)
		}
	}
	writer.Abort(t)
}

// The producers of 23 partitions are faster than the handler.
func TestRealBacklogIsLoadedBesideBusyPartitions(t *testing.T) {
	const partitions, backlog = 24, 10_000
	c := kafkatest.Real(t, kafkatest.Config{})
	topic := c.Topic(t, kafkatest.TopicConfig{Partitions: partitions})
	producer := c.Client(t, kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchMaxBytes(20_000),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	write := func(partition int32, records int) {
		for range records {
			producer.Produce(t.Context(), &kgo.Record{Partition: partition, Value: make([]byte, 1000)}, nil)
		}
	}
	write(0, backlog)
	require.NoError(t, producer.Flush(t.Context()))

	ctx, stop := context.WithTimeout(t.Context(), kafkatest.Timeout)
	var producing sync.WaitGroup
	defer producing.Wait()
	defer stop()
	producing.Go(func() {
		for tick := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-tick {
			for id := range int32(partitions - 1) {
				write(id+1, 3)
			}
		}
	})

	began, read, others := time.Now(), 0, 0
	for r, err := range rctest.NewConsumer(t, c, kgo.ConsumeTopics(topic)).RecordsToEnd(ctx) {
		require.NoError(t, err)
		if r.Partition > 0 {
			others++
		}
		read++
		if read%10 == 0 {
			time.Sleep(5 * time.Millisecond) // the handler
		}
	}
	t.Logf("%v, with %d records of the other partitions", time.Since(began), others)
	require.Less(t, others, backlog)
}
