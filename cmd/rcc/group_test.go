package main

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/clitest"
	"example.com/readcommitted/cmd/rcc/internal/consume"
	"example.com/readcommitted/cmd/rcc/internal/demo"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// safeBuffer is a buffer that is safe for concurrent use.
type safeBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (s *safeBuffer) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.Write(b)
}

func (s *safeBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

// consumeRun is an rcc consume command running in the background.
type consumeRun struct {
	out, errs safeBuffer
	stop      context.CancelFunc
	code      chan int
}

func startConsume(t *testing.T, args ...string) *consumeRun {
	t.Helper()
	return startCommand(t, append([]string{"consume"}, args...)...)
}

func startCommand(t *testing.T, args ...string) *consumeRun {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	m := &consumeRun{stop: cancel, code: make(chan int, 1)}
	t.Cleanup(cancel)
	go func() { m.code <- run(ctx, args, nil, &m.out, &m.errs) }()
	return m
}

func (m *consumeRun) waitForStderr(t *testing.T, text string) {
	t.Helper()
	require.Eventually(t, func() bool { return strings.Contains(m.errs.String(), text) },
		20*time.Second, 10*time.Millisecond, "stderr does not contain %q: %s", text, &m.errs)
}

// Two members share the partitions. When one leaves, the other resumes at its
// committed offsets, so every record is printed exactly once.
func TestMembersShareAndTakeOver(t *testing.T) {
	t.Parallel()
	const partitions = 4
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(partitions, "orders"))
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	write := ordersProducer(t, cluster)
	args := []string{"orders", "-g", "g", "-b", cluster.ListenAddrs()[0], "-f", `%p/%o `}

	write(partitions, 5)
	a := startConsume(t, args...)
	a.waitForRecords(t, partitions*5)
	b := startConsume(t, args...)
	a.waitForStderr(t, "rcc: revoked: orders/")
	b.waitForStderr(t, "rcc: assigned: orders/")
	write(partitions, 5)
	require.Eventually(t, func() bool { return printed(a, b) == partitions*10 }, 20*time.Second, 10*time.Millisecond)
	require.NotZero(t, printed(b), "the second member printed no records")

	a.stop()
	require.Equal(t, cli.ExitInterrupted, <-a.code, &a.errs)
	require.Contains(t, a.errs.String(), "rcc: group g: committed offsets advanced by ")
	write(partitions, 5)
	require.Eventually(t, func() bool { return printed(a, b) == partitions*15 }, 20*time.Second, 10*time.Millisecond)
	b.stop()
	require.Equal(t, cli.ExitInterrupted, <-b.code, &b.errs)

	all := strings.Fields(a.out.String() + b.out.String())
	slices.Sort(all)
	require.Len(t, slices.Compact(slices.Clone(all)), partitions*15, "duplicate records: %v", all)
	for p := range int32(partitions) {
		require.EqualValues(t, 15, committedOffset(cluster, "g", "orders", p))
	}
}

func (m *consumeRun) waitForRecords(t *testing.T, records int) {
	t.Helper()
	require.Eventually(t, func() bool { return printed(m) == records }, 20*time.Second, 10*time.Millisecond, "%s", &m.errs)
}

// printed returns the number of records printed. The format must end each record
// with one space.
func printed(members ...*consumeRun) (n int) {
	for _, m := range members {
		n += strings.Count(m.out.String(), " ")
	}
	return n
}

// ordersProducer returns a function that produces n records to each of the first
// partitions of orders.
func ordersProducer(t *testing.T, cluster *kfake.Cluster) func(partitions int32, n int) {
	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	require.NoError(t, err)
	t.Cleanup(client.Close)
	return func(partitions int32, n int) {
		for p := range partitions {
			for range n {
				require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Partition: p, Value: []byte("v")}).FirstErr())
			}
		}
	}
}

// A bounded read without partitions waits for an assignment, and exits when that
// assignment is finished.
func TestBoundedMemberWaitsForAssignment(t *testing.T) {
	kafkatest.SkipIfShort(t, "waits 7 s of real time")
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "orders"))
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	write := ordersProducer(t, cluster)
	args := []string{"orders", "-g", "g", "-b", cluster.ListenAddrs()[0], "-f", `%p/%o `}

	write(1, 2)
	first := startConsume(t, args...)
	first.waitForRecords(t, 2)
	second := startConsume(t, append(args, "-e", "stable")...)
	require.Eventually(t, func() bool { return len(cluster.GroupInfo("g").Members) == 2 }, 20*time.Second, 10*time.Millisecond)
	second.waitForStderr(t, "rcc: waiting: group g has assigned no partition to this member\n")
	write(1, 2)
	first.waitForRecords(t, 4)
	first.stop()
	require.Equal(t, cli.ExitInterrupted, <-first.code, &first.errs)
	require.Equal(t, cli.ExitOK, <-second.code, &second.errs)
	require.Contains(t, second.errs.String(), "rcc: assigned: orders/0 from 4 until 4\n")
	require.Empty(t, second.out.String())
}

