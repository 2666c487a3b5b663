package systemtest

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

const faultIsAbsent = "this Kafka version omits no transaction, so the test shows nothing"

// A new replica copies many batches at once, and then omits aborted transactions from its
// responses. catchup.Doubt explains why.
func TestRealReassignedPartitionLeaksNothing(t *testing.T) {
	t.Parallel()
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{Nodes: 2}), kafkatest.TopicConfig{Replication: 1})
	a, b := l.writer(t, "a", kafkatest.ProducerConfig{}), l.writer(t, "b", kafkatest.ProducerConfig{})
	a.paddingKey = bytes.Repeat([]byte{'k'}, 20_000)
	for range 4 { // 500 kB each round
		for _, outcome := range []txnOutcome{abort, abort, commit, abort} {
			a.writeTxn(t, 0, outcome, 2, 2, 2)
		}
		b.writeTxn(t, 0, commit, 1)
		l.waitStable(t, 0)
	}
	end := l.end(0)
	l.moveToAnotherBroker(t, 0)

	kgoLeaks := 0
	for start := int64(0); start < 30; start += 5 {
		want := l.visible(0, false, start, end)
		kgoLeaks += l.kgoLeaks(t, 0, start, end)
		for name, opt := range map[string]kgo.Opt{
			"defaults": kgo.WithHooks(), "single batches": kgo.FetchMaxPartitionBytes(1), "small buffer": rcconsumer.BufferBytes(200_000),
			"RequireMarkers": rcconsumer.RequireMarkers(),
		} {
			c := rctest.NewConsumer(t, l.c, consumeFrom(l.topic, 0, rctest.Exactly(start)), opt)
			require.Equal(t, want, rctest.NewCollector(c).PollTo(t, l.topic, 0, end), "%s from %d", name, start)
			c.Close()
		}
		for _, maxBytes := range filterLimits {
			require.Equal(t, want, l.filter(t, start, end, maxBytes), "rcfilter from %d, with %d bytes", start, maxBytes)
		}
	}
	t.Logf("kgo returned %d aborted records", kgoLeaks)
	if l.c.Local() != nil {
		require.NotZero(t, kgoLeaks, faultIsAbsent)
	}
}

// moveToAnotherBroker reassigns a partition with one replica, and waits until it is readable.
func (l *expectedLog) moveToAnotherBroker(t *testing.T, partition int32) {
	t.Helper()
	brokers, err := l.c.Admin().ListBrokers(t.Context())
	require.NoError(t, err)
	old := l.c.WaitLeader(t, l.topic, partition, kafkatest.AnyLeader)
	to := slices.DeleteFunc(brokers.NodeIDs(), func(id int32) bool { return id == old })[:1]
	l.moveTo(t, partition, to...)
}

// moveTo reassigns a partition, and waits until the first replica serves the whole log.
// The others must not include the leader.
func (l *expectedLog) moveTo(t *testing.T, partition int32, replicas ...int32) {
	t.Helper()
	l.c.Reassign(t, l.topic, partition, replicas)
	l.c.WaitLeader(t, l.topic, partition, replicas[0])
	l.c.WaitHW(t, l.topic, partition, l.end(partition))
}

// The new replica omits the second transaction of a, and no read_committed response can have its marker:
//
//	plain  = =             =
//	a          x A ? ? ? ?     A or C
//	b                        .
//	                         ^ LSO
func TestRealMarkerBeyondLSO(t *testing.T) {
	t.Parallel()
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 2})
	for _, outcome := range []txnOutcome{abort, commit} {
		t.Run(string(outcome), func(t *testing.T) {
			l := newExpectedLog(t, c, kafkatest.TopicConfig{})
			a, b := l.writer(t, "a", kafkatest.ProducerConfig{}), l.writer(t, "b", kafkatest.ProducerConfig{Timeout: 5 * kafkatest.Timeout})
			plain := l.nonTxnWriter(t, "plain")
			a.paddingKey = bytes.Repeat([]byte{'k'}, 20_000)
			plain.paddingKey = a.paddingKey
			for range 27 { // the replica's first append, so that a response of 1 MiB can end within its second
				plain.batch(t, 0, 2)
			}
			a.writeTxn(t, 0, commit, 2)
			a.writeTxn(t, 0, abort, 2)
			a.begin(outcome)
			for range 20 {
				a.batch(t, 0, 2)
			}
			plain.batch(t, 0, 1) // ends kgo's read
			lso := l.end(0)
			b.begin(commit).batch(t, 0, 1)
			a.end(t)
			c.WaitLSO(t, l.topic, 0, lso)
			l.moveToAnotherBroker(t, 0)

			leaks := l.requireExact(t, lso, 20, 0)
			if outcome == abort && c.Local() != nil {
				require.NotZero(t, leaks, faultIsAbsent)
			}
			c.WaitLSO(t, l.topic, 0, lso)
			b.end(t)
		})
	}
}

