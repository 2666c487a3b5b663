package kafkatest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/localkafka"
)

// OmitTransactions returns a topic with a random log, whose follower has caught up from its
// leader. From Kafka 3.9.1 on, that follower omits aborted transactions from some responses.
func (c *Cluster) OmitTransactions(t testing.TB, random *rand.Rand, leader, follower int32) (topic string) {
	t.Helper()
	topic = c.Topic(t, TopicConfig{Config: map[string]string{"segment.bytes": "2000000"}})
	c.Reassign(t, topic, 0, []int32{leader})
	a, b := c.Producer(t, ProducerConfig{TransactionalID: Name(t)}), c.Producer(t, ProducerConfig{TransactionalID: Name(t)})
	write := func(p *Producer, commit bool, sizes ...int) {
		for _, size := range sizes {
			p.Produce(t, topic, 0, Batch{Records: []Record{{Value: make([]byte, size)}}})
		}
		p.end(t, commit)
		c.WaitEndOffsets(t, topic, 1)
	}
	pad := func() {
		for range 3 + random.IntN(8) {
			write(b, true, random.IntN(800_000))
		}
	}
	pad()
	for range 3 { // the ends of an append and of a segment can each split one run
		for range 2 + random.IntN(3) {
			write(a, false, random.IntN(3000))
		}
		write(a, random.IntN(2) == 0, 5000+random.IntN(20_000))
		write(b, true, 100)
	}
	pad()
	c.Reassign(t, topic, 0, []int32{leader, follower})
	return topic
}

// LostMarker describes a transaction whose marker one replica misses. By default it aborts.
type LostMarker struct {
	// TransactionVersion is as in [ProducerConfig].
	TransactionVersion int16
	// Stuck leaves the transaction open on that replica, and needs version 2. Otherwise the
	// producer commits another one, and the replica takes both for committed.
	Stuck bool
	// Commit reverses the outcomes: the transaction commits, its record is overwritten, and the next one aborts.
	Commit bool
	// Before is the number of transactions that the producer commits first.
	Before int

	// [Cluster.LoseMarkers] sets these to the place of the transaction's record, in partition 0.
	Topic  string
	Offset int64
}

// FillerValue is the value of the records that [Cluster.LoseMarkers] writes to keep the cleaner going.
const FillerValue = "rolls the segment"

// LoseMarkers creates a compacted topic for each case on three brokers. It stops one follower
// while the transactions end and the others compact them away, and returns once it is in sync.
func (c *Cluster) LoseMarkers(t testing.TB, follower *localkafka.Node, cases ...*LostMarker) {
	t.Helper()
	keyed := func(key, value string) Batch {
		return Batch{Records: []Record{{Key: []byte(key), Value: []byte(value)}}}
	}
	values := map[bool]string{true: "committed", false: "ABORTED"}
	others := slices.DeleteFunc([]int32{1, 2, 3}, func(id int32) bool { return id == follower.ID() })
	all := slices.Concat(others, []int32{follower.ID()})
	producers := make([]*Producer, len(cases))
	for i, lost := range cases {
		lost.Topic = c.Topic(t, TopicConfig{Replication: 3, Config: map[string]string{
			"cleanup.policy": "compact", "delete.retention.ms": "2000", "segment.ms": "500", "min.cleanable.dirty.ratio": "0",
		}})
		c.Reassign(t, lost.Topic, 0, all)
		p := c.Producer(t, ProducerConfig{TransactionalID: Name(t), Timeout: 10 * Timeout, TransactionVersion: lost.TransactionVersion})
		for k := range lost.Before {
			p.Produce(t, lost.Topic, 0, keyed(fmt.Sprint(k%5), "committed"))
			p.Commit(t)
		}
		lost.Offset = p.Produce(t, lost.Topic, 0, keyed("0", values[lost.Commit]))
		producers[i] = p
	}
	require.NoError(t, follower.Stop(t.Context()))
	for i, lost := range cases {
		producers[i].end(t, lost.Commit)
		c.WaitLSO(t, lost.Topic, 0, lost.Offset+2)
		if lost.Commit {
			c.Produce(t, lost.Topic, 0, keyed("0", "overwrites"))
		}
		if !lost.Stuck {
			producers[i].Produce(t, lost.Topic, 0, keyed("next", values[!lost.Commit]))
			producers[i].end(t, !lost.Commit)
		}
	}
	WaitWithTimeout(t, 3*Timeout, "compaction of the markers", func(context.Context) (string, bool) {
		var left []string
		for _, lost := range cases {
			emptiesNext := lost.Commit && !lost.Stuck && lost.TransactionVersion == 2 // the abort marker has a new epoch
			holdsMarker := func(id int32) bool {
				return c.holds(t, id, lost.Topic, lost.Offset+1) || emptiesNext && c.holds(t, id, lost.Topic, lost.Offset+4)
			}
			if slices.ContainsFunc(others, holdsMarker) {
				c.Produce(t, lost.Topic, 0, keyed("filler", FillerValue))
				left = append(left, lost.Topic)
			}
		}
		return fmt.Sprint(left), len(left) == 0
	})
	require.NoError(t, follower.Start(t.Context()))
	for _, lost := range cases {
		c.WaitISR(t, lost.Topic, 0, all...)
	}
}

// holds reports whether a replica of partition 0 may have a record or a marker at an offset.
func (c *Cluster) holds(t testing.TB, broker int32, topic string, offset int64) bool {
	t.Helper()
	raw := c.FetchPartition(t, FetchSpec{Topic: topic, Broker: broker, Offset: offset})
	p, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: offset, KeepControlRecords: true}, &raw, kgo.DefaultDecompressor(), nil)
	return next <= offset || len(p.Records) > 0 && p.Records[0].Offset == offset
}
