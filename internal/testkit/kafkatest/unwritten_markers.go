package kafkatest

import (
	"context"
	"fmt"
	"math"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/localkafka"
)

// LeaderlessTxn is a transaction that ends while one of its two partitions has no leader. It writes
// "first" to offset 0 of both. By default it aborts, and so does the next one, which writes "next" to partition 0.
type LeaderlessTxn struct {
	Commits, NextCommits bool
	// Quiet leaves out the next transaction.
	Quiet bool

	// [Cluster.EndWithoutLeader] sets these.
	Topic, TransactionalID string
	ProducerID             int64
}

// SkipsMarkers reports whether the cluster's version writes no marker to a partition without a leader (KAFKA-20734).
func (c *Cluster) SkipsMarkers() bool {
	v := c.Local().Version()
	return strings.HasPrefix(v, "4.3.") || v == "4.4.0"
}

// EndWithoutLeader creates a topic for each transaction on three brokers, and stops the only replica of its
// partition 0 while the transactions end.
func (c *Cluster) EndWithoutLeader(t testing.TB, replica *localkafka.Node, txns ...*LeaderlessTxn) {
	t.Helper()
	other := replica.ID()%3 + 1
	producers := make([]*Producer, len(txns))
	for i, txn := range txns {
		txn.Topic = c.Topic(t, TopicConfig{Partitions: 2, Replication: 1})
		c.Reassign(t, txn.Topic, 0, []int32{replica.ID()})
		c.Reassign(t, txn.Topic, 1, []int32{other})
		txn.TransactionalID = Name(t)
		producers[i] = c.Producer(t, ProducerConfig{TransactionalID: txn.TransactionalID, Timeout: 10 * Timeout})
		txn.ProducerID = producers[i].ID()
		for partition := range int32(2) {
			producers[i].Produce(t, txn.Topic, partition, Values("first"))
		}
	}

	require.NoError(t, replica.Stop(t.Context()))
	for i, txn := range txns {
		producers[i].end(t, txn.Commits)
		// The coordinator has then dealt with both markers. WaitLSO would wait for the leader of partition 0 too.
		Wait(t, "the marker of partition 1", func(context.Context) (string, bool) {
			lso := c.FetchPartition(t, FetchSpec{Topic: txn.Topic, Partition: 1, Broker: other}).LastStableOffset
			return fmt.Sprint("LSO ", lso), lso == 2
		})
	}
	require.NoError(t, replica.Start(t.Context()))

	for i, txn := range txns {
		c.WaitLeader(t, txn.Topic, 0, replica.ID())
		if !txn.Quiet {
			offset := producers[i].Produce(t, txn.Topic, 0, Values("next"))
			producers[i].end(t, txn.NextCommits)
			c.WaitLSO(t, txn.Topic, 0, offset+2)
		}
	}
}

var skippedMarker = regexp.MustCompile(`.*Couldn't find leader endpoint.*`)

// SkippedMarkers returns the log lines in which a coordinator has given up a marker. That is right only for a
// deleted topic. Brokers before Kafka 4 log none here.
func (c *Cluster) SkippedMarkers() (lines []string) {
	for _, node := range c.Local().Nodes() {
		lines = append(lines, skippedMarker.FindAllString(node.LogTail(math.MaxInt), -1)...)
	}
	return lines
}
