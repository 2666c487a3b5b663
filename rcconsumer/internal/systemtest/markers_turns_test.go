package systemtest

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// All records of each partition wait for the abort marker of a killed producer. No assignment lasts for a whole wait, so
// records come only if the next assignment goes on with the same wait. The first response of all partitions leaves no time
// for a second. Sizes and the link are a tenth of the usual.
func TestRealFrequentRebalancesEndOneWait(t *testing.T) {
	kafkatest.SkipIfSampling(t, "writes 180 MB, and waits for several rebalances")
	const partitions, batches, rebalanceEvery = 44, 80, 5 * time.Second
	c := kafkatest.Real(t, kafkatest.Config{})
	topic, killedID := c.Topic(t, kafkatest.TopicConfig{Partitions: partitions}), kafkatest.Name(t)
	killed := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: killedID, Timeout: 5 * kafkatest.Timeout})
	other := c.Producer(t, kafkatest.ProducerConfig{})
	for p := range int32(partitions) {
		killed.Produce(t, topic, p, kafkatest.Values("aborted"))
		for range batches {
			other.Produce(t, topic, p, kafkatest.Values(strings.Repeat("x", 50_000)))
		}
	}
	c.Fence(t, killedID)
	for p := range int32(partitions) {
		c.WaitLSO(t, topic, p, batches+2)
	}

	link := testnet.NewLink(new(net.Dialer).DialContext)
	link.SetShape(testnet.Shape{Bandwidth: 1_000_000})
	var assignments atomic.Int32
	consumer := rctest.NewConsumer(t, c, link.Option(), kgo.ConsumeTopics(topic), kgo.ConsumerGroup(kafkatest.Name(t)),
		kgo.Balancers(kgo.RangeBalancer()), rcconsumer.OnPartitionsAssigned(func(context.Context, *rcconsumer.Consumer, map[string][]int32) { assignments.Add(1) }),
		rcconsumer.BufferBytes(13<<20), kgo.FetchMaxPartitionBytes(100_000), kgo.FetchMaxBytes(5<<20), rcconsumer.ReplicaFetchBytes(100_000))
	began := time.Now()
	var records []*kgo.Record
	for rebalanceAt := began.Add(rebalanceEvery); len(records) == 0; {
		require.Less(t, time.Since(began), 5*rebalanceEvery, "no record in %d assignments; one wait needs three", assignments.Load())
		if time.Now().After(rebalanceAt) {
			consumer.ForceRebalance()
			rebalanceAt = rebalanceAt.Add(rebalanceEvery)
		}
		fetches := rctest.Poll(consumer, time.Until(rebalanceAt))
		if !rctest.TimedOut(fetches) {
			require.NoError(t, fetches.Err())
		}
		records = fetches.Records()
	}
	t.Logf("the first record: after %v, in assignment %d", time.Since(began), assignments.Load())
	require.EqualValues(t, 1, records[0].Offset)
	require.Greater(t, assignments.Load(), int32(1), "no rebalance has interrupted the wait")
}

// The first transaction waits for its marker, below an LSO that is then less than a second old. That LSO must not count
// as the end while the second transaction waits.
func TestRealCaughtUpAwaitsALargeCommit(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{})
	topic := c.Topic(t, kafkatest.TopicConfig{})
	producer := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	write := func(records int) (end int64) {
		for batch := range slices.Chunk(slices.Repeat([]string{strings.Repeat("x", 100_000)}, records), 5) {
			end = producer.Produce(t, topic, 0, kafkatest.Values(batch...)) + int64(len(batch))
		}
		return end
	}
	write(30)
	producer.Commit(t)
	end := write(200) + 1 // in advance, so that only its commit falls within that second

	link := testnet.NewLink(new(net.Dialer).DialContext)
	link.SetShape(testnet.Shape{Bandwidth: 50_000_000})
	consumer := rctest.NewConsumer(t, c, consumeFrom(topic, 0, rctest.Exactly(0)), link.Option())
	records := len(rctest.Read(t, consumer, 30))
	producer.Commit(t)
	rctest.Eventually(t, "the commit marker", func() bool {
		pos, _ := consumer.Position(topic, 0)
		return pos.HighWatermark >= end
	})
	rctest.Eventually(t, "a part of the second transaction", func() bool { return consumer.Stats()[topic][0].FetchedBytes > 6_000_000 })

	rctest.EventuallyWithin(t, kafkatest.Timeout, "the end", func() bool {
		records += rctest.Poll(consumer, 10*time.Millisecond).NumRecords()
		pos, _ := consumer.Position(topic, 0)
		return pos.CaughtUp()
	})
	require.Equal(t, 230, records)
}