// The new replica omits the second transaction of a from the responses that end within its first 800 records.
// Its marker is beyond the limit of a wait, so a later list must decide those records too.
func TestRealOmittedTransactionOutlastsTheWait(t *testing.T) {
	kafkatest.SkipIfSampling(t, "reads 46 MB many times")
	t.Parallel()
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{Nodes: 2}), kafkatest.TopicConfig{})
	plain, a, b := l.nonTxnWriter(t, "plain"), l.writer(t, "a", kafkatest.ProducerConfig{Timeout: 5 * kafkatest.Timeout}), l.writer(t, "b", kafkatest.ProducerConfig{})
	for _, w := range []*writer{plain, a, b} {
		w.paddingKey = bytes.Repeat([]byte{'k'}, 1000)
	}
	write := func(w *writer, records, perBatch int) {
		for range records / perBatch {
			w.batch(t, 0, perBatch)
		}
	}
	write(plain, 1060, 20)
	a.writeTxn(t, 0, abort, 1)
	l.waitStable(t, 0)
	write(a.begin(abort), 800, 20)
	b.writeTxn(t, 0, commit, 1)
	l.c.WaitHW(t, l.topic, 0, l.end(0))
	write(a, 45_000, 100)
	a.end(t)
	end := l.waitStable(t, 0)
	l.moveToAnotherBroker(t, 0)

	if leaks := l.requireExact(t, end, 0, 300, 500); l.c.Local() != nil {
		require.NotZero(t, leaks, faultIsAbsent)
	}
}

// The followers of these brokers append up to 10 MiB at once. The consumer need not be told.
func TestRealRaisedReplicaFetchBytes(t *testing.T) {
	t.Parallel()
	const partitions, raised = 3, 10 << 20
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 2, Private: true, Settings: map[string]string{"replica.fetch.max.bytes": strconv.Itoa(raised)}})
	// Each writes about 20 MB to a partition, in batches of 100 kB.
	for name, write := range map[string]func(t *testing.T, writers []*writer, partition int32, r *rand.Rand){
		"producers take turns": func(t *testing.T, writers []*writer, partition int32, r *rand.Rand) {
			for _, w := range writers {
				for _, outcome := range []txnOutcome{commit, abort, abort} {
					w.writeTxn(t, partition, outcome, slices.Repeat([]int{5}, 10+r.IntN(30))...)
				}
				w.l.waitStable(t, partition)
			}
		},
		"one producer retries": func(t *testing.T, writers []*writer, partition int32, r *rand.Rand) {
			for i := range 100 {
				outcome := commit
				if r.IntN(10) == 0 || i%30 == 20 {
					outcome = abort
				}
				writers[0].writeTxn(t, partition, outcome, 5, 5)
				if i%30 == 29 {
					writers[0].l.waitStable(t, partition)
					writers[1].writeTxn(t, partition, commit, 1)
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := rand.New(rand.NewPCG(testseed.Add(t, 1), 0))
			l := newExpectedLog(t, c, kafkatest.TopicConfig{Partitions: partitions, Replication: 1})
			var writers []*writer
			for _, name := range []string{"a", "b", "c"} {
				w := l.writer(t, name, kafkatest.ProducerConfig{})
				w.paddingKey = bytes.Repeat([]byte{'k'}, 20_000)
				writers = append(writers, w)
			}
			plain := l.nonTxnWriter(t, "plain")
			for p := range int32(partitions) {
				write(t, writers, p, r)
				l.waitStable(t, p)
				plain.batch(t, p, 1) // ends kgo's reads
				l.moveToAnotherBroker(t, p)
			}
			limits := []kgo.Opt{kgo.WithHooks(), kgo.FetchMaxPartitionBytes(64 << 10), rcconsumer.BufferBytes(4 << 20), rcconsumer.BufferBytes(200_000)}
			kgoLeaks := 0
			for i := range 3 * len(limits) {
				limit, round := limits[i%len(limits)], i/len(limits)
				starts := make(map[int32]int64)
				for p := range int32(partitions) {
					starts[p] = r.Int64N(l.end(p)/2) * int64(min(1, round))
					kgoLeaks += l.kgoLeaks(t, p, starts[p], l.end(p))
				}
				require.Zero(t, l.countLeaks(t, starts, limit), "read %d from %v", i, starts)
				switch round {
				case 1:
					require.Zero(t, l.countLeaks(t, starts, limit, rcconsumer.ReplicaFetchBytes(raised)), "read %d from %v with ReplicaFetchBytes", i, starts)
				case 2:
					require.Zero(t, l.countLeaks(t, starts, limit, rcconsumer.RequireMarkers()), "read %d from %v with RequireMarkers", i, starts)
				}
			}
			t.Logf("kgo returned %d aborted records", kgoLeaks)
			require.NotZero(t, kgoLeaks, faultIsAbsent)
		})
	}
}

// countLeaks reads partitions to their ends, requires all committed records, and counts the others.
func (l *expectedLog) countLeaks(t *testing.T, starts map[int32]int64, opts ...kgo.Opt) (leaks int) {
	from := make(map[int32]kgo.Offset)
	for p, start := range starts {
		from[p] = rctest.Exactly(start)
	}
	c := rctest.NewConsumer(t, l.c, append(opts, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{l.topic: from}))...)
	defer c.Close()
	collector := rctest.NewCollector(c)
	for p, start := range starts {
		got := collector.PollTo(t, l.topic, p, l.end(p))
		committed := slices.DeleteFunc(slices.Clone(got), func(r rctest.LogRecord) bool { return !isCommitted(r) })
		require.True(t, slices.Equal(l.visible(p, false, start, l.end(p)), committed), "partition %d from %d", p, start)
		leaks += len(got) - len(committed)
	}
	return leaks
}
