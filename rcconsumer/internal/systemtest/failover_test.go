package systemtest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestRealConsumerResumesAfterBrokerRestart(t *testing.T) {
	checkGoroutineLeaks(t)
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{Control: true}), kafkatest.TopicConfig{})
	node := l.c.Local().Node(0)
	transactionalID := kafkatest.Name(t)
	w, c := l.writer(t, "w", kafkatest.ProducerConfig{TransactionalID: transactionalID}), l.nonTxnWriter(t, "plain")
	for range 10 {
		w.writeTxn(t, 0, commit, 5)
		w.writeTxn(t, 0, abort, 5, 5)
		c.batch(t, 0, 2)
	}
	l.waitStable(t, 0)
	w.begin(commit).batch(t, 0, 3) // stays open across the restart

	consumer := rctest.NewConsumer(t, l.c, consumeFrom(l.topic, 0, rctest.Exactly(0)))
	col := rctest.NewCollector(consumer)
	for col.Total() < 12 {
		require.NoError(t, col.Poll(t.Context(), t, 4))
	}
	require.NoError(t, node.Kill())
	for range 3 {
		require.NoError(t, col.Poll(t.Context(), t, 4), "buffered records must still be returned")
	}
	require.NoError(t, node.Start(t.Context()))

	w.batch(t, 0, 2)
	w.end(t)
	w.writeTxn(t, 0, abort, 4)
	w.writeTxn(t, 0, commit, 4)
	end := l.waitStable(t, 0)
	require.Equal(t, l.visible(0, false, 0, end), col.PollTo(t, l.topic, 0, end))

	// Restart again while the consumer is idle at the end of the log. A coordinator that has
	// not yet logged the end of a transaction would write its marker a second time.
	kafkatest.Wait(t, "the coordinator to complete the commit", func(ctx context.Context) (string, bool) {
		described, err := l.c.Admin().DescribeTransactions(ctx, transactionalID)
		state := described[transactionalID].State
		return fmt.Sprint(state, err), state == "CompleteCommit"
	})
	require.NoError(t, node.Kill())
	require.NoError(t, node.Start(t.Context()))
	c.batch(t, 0, 3)
	end = l.waitStable(t, 0)
	require.Equal(t, l.visible(0, false, 0, end), col.PollTo(t, l.topic, 0, end))
	l.verify(t, 0, 0, end)
}

// loadedPartitions is the number of partitions that receive load. The topic has
// one additional, idle partition.
const loadedPartitions = 3

// onlyMissingEntries fails the test on any anomaly but the one that Kafka causes on a replica that has caught up.
type onlyMissingEntries struct{ t *testing.T }

func (h onlyMissingEntries) OnAnomaly(a rcconsumer.Anomaly) {
	if a.Kind != rcconsumer.AnomalyKindMissing {
		h.t.Errorf("anomaly %+v", a)
	}
}

// consumeDuringFault calls disturb while producers and a consumer are running,
// and then compares the consumed records with the produced ones.
func consumeDuringFault(t *testing.T, cluster *kafkatest.Cluster, disturb func(*testing.T, *expectedLog, *rctest.Collector), opts ...kgo.Opt) {
	t.Helper()
	l := newExpectedLog(t, cluster, kafkatest.TopicConfig{
		Partitions: loadedPartitions + 1, Replication: 3, Config: map[string]string{"min.insync.replicas": "2"},
	})
	load := randomLoad{l: l, partitions: loadedPartitions, brokerFaults: true}
	load.run(t, 1, 4, 0)
	t.Cleanup(load.stop) // in case the test fails early
	col := rctest.NewCollector(rctest.NewConsumer(t, cluster, append(opts, kgo.ConsumeTopics(l.topic), rcconsumer.WithHooks(onlyMissingEntries{t}))...))
	col.Timeout = 3 * time.Minute // ending a dead broker's transactions can take over a minute
	col.PollUntil(t, "records before the fault", func() bool { return col.Total() > 300 })
	disturb(t, l, col)
	seen := col.Total()
	col.PollUntil(t, "records after the fault", func() bool { return col.Total() > seen+300 })
	load.stop()
	for p := range int32(loadedPartitions + 1) {
		l.waitStableAfterFaults(t, p)
	}
	drainLog(col, t, l, loadedPartitions+1)
	for p := range int32(loadedPartitions + 1) {
		end := l.end(p)
		want := l.visible(p, false, 0, end)
		require.Equal(t, want, col.Records[l.topic][p], "partition %d", p)
		if len(want) == 0 {
			continue
		}
		wholeLog := kgo.FetchMaxPartitionBytes(32 << 20) // a replica can omit aborted transactions from a shorter response
		require.Equal(t, want, l.kgoRead(t, p, 0, want[len(want)-1].Offset, kgo.ReadCommitted(), wholeLog), "partition %d, kgo", p)
	}
	t.Logf("%d records delivered", col.Total())
}