// A fenced member rejoins and resumes at the committed offsets, even in
// partitions that it had finished. It prints duplicates rather than leave
// records uncommitted.
func TestFencedMemberResumesAtCommittedOffset(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(2, "orders"))
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	write := ordersProducer(t, cluster)
	write(2, 1)
	write(1, 1) // only partition 0 reaches offset 2
	m := startConsume(t, "orders", "-g", "g", "-b", cluster.ListenAddrs()[0], "-f", `%p/%o `, "-e", "2")
	m.waitForRecords(t, 3)
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Group: "g", Err: kerr.UnknownMemberID, Count: 1})
	m.waitForStderr(t, "rcc: lost: orders/0, orders/1; records printed since the last commit will be redelivered\n")
	m.waitForRecords(t, 6)
	write(2, 1)
	require.Equal(t, cli.ExitOK, <-m.code, &m.errs)
	all := strings.Fields(m.out.String())
	slices.Sort(all)
	require.Equal(t, []string{"0/0", "0/0", "0/1", "0/1", "1/0", "1/0", "1/1"}, all)
	require.EqualValues(t, 2, committedOffset(cluster, "g", "orders", 0))
	require.EqualValues(t, 2, committedOffset(cluster, "g", "orders", 1))
	require.Contains(t, m.errs.String(), "rcc: group g: UNKNOWN_MEMBER_ID")
	require.Contains(t, m.errs.String(), "rcc: 2 partitions: 7 records delivered")
	require.Contains(t, m.errs.String(), "rcc: group g: committed offsets advanced by 4 in 2 partitions, 1 rebalance\n")
}

func TestFailedOutput(t *testing.T) {
	const size = 16
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "orders"))
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	s := demo.NewScript("orders", "", nil, []kgo.Opt{kgo.SeedBrokers(cluster.ListenAddrs()...)})
	defer s.Close(t.Context())
	require.NoError(t, s.Run(t.Context(), demo.Step{Producer: demo.PlainProducer, Action: demo.Send, Records: 20_000}))
	for name, tt := range map[string]struct{ bytes, want int }{
		"nothing":             {0, -1},
		"less than a record":  {size - 1, -1},
		"one record":          {size, 1},
		"partial last record": {7*size + 3, 7},
		"several writes":      {12_345*size + 9, 12_345},
		"all but a byte":      {20_000*size - 1, 19_999},
	} {
		t.Run("a full disk commits only complete records/"+name, func(t *testing.T) {
			var errs bytes.Buffer
			args := []string{"consume", "orders", "-g", name, "-b", cluster.ListenAddrs()[0], "-f", `%o{hex64}`}
			code := run(t.Context(), args, nil, &clitest.FullDisk{Capacity: tt.bytes}, &errs)
			require.Equal(t, cli.ExitError, code, errs.String())
			require.Contains(t, errs.String(), fmt.Sprintf("; next %d (the first offset not written)", max(0, tt.want)))
			require.EqualValues(t, tt.want, committedOffset(cluster, name, "orders", 0))
			require.NotContains(t, errs.String(), "B delivered", "the summary must not report unprinted bytes as delivered")
		})
	}
	t.Run("a closed pipe commits nothing", func(t *testing.T) {
		var errs bytes.Buffer
		args := []string{"consume", "orders", "-g", "pipe", "-b", cluster.ListenAddrs()[0], "-f", `%o{hex64}`}
		require.Equal(t, cli.ExitOK, run(t.Context(), args, nil, &clitest.ShortPipe{Capacity: 12_345 * size}, &errs), &errs)
		require.EqualValues(t, -1, committedOffset(cluster, "pipe", "orders", 0))
		require.Contains(t, errs.String(), "no final commit")
	})
}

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

