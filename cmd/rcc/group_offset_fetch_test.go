package main

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// failOffsetFetch fails a member's requests for a topic, or for some of its partitions.
func failOffsetFetch(cluster *kafkatest.Cluster, err *kerr.Error, count int, topic string, partitions ...int32) *kfake.FaultHandle {
	return cluster.Fake().Fault(kfake.Fault{
		Keys: []kmsg.Key{kmsg.OffsetFetch}, Topic: topic, Partitions: partitions, Err: err, Count: count,
		When: func(req kmsg.Request) bool { return req.(*kmsg.OffsetFetchRequest).RequireStable },
	})
}

func TestFailedOffsetFetchOfOnePartitionFailsTheRead(t *testing.T) {
	t.Parallel()
	for _, bound := range [][]string{{"--until", "stable"}, {"-n", "4"}, {}} {
		for _, otherIsEmpty := range []bool{false, true} { // the read may then be over before a poll has the error
			t.Run(fmt.Sprint(bound, otherIsEmpty), func(t *testing.T) {
				t.Parallel()
				cluster, args := ordersCluster(t, 2)
				if !otherIsEmpty {
					cluster.Produce(t, "orders", 0, kafkatest.Values("a", "b"))
				}
				cluster.Produce(t, "orders", 1, kafkatest.Values("c", "d"))
				failOffsetFetch(cluster, kerr.UnknownServerError, 1, "orders", 1)
				m := startConsume(t, append(args, bound...)...)
				require.Equal(t, cli.ExitError, m.exitCode(t), &m.errs)
				require.Contains(t, m.errs.String(), "rcc: error: orders/1 ")

				rest := startConsume(t, append(args, "--until", "stable")...)
				require.Equal(t, cli.ExitOK, rest.exitCode(t), &rest.errs)
				require.Contains(t, rest.out.String(), "c d ")
			})
		}
	}
}

// kgo reports UNKNOWN_TOPIC_ID at the fourth response.
func TestReadAfterOffsetFetchRejectsATopicID(t *testing.T) {
	kafkatest.SkipIfShort(t, "waits for kgo's retries, in real time")
	t.Parallel()
	start := func(t *testing.T, more ...string) (*kafkatest.Cluster, *consumeRun) {
		t.Parallel()
		cluster, args := ordersCluster(t, 1)
		require.NoError(t, cluster.Fake().CreateTopic("refunds", 1, nil))
		cluster.Produce(t, "orders", 0, kafkatest.Values("a", "b"))
		failOffsetFetch(cluster, kerr.UnknownTopicID, 4, "orders")
		return cluster, startConsume(t, append(args, more...)...)
	}
	for _, more := range [][]string{{"--until", "stable"}, {"refunds", "-n", "2"}} {
		t.Run(fmt.Sprint("it recovers with ", more), func(t *testing.T) {
			_, m := start(t, more...)
			require.Equal(t, cli.ExitOK, m.exitCode(t), &m.errs)
			require.Equal(t, "a b ", m.out.String())
		})
	}
	t.Run("it recovers while another topic is read", func(t *testing.T) {
		cluster, m := start(t, "refunds", "--until", "2")
		m.waitForRecords(t, 2)
		cluster.Produce(t, "refunds", 0, kafkatest.Values("c", "d"))
		require.Equal(t, cli.ExitOK, m.exitCode(t), &m.errs)
		require.Equal(t, "a b c d ", m.out.String())
	})
	t.Run("it fails if another topic finishes first", func(t *testing.T) {
		_, m := start(t, "refunds", "--until", "stable")
		require.Equal(t, cli.ExitError, m.exitCode(t), &m.errs)
		require.Contains(t, m.errs.String(), "rcc: error: orders/0 has not started, because OffsetFetch failed for it\n")
	})
}

// The member finishes its first partition while a transaction holds the offsets of its second.
func TestBoundedMemberWaitsForTheOffsetsOfANewPartition(t *testing.T) {
	kafkatest.SkipIfShort(t, "waits for two rebalances, in real time")
	t.Parallel()
	cluster, args := ordersCluster(t, 2)
	other := startConsume(t, args...)
	other.waitForStderr(t, "rcc: assigned: ")
	m := startConsume(t, append(args, "--until", "1")...)
	m.waitForStderr(t, "rcc: assigned: ")
	first := int32(0)
	if strings.Contains(m.errs.String(), "assigned: orders/1") {
		first = 1
	}

	held := failOffsetFetch(cluster, kerr.UnstableOffsetCommit, -1, "orders")
	other.interrupt(t)
	kafkatest.Wait(t, "OffsetFetch", func(context.Context) (string, bool) { return m.errs.String(), held.Hits() > 0 })
	cluster.Produce(t, "orders", first, kafkatest.Values("a"))
	cluster.Produce(t, "orders", 1-first, kafkatest.Values("b"))
	m.waitForStderr(t, "rcc: waiting: the start offsets of group g have not arrived")
	held.Remove()
	require.Equal(t, cli.ExitOK, m.exitCode(t), &m.errs)
	require.Equal(t, "a b ", m.out.String())
}