func leaderNode(t *testing.T, l *expectedLog, partition int32) *localkafka.Node {
	t.Helper()
	return l.c.Local().Node(int(l.c.WaitLeader(t, l.topic, partition, kafkatest.AnyLeader)) - 1)
}

func TestRealLeaderChanges(t *testing.T) {
	checkGoroutineLeaks(t)
	cluster := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Control: true, Private: true})
	t.Run("leaders elected and replicas moved", func(t *testing.T) {
		consumeDuringFault(t, cluster, moveLeaders)
	})
	t.Run("leader killed", func(t *testing.T) {
		consumeDuringFault(t, cluster, func(t *testing.T, l *expectedLog, col *rctest.Collector) {
			node := leaderNode(t, l, 0)
			require.NoError(t, node.Kill())
			killed, seen := time.Now(), len(col.Records[l.topic][0])
			led := func() bool { return len(col.Records[l.topic][0]) > seen+100 }
			// A dead coordinator's transactions block the LSO until the cluster
			// recovers them. That delay is not a consumer failure.
			col.PollUntil(t, "the new leader", func() bool { return led() || time.Since(killed) > 30*time.Second })
			t.Logf("consumed from the new leader before the restart: %v, %v after the kill", led(), time.Since(killed))
			require.NoError(t, node.Start(t.Context()))
		})
	})
	t.Run("leader suspended with a fetch in flight", func(t *testing.T) {
		testSuspendedLeader(t, cluster)
	})
	t.Run("consumer starts while a broker is suspended", func(t *testing.T) { testStartWithSuspendedBroker(t, cluster) })
}

// moveLeaders elects the next replica of each loaded partition. For the last
// partition it also removes the old leader's replica.
func moveLeaders(t *testing.T, l *expectedLog, _ *rctest.Collector) {
	for p := range int32(loadedPartitions) {
		old := l.c.Partition(t, l.topic, p)
		replicas := old.Replicas[1:]
		if p < loadedPartitions-1 {
			replicas = append(replicas, old.Replicas[0])
		}
		l.c.Reassign(t, l.topic, p, replicas)
		kafkatest.Wait(t, "another leader", func(ctx context.Context) (string, bool) {
			var s kadm.TopicsSet
			s.Add(l.topic, p)
			_, err := l.c.Admin().ElectLeaders(ctx, kadm.ElectPreferredReplica, s)
			leader := l.c.Partition(t, l.topic, p).Leader
			return fmt.Sprint(err, leader), leader == replicas[0]
		})
	}
}

