//go:build unix

package rcworker_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"maps"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcworker"
)

const (
	mailerEnv        = "RCWORKER_TEST_MAILER"
	largeOutputBytes = 200_000
)

// mailer is a child process whose handler produces one output, with the input's partition and offset as its key. Its group
// has the name of its topic.
type mailer struct {
	Brokers             []string
	Topic, Output, Dead string
	Protocol            int
	ClientID            string
	Session             time.Duration // in a classic group

	Bytes  int           // of an output's value
	Delay  time.Duration // of a call
	Sync   bool          // it returns the result of ProduceSync
	Reject bool          // each input becomes a dead letter
	Replay bool

	LargeEvery int64          // if positive, the inputs at its multiples have outputs of largeOutputBytes
	User       kafkatest.User // for SCRAM, unless it is zero
}

func runMailerChild() bool {
	var m mailer
	if json.Unmarshal([]byte(os.Getenv(mailerEnv)), &m) != nil {
		return false
	}
	if err := m.run(); err != nil {
		log.Fatal(err)
	}
	return true
}

func (m mailer) run() (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	cfg := rcworker.Config{Concurrency: 32, Retries: 1, DeadLetterTopic: m.Dead, Handle: func(ctx context.Context, r *kgo.Record) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		output := &kgo.Record{Topic: m.Output, Key: fmt.Append(nil, r.Partition, r.Offset), Value: noise(m.Bytes)}
		if m.LargeEvery > 0 && r.Offset%m.LargeEvery == 0 {
			output.Value = noise(largeOutputBytes)
		}
		switch err := work(ctx, m.Delay); {
		case err != nil:
			return err
		case m.Reject:
			return rcworker.Permanent(errHandler)
		case m.Sync:
			return rcworker.ProduceSync(ctx, output)
		default:
			return rcworker.Produce(ctx, output)
		}
	}}
	opts := append(slices.Clone(protocols[m.Protocol]), kgo.SeedBrokers(m.Brokers...), kgo.ConsumeTopics(m.Topic), kgo.ConsumerGroup(m.Topic),
		kgo.ClientID(m.ClientID), kgo.SessionTimeout(m.Session), kgo.HeartbeatInterval(500*time.Millisecond))
	if m.User.Name != "" {
		opts = append(opts, kgo.SASL(m.User.SHA256()))
	}
	if m.Replay {
		_, err = rcworker.Replay(ctx, cfg, allWaiting, opts...)
		return err
	}
	w, err := rcworker.New(cfg, opts...)
	if err != nil {
		return err
	}
	return w.Run(ctx)
}

// mailing is a backlog of inputs, and the settings of its mailers.
type mailing struct {
	*pipeline
	mailer
	inputs map[recordID]string // as Kafka's console consumer reads them
	log    syncLog             // of all mailers
}

// withMailing runs a test in a classic group and with KIP-848.
func withMailing(t *testing.T, nodes, inputs int, session time.Duration, test func(*testing.T, *mailing)) {
	t.Helper()
	for name, protocol := range mailingProtocols {
		t.Run(name, func(t *testing.T) {
			test(t, newMailing(t, kafkatest.Real(t, mailingCluster(nodes, session)), inputs, protocol, session))
		})
	}
}

var mailingProtocols = map[string]int{"classic": 1, "KIP-848": 2}

func mailingCluster(nodes int, session time.Duration) kafkatest.Config {
	settings := maps.Clone(shortSessions)
	settings["group.consumer.session.timeout.ms"] = fmt.Sprint(session.Milliseconds())
	return kafkatest.Config{Tools: true, Settings: settings, Nodes: nodes, Private: true, Control: true}
}

// newMailing writes the inputs. The output has one replica.
func newMailing(t *testing.T, c *kafkatest.Cluster, inputs, protocol int, session time.Duration) *mailing {
	t.Helper()
	replicated := kafkatest.TopicConfig{Partitions: realPartitions, Replication: int16(len(c.Addrs()))}
	p := &pipeline{&service{Cluster: c, t: t, topic: c.Topic(t, replicated)}, c.Topic(t, kafkatest.TopicConfig{Partitions: 1, Replication: 1})}
	last := map[recordID]bool{}
	for partition := range int32(realPartitions) {
		c.Produce(t, p.topic, partition, keyedRecords(inputs/realPartitions-1, inputs, "first"))
		last[recordID{partition, c.Produce(t, p.topic, partition, batchOf("z"))}] = true
	}
	m := &mailing{pipeline: p, inputs: p.oracle(p.topic, last), mailer: mailer{
		Brokers: c.Addrs(), Topic: p.topic, Output: p.outputTopic, Dead: c.Topic(t, replicated), Protocol: protocol, ClientID: "mailer", Session: session,
	}}
	t.Cleanup(func() { t.Log(m.log.String()) })
	return m
}

func (m *mailing) start() *exec.Cmd {
	settings, err := json.Marshal(m.mailer)
	require.NoError(m.t, err)
	cmd := exec.CommandContext(m.t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), mailerEnv+"="+string(settings), "GORACE=halt_on_error=1 atexit_sleep_ms=0")
	cmd.Stderr = &m.log
	require.NoError(m.t, cmd.Start())
	return cmd
}

func (m *mailing) commits(ctx context.Context) (byPartition map[int32]int64, sum int) {
	offsets, _ := m.Admin().FetchOffsets(ctx, m.topic)
	byPartition = map[int32]int64{}
	for partition, o := range offsets[m.topic] {
		byPartition[partition] = o.At
		sum += int(o.At)
	}
	return byPartition, sum
}

