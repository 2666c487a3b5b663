package main

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
)

// burstLoad gives each topic three producers, which each commit one input a second. One input in 200 first aborts ten times.
type burstLoad struct {
	cluster *kafkatest.Cluster
	paused  sync.RWMutex // each input holds the read lock

	mu      sync.Mutex
	aborted []abortedRecord
}

// abortedRecord is in partition 0. Its fields are those of rcc consume -J.
type abortedRecord struct {
	Topic    string `json:"topic"`
	Offset   int64  `json:"offset"`
	Producer int64  `json:"producer_id"`
}

// startBurstLoad returns once each producer has had a burst, and writes until the test ends.
func startBurstLoad(t *testing.T, c *kafkatest.Cluster, topics []string) *burstLoad {
	l, seed := &burstLoad{cluster: c}, testseed.Add(t, 0)
	var writers sync.WaitGroup
	for i, topic := range slices.Repeat(topics, 3) {
		client := c.Client(t, kgo.TransactionalID(kafkatest.Name(t)), kgo.DefaultProduceTopic(topic), kgo.ProducerLinger(0),
			kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MetadataMinAge(time.Second))
		require.NoError(t, l.writeInput(t.Context(), client, true))
		random := rand.New(rand.NewPCG(seed, uint64(i)))
		writers.Go(func() {
			for ctx, tick := t.Context(), time.Tick(time.Second); ctx.Err() == nil; <-tick {
				if err := l.writeInput(ctx, client, random.IntN(200) == 0); err != nil && ctx.Err() == nil {
					t.Errorf("producer %d: %v", i, err)
					return
				}
			}
		})
	}
	t.Cleanup(writers.Wait)
	return l
}

func (l *burstLoad) writeInput(ctx context.Context, client *kgo.Client, burst bool) error {
	l.paused.RLock()
	defer l.paused.RUnlock()
	for attempt := 0; ; attempt++ {
		commit, r := !burst || attempt == 10, kgo.KeySliceRecord([]byte("order"), make([]byte, 3000))
		if err := client.BeginTransaction(); err != nil {
			return err
		}
		if err := client.ProduceSync(ctx, r).FirstErr(); err != nil {
			return err
		}
		if err := client.EndTransaction(ctx, kgo.TransactionEndTry(commit)); err != nil || commit {
			return err
		}
		l.mu.Lock()
		l.aborted = append(l.aborted, abortedRecord{r.Topic, r.Offset, r.ProducerID})
		l.mu.Unlock()
	}
}

func (l *burstLoad) abortedRecords() []abortedRecord {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.aborted)
}

// leaks returns the aborted records that a leader serves without listing their transaction. It uses no code of rcc.
func (l *burstLoad) leaks(t *testing.T) []abortedRecord {
	return slices.DeleteFunc(l.abortedRecords(), func(r abortedRecord) bool {
		p := l.cluster.FetchPartition(t, kafkatest.FetchSpec{Topic: r.Topic, Offset: r.Offset, Isolation: kafkatest.ReadCommitted, PartitionMaxBytes: 1})
		require.Zero(t, p.ErrorCode)
		return r.Offset >= p.LastStableOffset || slices.ContainsFunc(p.AbortedTransactions, func(a kmsg.FetchResponseTopicPartitionAbortedTransaction) bool {
			return a.ProducerID == r.Producer && a.FirstOffset <= r.Offset
		})
	})
}