// testSuspendedLeader consumes before, during and after a leader's suspension.
// No transaction is open during the suspension; the chaos test covers suspended
// coordinators.
func testSuspendedLeader(t *testing.T, cluster *kafkatest.Cluster) {
	l := newExpectedLog(t, cluster, kafkatest.TopicConfig{
		Partitions: loadedPartitions + 1, Replication: 3, Config: map[string]string{"min.insync.replicas": "2"},
	})
	w := l.writer(t, "w", kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	col := rctest.NewCollector(rctest.NewConsumer(t, cluster, kgo.ConsumeTopics(l.topic)))
	col.Timeout = 3 * time.Minute
	for p := range int32(loadedPartitions) {
		w.writeTxn(t, p, commit, 5)
		w.writeTxn(t, p, abort, 3)
	}
	drainLog(col, t, l, loadedPartitions)
	suspendLeader(t, l, col)
	after := l.nonTxnWriter(t, "after")
	for p := range int32(loadedPartitions) {
		l.c.WaitISR(t, l.topic, p, 1, 2, 3)
		after.batch(t, p, 5)
	}
	for p := range int32(loadedPartitions + 1) {
		l.waitStableAfterFaults(t, p)
	}
	drainLog(col, t, l, loadedPartitions+1)
	for p := range int32(loadedPartitions + 1) {
		require.Equal(t, l.visible(p, false, 0, l.end(p)), col.Records[l.topic][p], "partition %d", p)
	}
}

// suspendLeader sends SIGSTOP to the leader of the idle partition, which has no
// open transactions. The consumer must read from the new leader while its
// connections to the old one are still open.
func suspendLeader(t *testing.T, l *expectedLog, col *rctest.Collector) {
	node := leaderNode(t, l, loadedPartitions)
	var others []string
	for _, n := range l.c.Local().Nodes() {
		if n != node {
			others = append(others, n.Addr())
		}
	}
	cl, err := kgo.NewClient(kgo.SeedBrokers(others...), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.RequestTimeoutOverhead(2*time.Second), kgo.ProduceRequestTimeout(2*time.Second), kgo.MetadataMinAge(100*time.Millisecond))
	require.NoError(t, err)
	defer cl.Close()
	require.NoError(t, node.Pause())
	stopped := time.Now()
	const value = "probe/1/0/plain"
	done := make(chan kgo.ProduceResult, 1)
	cl.Produce(t.Context(), &kgo.Record{Topic: l.topic, Partition: loadedPartitions, Value: []byte(value)}, func(r *kgo.Record, err error) {
		done <- kgo.ProduceResult{Record: r, Err: err}
	})
	var written time.Time
	col.PollUntil(t, "the new leader's record", func() bool {
		select {
		case r := <-done:
			require.NoError(t, r.Err)
			written = time.Now()
			l.addRecords(loadedPartitions, r.Record.Offset, []string{value})
		default:
		}
		return !written.IsZero() && len(col.Records[l.topic][loadedPartitions]) > 0
	})
	require.True(t, node.Paused())
	t.Logf("the new leader accepted a record %v after SIGSTOP; it was consumed %v later", written.Sub(stopped), time.Since(written))
	require.Less(t, time.Since(written), 5*time.Second)
	col.PollUntil(t, "12 s after SIGSTOP", func() bool { return time.Since(stopped) > 12*time.Second })
	require.NoError(t, node.Continue())
}

// testStartWithSuspendedBroker checks that a suspended broker does not delay a
// new consumer's partitions on other brokers.
func testStartWithSuspendedBroker(t *testing.T, cluster *kafkatest.Cluster) {
	l := newExpectedLog(t, cluster, kafkatest.TopicConfig{Partitions: 3}) // unreplicated, one partition per broker
	w := l.writer(t, "w", kafkatest.ProducerConfig{})
	for p := range int32(3) {
		w.writeTxn(t, p, abort, 2)
		w.writeTxn(t, p, commit, 5)
		l.waitStable(t, p)
	}
	node := leaderNode(t, l, 0)
	require.NotSame(t, node, leaderNode(t, l, 1))
	require.NotSame(t, node, leaderNode(t, l, 2))
	require.NoError(t, node.Pause())
	stopped := time.Now()
	col := rctest.NewCollector(rctest.NewConsumer(t, cluster, kgo.ConsumeTopics(l.topic)))
	for p := range int32(2) {
		require.Equal(t, l.visible(p+1, false, 0, l.end(p+1)), col.PollTo(t, l.topic, p+1, l.end(p+1)))
	}
	require.True(t, node.Paused())
	took := time.Since(stopped)
	t.Logf("consumed %v after SIGSTOP", took)
	require.Less(t, took, 10*time.Second, "must not wait for kgo's request timeout")
	require.NoError(t, node.Continue())
	require.Equal(t, l.visible(0, false, 0, l.end(0)), col.PollTo(t, l.topic, 0, l.end(0)))
}

// An out-of-sync replica becomes leader. Records that were already consumed are
// lost, and new records reuse their offsets.
func TestRealUncleanElectionReportsDataLoss(t *testing.T) {
	checkGoroutineLeaks(t)
	cluster := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Control: true, Private: true})
	topic := cluster.Topic(t, kafkatest.TopicConfig{Replication: 2, Config: map[string]string{
		"min.insync.replicas": "1", "unclean.leader.election.enable": "true",
	}})
	write := func(name string, n int) int64 {
		return cluster.Produce(t, topic, 0, kafkatest.Values(namedValues(name, n)...))
	}
	leader := cluster.WaitLeader(t, topic, 0, kafkatest.AnyLeader)
	stale := otherReplica(cluster.Partition(t, topic, 0).Replicas, leader)
	cluster.WaitISR(t, topic, 0, leader, stale)
	require.Zero(t, write("kept", 10))

	var hook rctest.ResetHook
	c := rctest.NewConsumer(t, cluster, consumeFrom(topic, 0, rctest.Exactly(0)), rcconsumer.WithHooks(&hook), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))
	kgoClient := cluster.Client(t, consumeFrom(topic, 0, rctest.Exactly(0)), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.MetadataMinAge(50*time.Millisecond))
	readNamed(t, c, "kept", 0, 10)
	readNamed(t, kgoClient, "kept", 0, 10)

	node := func(id int32) *localkafka.Node { return cluster.Local().Node(int(id) - 1) }
	require.NoError(t, node(stale).Kill())
	cluster.WaitISR(t, topic, 0, leader)
	require.EqualValues(t, 10, write("gone", 10))
	last := readNamed(t, c, "gone", 10, 10)
	readNamed(t, kgoClient, "gone", 10, 10)

	require.NoError(t, node(leader).Kill())
	require.NoError(t, node(stale).Start(t.Context()))
	cluster.WaitLeader(t, topic, 0, stale)
	require.EqualValues(t, 10, write("new", 15), "the new leader must lack offsets 10-19")

	lost := readAfterDataLoss(t, c, "new", 10, 15)
	require.Equal(t, &kgo.ErrDataLoss{
		Topic: topic, ConsumedTo: 20, ConsumedToEpoch: last.LeaderEpoch, ResetTo: 10, ResetToEpoch: lost.ResetToEpoch,
	}, lost)
	require.LessOrEqual(t, lost.ResetToEpoch, last.LeaderEpoch)
	require.Equal(t, lost, readAfterDataLoss(t, kgoClient, "new", 10, 15))
	require.Equal(t, [][2]int64{{20, 10}}, hook.All())

	// A consumer that starts at a lost offset with its leader epoch also detects
	// the loss.
	late := rctest.NewConsumer(t, cluster, consumeFrom(topic, 0, rctest.Exactly(20).WithEpoch(last.LeaderEpoch)))
	require.Equal(t, lost, readAfterDataLoss(t, late, "new", 10, 15))

	// The old leader rejoins and truncates its divergent records.
	require.NoError(t, node(leader).Start(t.Context()))
	cluster.WaitISR(t, topic, 0, leader, stale)
	require.EqualValues(t, 25, write("more", 5))
	readNamed(t, c, "more", 25, 5)
}