// finishBacklog runs a mailer until all inputs are committed.
func (m *mailing) finishBacklog() {
	child := m.start()
	m.awaitCommits()
	m.stopChild(child, syscall.SIGTERM)
}

func (m *mailing) awaitCommits() {
	kafkatest.WaitWithTimeout(m.t, 5*time.Minute, "the commits", func(ctx context.Context) (string, bool) {
		_, sum := m.commits(ctx)
		return fmt.Sprint(sum), sum == len(m.inputs)
	})
}

func (m *mailing) awaitOutputs(more int64) {
	from := m.WaitEndOffsets(m.t, m.Output, 1)[0]
	kafkatest.WaitWithTimeout(m.t, 3*time.Minute, "outputs", func(ctx context.Context) (string, bool) {
		lso, err := m.LSO(ctx, m.Output, 0)
		return fmt.Sprint(lso, err), lso >= from+more
	})
}

// deadLetters returns the inputs that have one.
func (m *mailing) deadLetters() map[recordID]bool {
	ids := make(map[recordID]bool)
	for _, letter := range readPartitions(m.t, m.Cluster, m.Dead, realPartitions) {
		var id recordID
		_, err := fmt.Sscan(headerOf(letter, rcworker.HeaderPartition)+" "+headerOf(letter, rcworker.HeaderOffset), &id.partition, &id.offset)
		require.NoError(m.t, err)
		ids[id] = true
	}
	return ids
}

func TestRealReplayLosesNoOutputWithoutALeader(t *testing.T) {
	withMailing(t, 3, 24_000, 6*time.Second, func(t *testing.T, m *mailing) {
		m.Reject = true
		m.finishBacklog()
		m.Reject = false
		m.Replay = true
		m.Delay = 20 * time.Millisecond

		killed := m.start()
		m.awaitOutputs(1000)
		survivor := m.start()
		m.awaitOutputs(5000)
		node := m.Local().Node(int(m.Partition(t, m.Output, 0).Leader) - 1)
		require.NoError(t, node.Kill())
		kafkatest.Wait(t, "the warning", func(context.Context) (string, bool) {
			return "", strings.Contains(m.log.String(), "are not delivered yet")
		})
		m.stopChild(killed, syscall.SIGKILL)
		require.NoError(t, node.Start(t.Context()))
		if err := survivor.Wait(); err != nil { // a drain in the outage can stop it
			t.Log("the replay has failed:", err)
			require.NoError(t, m.start().Wait())
		}
		m.requireEachOutput(m.inputs)
	})
}

// The session timeout is the default, because a throttle delays heartbeats too.
func TestRealStopsUnderAProduceQuotaRepeatNothing(t *testing.T) {
	withMailing(t, 1, 90_000, 45*time.Second, func(t *testing.T, m *mailing) {
		m.ClientID = m.ClientWithProduceQuota(t, 1_000_000)
		m.Bytes = 1000
		stop := func(child *exec.Cmd) {
			began := time.Now()
			m.stopChild(child, syscall.SIGTERM)
			t.Log("a stop took", time.Since(began))
		}
		first := m.start()
		m.awaitOutputs(20_000)
		second := m.start()
		m.awaitOutput(2)
		stop(first)
		m.awaitOutput(1)
		stop(second)
		_, committed := m.commits(t.Context())
		require.Less(t, committed, len(m.inputs), "the stops have met a backlog")
		require.EqualValues(t, committed, m.WaitEndOffsets(t, m.Output, 1)[0], "outputs")

		killed := m.start()
		m.awaitOutput(1)
		m.stopChild(killed, syscall.SIGKILL)
		m.finishBacklog()
		m.requireEachOutput(m.inputs)
	})
}

func TestRealRecreatedOutputTopicMakesNoDeadLetter(t *testing.T) {
	withMailing(t, 1, 60_000, 6*time.Second, func(t *testing.T, m *mailing) {
		m.Sync = true
		m.Delay = 20 * time.Millisecond
		children := []*exec.Cmd{m.start(), m.start()}
		m.awaitOutput(2)
		_, err := m.Admin().DeleteTopic(t.Context(), m.Output)
		require.NoError(t, err)
		kafkatest.Wait(t, "the new topic", func(ctx context.Context) (string, bool) {
			_, err := m.Admin().CreateTopic(ctx, 1, 1, nil, m.Output)
			return fmt.Sprint(err), err == nil
		})
		kafkatest.Wait(t, "the advice", func(context.Context) (string, bool) {
			return "", strings.Contains(m.log.String(), "a restart writes to the new one")
		})
		for _, child := range children { // one that had not produced yet knows only the new topic, and goes on
			_ = child.Process.Signal(syscall.SIGTERM) // it fails if the child has exited
			t.Log("a mailer has ended with:", child.Wait())
		}

		// The outputs of the committed inputs were deleted with the old topic.
		commits, _ := m.commits(t.Context())
		uncommitted := maps.Clone(m.inputs)
		maps.DeleteFunc(uncommitted, func(id recordID, _ string) bool { return id.offset < commits[id.partition] })
		m.Delay = 0
		killed := m.start()
		m.awaitOutput(1)
		m.stopChild(killed, syscall.SIGKILL)
		m.finishBacklog()
		m.requireEachOutput(uncommitted)
		require.Empty(t, m.deadLetters())
	})
}
