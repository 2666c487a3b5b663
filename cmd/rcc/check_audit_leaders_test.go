package main

import (
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
)

// writeAbortRuns writes n transactions of one record to each topic, from three producers.
// Once in each period of transactions, one of them aborts six in a row.
func writeAbortRuns(t *testing.T, c *kafkatest.Cluster, topics []string, n, period int) {
	t.Helper()
	seed := testseed.Add(t, 0)
	var writers sync.WaitGroup
	for i, topic := range topics {
		var clients [3]*kgo.Client
		for k := range clients {
			clients[k] = c.Client(t, kgo.TransactionalID(kafkatest.Name(t)), kgo.DefaultProduceTopic(topic), kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()))
		}
		random := rand.New(rand.NewPCG(seed, uint64(n+i)))
		writers.Go(func() {
			first := random.IntN(period / 2)
			for k := range n {
				client, end := clients[random.IntN(3)], kgo.TryCommit
				if first <= k%period && k%period < first+6 {
					client = clients[0]
					end = kgo.TryAbort
				}
				if !assert.NoError(t, client.BeginTransaction()) ||
					!assert.NoError(t, client.ProduceSync(t.Context(), kgo.SliceRecord(make([]byte, 1000))).FirstErr()) ||
					!assert.NoError(t, client.EndTransaction(t.Context(), end)) {
					return
				}
			}
		})
	}
	writers.Wait()
}

// Only the run of aborts before the move gets wrong index entries, so a sample of its aborts can miss the fault.
func TestRealDefaultAuditNamesFaultyLeaders(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Private: true, Version: localkafka.DefaultVersion})
	b := "-b=" + c.Addrs()[0]
	topics := make([]string, 14)
	for i := range topics {
		topics[i] = c.Topic(t, kafkatest.TopicConfig{})
		c.Reassign(t, topics[i], 0, []int32{1})
	}
	healthy, moved := topics[:2], topics[2:]
	writeAbortRuns(t, c, topics, 150, 150)
	for _, topic := range moved {
		c.Reassign(t, topic, 0, []int32{2})
	}
	writeAbortRuns(t, c, topics, 600, 25)
	for _, topic := range healthy {
		writeKeyedTransactions(t, c, topic, 2)
	}

	faulty := func(flags ...string) (names []string) {
		for _, p := range auditJSON(t, cli.ExitFindings, slices.Concat(topics, flags)...).Partitions {
			if p.Verdict != audit.Pass {
				require.NotEmpty(t, p.Findings, "%+v", p)
				require.EqualValues(t, 2, p.Findings[0].Broker)
				names = append(names, p.Topic)
			}
		}
		return names
	}
	want := faulty(b, "--replicas")
	t.Logf("%d of %d moved leaders are faulty", len(want), len(moved))
	require.GreaterOrEqual(t, len(want), 10)
	require.Equal(t, want, faulty(b))
	for range 10 {
		auditJSON(t, cli.ExitOK, append([]string{b}, healthy...)...)
	}
}