func otherReplica(replicas []int32, leader int32) int32 {
	for _, id := range replicas {
		if id != leader {
			return id
		}
	}
	return leader
}

// namedValues returns n values, each consisting of name and an index.
func namedValues(name string, n int) []string {
	values := make([]string, n)
	for i := range values {
		values[i] = fmt.Sprint(name, i)
	}
	return values
}

// readNamed requires namedValues(name, n) starting at offset first, and returns
// the last record.
func readNamed(t *testing.T, c rctest.Poller, name string, first int64, n int) *kgo.Record {
	t.Helper()
	last, lost := readAll(t, c, name, first, n)
	require.Nil(t, lost)
	return last
}

// readAfterDataLoss is like readNamed, but requires and returns an ErrDataLoss
// that arrives no later than the first record.
func readAfterDataLoss(t *testing.T, c rctest.Poller, name string, first int64, n int) *kgo.ErrDataLoss {
	t.Helper()
	_, lost := readAll(t, c, name, first, n)
	require.NotNil(t, lost)
	return lost
}

func readAll(t *testing.T, c rctest.Poller, name string, first int64, n int) (last *kgo.Record, lost *kgo.ErrDataLoss) {
	t.Helper()
	var got []string
	for deadline := time.Now().Add(kafkatest.Timeout); len(got) < n; {
		require.True(t, time.Now().Before(deadline), "%d of %d %s", len(got), n, name)
		fetches := c.PollFetches(rctest.OneSecondContext(t))
		for _, e := range fetches.Errors() {
			if e.Partition >= 0 { // -1 is the poll timeout
				require.Empty(t, got)
				require.Nil(t, lost, "data loss was reported twice")
				require.ErrorAs(t, e.Err, &lost)
			}
		}
		for _, last = range fetches.Records() {
			require.Equal(t, first+int64(len(got)), last.Offset)
			got = append(got, string(last.Value))
		}
	}
	require.Equal(t, namedValues(name, n), got)
	return last, lost
}
