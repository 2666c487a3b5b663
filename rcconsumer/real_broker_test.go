package rcconsumer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// checkGoroutineLeaks fails the test if it leaks goroutines. Call it first.
func checkGoroutineLeaks(t *testing.T) {
	t.Helper()
	current := goleak.IgnoreCurrent()
	t.Cleanup(func() { goleak.VerifyNone(t, append(kafkatest.LeakOptions(), current)...) })
}

func TestRealConsumerResumesAfterBrokerRestart(t *testing.T) {
	checkGoroutineLeaks(t)
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{Control: true}), kafkatest.TopicConfig{})
	node := l.c.Local().Node(0)
	w, c := l.writer(t, "w", kafkatest.ProducerConfig{}), l.nonTxnWriter(t, "plain")
	for range 10 {
		w.writeTxn(t, 0, commit, 5)
		w.writeTxn(t, 0, abort, 5, 5)
		c.batch(t, 0, 2)
	}
	l.waitStable(t, 0)
	w.begin(commit).batch(t, 0, 3) // stays open across the restart

	consumer := newConsumer(t, l.c, consumeFrom(l.topic, 0, exactly(0)))
	col := newCollector(consumer)
	for col.total() < 12 {
		require.NoError(t, col.poll(t.Context(), t, 4))
	}
	require.NoError(t, node.Kill())
	for range 3 {
		require.NoError(t, col.poll(t.Context(), t, 4), "buffered records must still be returned")
	}
	require.NoError(t, node.Start(t.Context()))

	w.batch(t, 0, 2)
	w.end(t)
	w.writeTxn(t, 0, abort, 4)
	w.writeTxn(t, 0, commit, 4)
	end := l.waitStable(t, 0)
	require.Equal(t, l.visible(0, false, 0, end), col.pollTo(t, l.topic, 0, end))

	// Restart again while the consumer is idle at the end of the log.
	require.NoError(t, node.Kill())
	require.NoError(t, node.Start(t.Context()))
	c.batch(t, 0, 3)
	end = l.waitStable(t, 0)
	require.Equal(t, l.visible(0, false, 0, end), col.pollTo(t, l.topic, 0, end))
	l.verify(t, 0, 0, end)
}

func TestRealPositionShowsHangingTransaction(t *testing.T) {
	t.Parallel() // KAFKA-14884, KIP-890: the coordinator never ends this transaction
	cluster := kafkatest.Real(t, kafkatest.Config{Settings: kafkatest.HangSettings(), Private: true})
	l := newExpectedLog(t, cluster, kafkatest.TopicConfig{})
	c := l.nonTxnWriter(t, "plain")
	c.batch(t, 0, 5)
	hung := []string{"hung/1/0/abort", "hung/1/1/abort"}
	producerID, epoch, base := cluster.Hang(t, l.topic, 0, kafkatest.Values(hung...))
	l.addRecords(0, base, hung)
	c.batch(t, 0, 3)
	cluster.WaitHW(t, l.topic, 0, 10)
	cluster.WaitLSO(t, l.topic, 0, 5)

	consumer := newConsumer(t, cluster, consumeFrom(l.topic, 0, exactly(0)))
	col := newCollector(consumer)
	col.pollTo(t, l.topic, 0, 5)
	col.pollUntil(t, "the end offsets", func() bool { pos, _ := consumer.Position(l.topic, 0); return pos.HighWatermark == 10 })
	first, _ := consumer.Position(l.topic, 0)
	col.requireNoRecords(t, time.Second)
	var pos rcconsumer.Position
	col.pollUntil(t, "another response", func() bool {
		pos, _ = consumer.Position(l.topic, 0)
		return pos.UpdatedAt.After(first.UpdatedAt)
	})
	require.EqualValues(t, 5, pos.Next)
	require.EqualValues(t, 5, pos.HeldBack())
	require.Equal(t, first.StableSince, pos.StableSince, "the LSO has not moved")

	cluster.WriteMarker(t, l.topic, 0, producerID, epoch, false)
	l.addMarker(0)
	end := l.waitStable(t, 0)
	require.Equal(t, l.visible(0, false, 0, end), col.pollTo(t, l.topic, 0, end))
	l.verify(t, 0, 0, end)
}
