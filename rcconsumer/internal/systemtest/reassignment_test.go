package systemtest

import (
	"bytes"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// A new replica copies many batches at once, and then omits aborted transactions from its
// responses. Package pass explains why.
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
		kgoLeaks += len(l.kgoRead(t, 0, start, want[len(want)-1].Offset, kgo.ReadCommitted())) - len(want)
		for name, opt := range map[string]kgo.Opt{
			"defaults": kgo.WithHooks(), "single batches": kgo.FetchMaxPartitionBytes(1), "small buffer": rcconsumer.BufferBytes(200_000),
		} {
			c := rctest.NewConsumer(t, l.c, consumeFrom(l.topic, 0, rctest.Exactly(start)), opt)
			require.Equal(t, want, rctest.NewCollector(c).PollTo(t, l.topic, 0, end), "%s from %d", name, start)
			c.Close()
		}
	}
	t.Logf("kgo returned %d aborted records", kgoLeaks)
	if l.c.Local() != nil {
		require.NotZero(t, kgoLeaks, "this Kafka version omits no transaction, so the test shows nothing")
	}
}

// moveToAnotherBroker reassigns a partition with one replica, and waits until it is readable.
func (l *expectedLog) moveToAnotherBroker(t *testing.T, partition int32) {
	t.Helper()
	brokers, err := l.c.Admin().ListBrokers(t.Context())
	require.NoError(t, err)
	old := l.c.WaitLeader(t, l.topic, partition, kafkatest.AnyLeader)
	to := slices.DeleteFunc(brokers.NodeIDs(), func(id int32) bool { return id == old })[:1]
	l.c.Reassign(t, l.topic, partition, to)
	l.c.WaitLeader(t, l.topic, partition, to[0])
	l.waitStable(t, partition)
}
