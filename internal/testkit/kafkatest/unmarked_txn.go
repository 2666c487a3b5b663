package kafkatest

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/stated"
)

// UnmarkedPartitions is the number of partitions in the topic of an [UnmarkedTxn].
const UnmarkedPartitions = 3

// UnmarkedTxn is a transaction that gets no marker in partition 0 of its topic, if [Cluster.SkipsMarkers].
// It also writes to partition 1. Each partition has plain records before and after it, and all values differ.
// By default it aborts, and so does its producer's next transaction.
type UnmarkedTxn struct {
	Commits, NextCommits bool
	// Quiet leaves out the next transaction, so the first one hangs.
	Quiet bool
	// Interleaved gives it three batches in partition 0, with another producer's commit and abort between them.
	Interleaved bool
	// Twice adds a second transaction without a marker, and with the other outcome. It takes another restart.
	Twice bool
	// OnTopic is called once Topic exists, and before its first record. It may be nil.
	OnTopic func()

	// [Cluster.LeaveUnmarked] sets the rest.

	Topic, TransactionalID string
	// Outcome is the true entry for partition 0.
	Outcome stated.Outcome
	// Committed has each partition's plain and committed records, in offset order.
	Committed [UnmarkedPartitions][]Written

	producer *Producer
	commits  bool // the outcome of its open transaction
}

// Written is a record and its place. Its key is its value.
type Written struct {
	Partition int32
	Offset    int64
	Value     string
}

// All returns the records of Committed in one list.
func (u *UnmarkedTxn) All() (all []Written) {
	for _, records := range u.Committed {
		all = append(all, records...)
	}
	return all
}

// Held returns what a consumer gets that holds partition 0 at the transaction.
func (u *UnmarkedTxn) Held() (held []Written) {
	for _, r := range u.All() {
		if r.Partition != 0 || r.Offset < u.Outcome.First {
			held = append(held, r)
		}
	}
	return held
}

// LeaveUnmarked creates a topic for each transaction, and stops the only replica of its partition 0 while the
// transactions end. The cluster needs three brokers and [Config.Control]. All transactions share one restart.
func (c *Cluster) LeaveUnmarked(t testing.TB, replica *localkafka.Node, txns ...*UnmarkedTxn) {
	t.Helper()
	other := replica.ID()%3 + 1
	for _, u := range txns {
		u.Topic = c.Topic(t, TopicConfig{Partitions: UnmarkedPartitions, Replication: 1})
		for partition, broker := range [UnmarkedPartitions]int32{replica.ID(), other, other} {
			c.Reassign(t, u.Topic, int32(partition), []int32{broker})
		}
		if u.OnTopic != nil {
			u.OnTopic()
		}
		u.begin(t, c)
	}

	c.endDuringOutage(t, replica, other, txns)
	twice := slices.DeleteFunc(slices.Clone(txns), func(u *UnmarkedTxn) bool { return !u.Twice })
	for _, u := range twice {
		u.commits = !u.Commits
		u.write(t, u.producer, 1, "second", u.commits)
		u.write(t, u.producer, 0, "second", u.commits)
	}
	if len(twice) > 0 {
		c.endDuringOutage(t, replica, other, twice)
	}

	for _, u := range txns {
		c.WaitLeader(t, u.Topic, 0, replica.ID())
		if !u.Quiet {
			c.WaitLSO(t, u.Topic, 0, u.WriteNext(t)+2)
		}
		u.WritePlain(t, c, "after")
	}
}

// endDuringOutage ends the open transactions. other is the broker of partition 1.
func (c *Cluster) endDuringOutage(t testing.TB, replica *localkafka.Node, other int32, txns []*UnmarkedTxn) {
	t.Helper()
	require.NoError(t, replica.Stop(t.Context()))
	for _, u := range txns {
		u.producer.end(t, u.commits)
		// The coordinator has then dealt with both markers. WaitLSO would wait for the leader of partition 0 too.
		Wait(t, "the marker of partition 1", func(context.Context) (string, bool) {
			p := c.FetchPartition(t, FetchSpec{Topic: u.Topic, Partition: 1, Broker: other})
			return fmt.Sprint("LSO ", p.LastStableOffset), p.ErrorCode == 0 && p.LastStableOffset == p.HighWatermark
		})
	}
	require.NoError(t, replica.Start(t.Context()))
	for _, u := range txns {
		c.WaitLeader(t, u.Topic, 0, replica.ID())
	}
}