func (m *consumeRun) interrupt(t *testing.T) {
	t.Helper()
	m.stop()
	require.Equal(t, cli.ExitInterrupted, m.exitCode(t), &m.errs)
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
	args[len(args)-1] += strings.Repeat("x", consume.FlushBytes) // the format
	for range 5 {                                                // a poll does not always return several partitions
		var errs bytes.Buffer
		require.Equal(t, cli.ExitError, run(t.Context(), append([]string{"consume"}, args...), nil, &clitest.FullDisk{}, &errs), &errs)
		require.Equal(t, partitions, strings.Count(errs.String(), "; next 0"), &errs)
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
	require.Equal(t, cli.ExitError, m.exitCode(t), &m.errs)
	require.Contains(t, m.errs.String(), "offset 500 is out of range")
	require.EqualValues(t, 500, committedOffset(cluster.Fake(), "g", "orders", 0))
}

func TestReassignmentWithoutCommitKeepsStartOffset(t *testing.T) {
	t.Parallel()
	cluster, args := ordersCluster(t, 1)
	cluster.Produce(t, "orders", 0, kafkatest.Values("before"))
	m := startConsume(t, append(args, "--from", "end")...)
	m.waitForStderr(t, "assigned: orders/0 from 1")

	// After UNKNOWN_MEMBER_ID, kgo would join as a new member, and wait for the session timeout of the old one.
	joins := cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.JoinGroup}, Group: "g", Err: kerr.CoordinatorLoadInProgress, Count: -1})
	cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Group: "g", Err: kerr.UnknownMemberID, Count: 1})
	m.waitForStderr(t, "lost: orders/0")
	cluster.Produce(t, "orders", 0, kafkatest.Values("meanwhile"))
	require.NoError(t, joins.Wait(t.Context(), 1))
	joins.Remove()

	m.waitForRecords(t, 1)
	require.Equal(t, "meanwhile ", m.out.String())
	m.interrupt(t)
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
		m.interrupt(t)
	})
	t.Run("a bounded read fails", func(t *testing.T) {
		m := start(t, "--from", "1", "--until", "3")
		require.Equal(t, cli.ExitError, m.exitCode(t), &m.errs)
		require.Equal(t, "old ", m.out.String())
	})
}

// kafka-consumer-groups reports no lag after a group read, even though the log
// ends in markers and aborted records.
func TestRealConsumeAsMemberLeavesNoLag(t *testing.T) {
	cluster := kafkatest.Real(t, kafkatest.Config{Tools: true})
	topic := cluster.Topic(t, kafkatest.TopicConfig{})
	s := demo.NewScript(topic, topic+"-", cluster.Admin(), []kgo.Opt{kgo.SeedBrokers(cluster.Addrs()...)})
	defer s.Close(t.Context())
	require.NoError(t, s.Run(t.Context(), demo.Steps...))
	require.NoError(t, s.Run(t.Context(), demo.Step{Producer: "loader", Action: demo.Commit}, demo.Step{Producer: "billing", Action: demo.Send, Records: 20}, demo.Step{Producer: "billing", Action: demo.Abort}))
	group := topic + "-group"

	var out, errs bytes.Buffer
	args := []string{"consume", topic, "-b", strings.Join(cluster.Addrs(), ","), "-g", group, "-e", "stable", "-f", `%o\n`}
	require.Equal(t, cli.ExitOK, run(t.Context(), args, nil, &clitest.ShortPipe{Capacity: 20}, &errs), "a closed pipe commits nothing: %s", &errs)
	require.Equal(t, cli.ExitOK, run(t.Context(), args, nil, &out, &errs), errs.String())
	require.Equal(t, 28, strings.Count(out.String(), "\n"), errs.String())

	row := describeGroup(t, cluster, group)
	require.Equal(t, row[4], row[3], "committed and log end offset: %v", row)
	require.Equal(t, "0", row[5], "lag: %v", row)

	out.Reset()
	require.Equal(t, cli.ExitOK, run(t.Context(), args, nil, &out, &errs), errs.String())
	require.Empty(t, out.String())
}

// describeGroup returns the kafka-consumer-groups row of a group with one
// partition: GROUP, TOPIC, PARTITION, CURRENT-OFFSET, LOG-END-OFFSET, LAG.
func describeGroup(t *testing.T, cluster *kafkatest.Cluster, group string) []string {
	t.Helper()
	out, err := cluster.Local().Tool(t.Context(), "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
		"--bootstrap-server", cluster.Addrs()[0], "--describe", "--group", group)
	require.NoError(t, err)
	for row := range strings.Lines(out) {
		if f := strings.Fields(row); len(f) >= 6 && f[0] == group {
			return f
		}
	}
	require.Fail(t, "kafka-consumer-groups does not list the group", out)
	return nil
}
