package main

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/kafkatest"
)

// ordersCluster returns a cluster with the topic orders, and the arguments that
// read it in group g.
func ordersCluster(t *testing.T, partitions int32) (*kafkatest.Cluster, []string) {
	cluster := kafkatest.Fake(t, kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(partitions, "orders")}})
	return cluster, []string{"orders", "-g", "g", "-b", cluster.Addrs()[0], "-f", "%v "}
}

// exitCode waits for the command to end.
func (m *consumeRun) exitCode(t *testing.T) int {
	t.Helper()
	kafkatest.Wait(t, "rcc to exit", func(context.Context) (string, bool) { return m.errs.String(), len(m.code) > 0 })
	return <-m.code
}

// The write fails in the first partition of a poll, before the records of the
// others reach the printer.
func TestOutputErrorCommitsNoUnprintedPartition(t *testing.T) {
	t.Parallel()
	const partitions = 16
	cluster, args := ordersCluster(t, partitions)
	for p := range int32(partitions) {
		cluster.Produce(t, "orders", p, kafkatest.Values("v"))
	}
	args = append(args, "-f", strings.Repeat("x", flushBytes))
	for range 5 { // a poll does not always return several partitions
		var errs bytes.Buffer
		require.Equal(t, ExitOK, run(t.Context(), append([]string{"consume"}, args...), nil, brokenPipe{}, &errs), &errs)
		for p := range int32(partitions) {
			require.EqualValues(t, -1, committedOffset(cluster.Fake(), "g", "orders", p), "partition %d", p)
		}
	}
}

func TestCommitBeyondLogEndFailsBoundedRead(t *testing.T) {
	t.Parallel()
	cluster, args := ordersCluster(t, 1)
	cluster.Produce(t, "orders", 0, kafkatest.Values("a", "b"))
	var offsets kadm.Offsets
	offsets.AddOffset("orders", 0, 500, -1)
	_, err := cluster.Admin().CommitOffsets(t.Context(), "g", offsets)
	require.NoError(t, err)

	m := startConsume(t, append(args, "--until", "stable")...)
	require.Equal(t, ExitError, m.exitCode(t), &m.errs)
	require.Contains(t, m.errs.String(), "offset 500 is out of range")
	require.EqualValues(t, 500, committedOffset(cluster.Fake(), "g", "orders", 0))
}

func TestReassignmentWithoutCommitKeepsStartOffset(t *testing.T) {
	t.Parallel()
	cluster, args := ordersCluster(t, 1)
	cluster.Produce(t, "orders", 0, kafkatest.Values("before"))
	m := startConsume(t, append(args, "--from", "end")...)
	m.waitForStderr(t, "assigned: orders/0 from 1")

	joins := cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.JoinGroup}, Group: "g", Err: kerr.UnknownMemberID, Count: -1})
	cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Group: "g", Err: kerr.UnknownMemberID, Count: 1})
	m.waitForStderr(t, "lost: orders/0")
	cluster.Produce(t, "orders", 0, kafkatest.Values("meanwhile"))
	joins.Remove()

	m.waitForRecords(t, 1)
	require.Equal(t, "meanwhile ", m.out.String())
	m.stop()
	require.Equal(t, ExitInterrupted, m.exitCode(t), &m.errs)
}

func TestMemberAfterTopicRecreation(t *testing.T) {
	t.Parallel()
	start := func(t *testing.T, bounds ...string) *consumeRun {
		t.Parallel()
		cluster, args := ordersCluster(t, 1)
		cluster.Produce(t, "orders", 0, kafkatest.Values("old", "old"))
		m := startConsume(t, append(args, bounds...)...)
		m.waitForRecords(t, 1)
		require.NoError(t, cluster.Fake().DeleteTopic("orders"))
		require.NoError(t, cluster.Fake().CreateTopic("orders", 1, nil))
		cluster.Produce(t, "orders", 0, kafkatest.Values("a", "b", "c", "d"))
		return m
	}
	t.Run("an unbounded read starts at the beginning", func(t *testing.T) {
		m := start(t, "--from", "1")
		m.waitForRecords(t, 5)
		require.Equal(t, "old a b c d ", m.out.String())
		m.stop()
		require.Equal(t, ExitInterrupted, m.exitCode(t), &m.errs)
	})
	t.Run("a bounded read fails", func(t *testing.T) {
		m := start(t, "--from", "1", "--until", "3")
		require.Equal(t, ExitError, m.exitCode(t), &m.errs)
		require.Equal(t, "old ", m.out.String())
	})
}