// CompactHistory has the cleaner remove the transactions' outcomes from __transaction_state, and fences their producers.
// It needs a private cluster.
func (c *Cluster) CompactHistory(t testing.TB, txns ...*UnmarkedTxn) {
	t.Helper()
	const topic = "__transaction_state"
	eager := []kadm.AlterConfig{{Name: "segment.ms", Value: new("1")}, {Name: "min.cleanable.dirty.ratio", Value: new("0")}}
	altered, err := c.Admin().AlterTopicConfigs(t.Context(), eager, topic)
	require.NoError(t, err)
	require.NoError(t, altered[0].Err)
	topics, err := c.Admin().ListTopics(t.Context(), topic)
	require.NoError(t, err)

	for _, u := range txns {
		Wait(t, "the cleaner", func(context.Context) (string, bool) {
			c.Fence(t, u.TransactionalID) // only a write rolls a segment
			states := 0
			for partition := range topics[topic].Partitions {
				// Another producer's states can name the topic too, in a partition that does not roll.
				if log := c.FetchPartition(t, FetchSpec{Topic: topic, Partition: partition}).RecordBatches; bytes.Contains(log, []byte(u.TransactionalID)) {
					states += bytes.Count(log, []byte(u.Topic))
				}
			}
			return fmt.Sprint(states, " states name the topic"), states == 0
		})
	}
}

// WriteNext writes and ends the producer's next transaction, and returns its last offset. Only a Quiet one needs that.
func (u *UnmarkedTxn) WriteNext(t testing.TB) (last int64) {
	t.Helper()
	_, last = u.write(t, u.producer, 0, "next", u.NextCommits)
	u.producer.end(t, u.NextCommits)
	return last
}

func (u *UnmarkedTxn) begin(t testing.TB, c *Cluster) {
	t.Helper()
	u.commits = u.Commits
	u.TransactionalID = Name(t)
	u.producer = c.Producer(t, ProducerConfig{TransactionalID: u.TransactionalID, Timeout: 10 * Timeout})
	u.WritePlain(t, c, "before")
	u.write(t, u.producer, 1, "unmarked", u.Commits)
	first, last := u.write(t, u.producer, 0, "unmarked", u.Commits)
	if u.Interleaved {
		other := c.Producer(t, ProducerConfig{TransactionalID: Name(t)})
		for i, commits := range []bool{true, false} {
			_, end := u.write(t, other, 0, fmt.Sprint("other", i), commits)
			other.end(t, commits)
			c.WaitHW(t, u.Topic, 0, end+2)
			_, last = u.write(t, u.producer, 0, fmt.Sprint("unmarked", i), u.Commits)
		}
	}
	u.Outcome = stated.Outcome{Topic: u.Topic, First: first, Last: last, ProducerID: u.producer.ID(), Committed: u.Commits}
}

// WritePlain appends two plain records to each partition, and adds them to Committed. Each call needs another label.
func (u *UnmarkedTxn) WritePlain(t testing.TB, c *Cluster, label string) {
	t.Helper()
	p := c.Producer(t, ProducerConfig{Idempotent: true})
	for partition := range int32(UnmarkedPartitions) {
		u.write(t, p, partition, label, true)
	}
}

// write produces a batch of two records, and returns their offsets.
func (u *UnmarkedTxn) write(t testing.TB, p *Producer, partition int32, label string, commits bool) (first, last int64) {
	t.Helper()
	var b Batch
	for _, suffix := range []string{"a", "b"} {
		value := fmt.Appendf(nil, "%d-%s-%s", partition, label, suffix)
		b.Records = append(b.Records, Record{Key: value, Value: value})
	}
	first = p.Produce(t, u.Topic, partition, b)
	if commits {
		for i, r := range b.Records {
			u.Committed[partition] = append(u.Committed[partition], Written{partition, first + int64(i), string(r.Value)})
		}
	}
	return first, first + 1
}

// SkipsMarkers reports whether the cluster's version writes no marker to a partition without a leader (KAFKA-20734).
func (c *Cluster) SkipsMarkers() bool {
	v := c.Local().Version()
	return strings.HasPrefix(v, "4.3.") || v == "4.4.0"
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
