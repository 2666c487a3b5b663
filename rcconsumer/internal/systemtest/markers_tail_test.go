package systemtest

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// overlapUntilCleanup has each producer write to all partitions, and commit 100 ms later.
func overlapUntilCleanup(t *testing.T, c *kafkatest.Cluster, topic string, producers int, partitions int32) {
	const interval = 100 * time.Millisecond
	var running sync.WaitGroup
	for i := range producers {
		client := c.Client(t, kgo.TransactionalID(kafkatest.Name(t)), kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		running.Go(func() {
			time.Sleep(interval * time.Duration(i) / time.Duration(producers))
			for ctx := context.WithoutCancel(t.Context()); t.Context().Err() == nil; {
				var records []*kgo.Record
				for p := range partitions {
					records = append(records, &kgo.Record{Partition: p, Value: []byte("overlapping")})
				}
				assert.NoError(t, client.BeginTransaction())
				assert.NoError(t, client.ProduceSync(ctx, records...).FirstErr())
				time.Sleep(interval)
				assert.NoError(t, client.EndTransaction(ctx, kgo.TryCommit))
			}
		})
	}
	t.Cleanup(running.Wait)
}

func TestRealLoopToTheEndStopsBesideOverlappingTransactions(t *testing.T) {
	const partitions = 12
	c := kafkatest.Real(t, kafkatest.Config{})
	topic := c.Topic(t, kafkatest.TopicConfig{Partitions: partitions})
	overlapUntilCleanup(t, c, topic, 8, partitions)
	rctest.NewCollector(rctest.NewConsumer(t, c, consumeFrom(topic, 0, rctest.Exactly(0)))).PollTo(t, topic, 0, 100)

	var times []time.Duration
	for range 15 {
		began := time.Now()
		col := rctest.NewCollector(rctest.NewConsumer(t, c, kgo.ConsumeTopics(topic)))
		col.PollUntil(t, "the end of each partition", func() bool {
			lags := col.Consumer.Lag()
			return len(lags) == partitions && !slices.ContainsFunc(lags, func(l rcconsumer.PartitionLag) bool { return !l.CaughtUp() })
		})
		times = append(times, time.Since(began))
		col.Consumer.Close()
	}
	t.Log("the loops took", times)
}

// The consumer is at the end of the log when the producer's next transaction frees the LSO.
func TestRealUnwrittenMarkerAmongOverlappingTransactions(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Private: true, Control: true})
	if !c.SkipsMarkers() {
		t.Skip("this version writes the marker")
	}
	txn := &kafkatest.UnmarkedTxn{Quiet: true, NextCommits: true}
	c.LeaveUnmarked(t, c.Local().Node(2), txn)
	overlapUntilCleanup(t, c, txn.Topic, 4, kafkatest.UnmarkedPartitions)
	col := rctest.NewCollector(rctest.NewConsumer(t, c, kgo.ConsumeTopics(txn.Topic), kgo.WithLogger(new(rctest.WarningLog))))
	col.PollTo(t, txn.Topic, 1, 200)

	got := col.PollTo(t, txn.Topic, 0, txn.WriteNext(t)+1)
	require.Empty(t, col.Errors)
	require.False(t, slices.ContainsFunc(got, func(r rctest.LogRecord) bool { return strings.Contains(r.Value, "unmarked") }))
	require.True(t, slices.ContainsFunc(got, func(r rctest.LogRecord) bool { return r.Value == "0-next-b" }))

	byKgo := expectedLogOf(c, txn.Topic).kgoRead(t, 0, txn.Outcome.First, txn.Outcome.Last, kgo.ReadCommitted())
	require.Contains(t, byKgo[0].Value, "unmarked", "kgo returns the aborted record")
}

// One transaction has 120 MB, and the link 4 MB/s. Another begins after its first 2 MB, and may still be open.
func TestRealJobThatEndsAfterTenIdleSecondsAdvances(t *testing.T) {
	kafkatest.SkipIfSampling(t, "reads 120 MB at 4 MB/s")
	const batches, batchRecords, beforeLSO = 1200, 100, 20
	c := kafkatest.Real(t, kafkatest.Config{})
	batch := kafkatest.Values(slices.Repeat([]string{strings.Repeat("x", 1000)}, batchRecords)...)
	for name, staysOpen := range map[string]bool{"below the LSO": false, "beyond the LSO": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			topic := c.Topic(t, kafkatest.TopicConfig{})
			producer := func() *kafkatest.Producer {
				return c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t), Timeout: 5 * kafkatest.Timeout})
			}
			large, other := producer(), producer()
			for i := range batches {
				if i == beforeLSO {
					other.Produce(t, topic, 0, kafkatest.Values("other"))
				}
				large.Produce(t, topic, 0, batch)
			}
			large.Commit(t)
			if !staysOpen {
				other.Commit(t)
			}

			link := testnet.NewLink(new(net.Dialer).DialContext)
			link.SetShape(testnet.Shape{Bandwidth: 4_000_000})
			consumer := rctest.NewConsumer(t, c, kgo.ConsumeTopics(topic), link.Option())
			var longest time.Duration
			for returned, last := 0, time.Now(); returned <= batches*batchRecords; {
				n := rctest.Poll(consumer, time.Second).NumRecords()
				longest = max(longest, time.Since(last))
				require.Less(t, longest, 10*time.Second, "idle after %d records", returned)
				if n > 0 {
					last = time.Now()
				}
				returned += n
				if staysOpen && n > 0 && returned == beforeLSO*batchRecords {
					other.Commit(t)
				}
			}
			t.Logf("the longest pause: %v; %d MB downloaded", longest, link.Traffic().ResponseBytes/1e6)
		})
	}
}
