//go:build linux || darwin

package localkafka_test

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// childEnv makes this test binary start a broker and wait to be killed.
const childEnv = "LOCALKAFKA_TEST_CHILD"

func TestMain(m *testing.M) {
	if os.Getenv(childEnv) != "" {
		child()
		return
	}
	os.Exit(m.Run())
}

func TestKillKeepsDataAndAddress(t *testing.T) {
	t.Run("WithKRaft", func(t *testing.T) { killAndRestart(t, kafkatest.Config{Control: true}) })
	t.Run("WithZooKeeper", func(t *testing.T) {
		killAndRestart(t, kafkatest.Config{Version: localkafka.ZooKeeperVersion, Private: true})
	})
}

func killAndRestart(t *testing.T, config kafkatest.Config) {
	c := kafkatest.Real(t, config)
	topic := c.Topic(t, kafkatest.TopicConfig{})
	c.Produce(t, topic, 0, kafkatest.Values("a", "b"))
	node := c.Local().Node(0)
	addr := node.Addr()
	require.DirExists(t, node.PartitionDir(topic, 0))

	require.NoError(t, node.Kill())
	require.False(t, node.Running())
	require.NoError(t, node.Kill(), "Kill is idempotent")
	require.NoError(t, node.Start(t.Context()))
	require.Equal(t, addr, node.Addr())
	c.WaitHW(t, topic, 0, 2)
	require.Error(t, node.Start(t.Context()), "Start fails on a running node")
}

func TestStopShutsDownCleanly(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Control: true})
	topic := c.Topic(t, kafkatest.TopicConfig{})
	c.Produce(t, topic, 0, kafkatest.Values("a"))
	node := c.Local().Node(0)
	require.NoError(t, node.Stop(t.Context()))
	require.False(t, node.Running())
	require.FileExists(t, node.PartitionDir(topic, 0)+"/../.kafka_cleanshutdown")
	require.NoError(t, node.Start(t.Context()))
	c.WaitHW(t, topic, 0, 1)
}

func TestPausedBrokerDoesNotRespond(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Control: true})
	node := c.Local().Node(0)
	topic := c.Topic(t, kafkatest.TopicConfig{})
	require.NoError(t, node.Pause())
	require.True(t, node.Paused())
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	_, err := c.HW(ctx, topic, 0)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.NoError(t, node.Continue())
	c.WaitHW(t, topic, 0, 0)
}

func TestToolOutput(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Control: true})
	topic := c.Topic(t, kafkatest.TopicConfig{})
	c.Produce(t, topic, 0, kafkatest.Values("first", "second"))
	got, err := c.Local().Tool(t.Context(), "org.apache.kafka.tools.consumer.ConsoleConsumer",
		"--bootstrap-server", c.Addrs()[0], "--topic", topic, "--from-beginning", "--max-messages", "2")
	require.NoError(t, err)
	require.Equal(t, "first\nsecond\n", got)

	_, err = c.Local().Tool(t.Context(), "no.such.Class")
	require.ErrorContains(t, err, "no.such.Class")
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	_, err = c.Local().Tool(ctx, "org.apache.kafka.tools.TopicCommand", "--bootstrap-server", c.Addrs()[0], "--list")
	require.ErrorIs(t, err, context.DeadlineExceeded)
}

// Native libraries must be unpacked into the cluster directory, so that they are
// removed even if the broker is killed.
func TestBrokerTempFilesStayInClusterDir(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Control: true})
	topic := c.Topic(t, kafkatest.TopicConfig{})
	c.Produce(t, topic, 0, kafkatest.Values("a").With(kgo.Lz4Compression()))
	unpacked, err := filepath.Glob(filepath.Join(c.Local().Dir(), "liblz4*"))
	require.NoError(t, err)
	require.NotEmpty(t, unpacked)
}

func TestLeaderFailover(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Racks: []string{"a", "b", "c"}, Private: true})
	topic := c.Topic(t, kafkatest.TopicConfig{Replication: 3})
	c.Produce(t, topic, 0, kafkatest.Values("a"))
	c.WaitISR(t, topic, 0, 1, 2, 3)
	leader := c.WaitLeader(t, topic, 0, kafkatest.AnyLeader)
	node := c.Local().Node(int(leader - 1))
	require.NoError(t, node.Kill())
	kafkatest.Wait(t, "another leader", func(ctx context.Context) (string, bool) {
		now := c.WaitLeader(t, topic, 0, kafkatest.AnyLeader)
		return "", now != leader
	})
	c.Produce(t, topic, 0, kafkatest.Values("b"))
	c.WaitHW(t, topic, 0, 2)
	require.NoError(t, node.Start(t.Context()))
	c.WaitISR(t, topic, 0, 1, 2, 3)
}

func TestStartErrorIncludesBrokerLog(t *testing.T) {
	kafkatest.Real(t, kafkatest.Config{}) // skip unless real brokers are enabled
	_, err := localkafka.Start(t.Context(), localkafka.Config{
		Version:  os.Getenv("KAFKA_VERSION"),
		Settings: map[string]string{"authorizer.class.name": "no.such.Authorizer"},
	})
	require.ErrorContains(t, err, "exited during startup")
	require.ErrorContains(t, err, "no.such.Authorizer")
}

func TestAdditionalListener(t *testing.T) {
	kafkatest.SkipIfSampling(t, "the CLI's tests use additional listeners too")
	kafkatest.Real(t, kafkatest.Config{}) // skip unless real brokers are enabled
	c, err := localkafka.Start(t.Context(), localkafka.Config{
		Version:   os.Getenv("KAFKA_VERSION"),
		Listeners: map[string]string{"SCRAM": "SASL_PLAINTEXT"},
		Settings: map[string]string{
			"sasl.enabled.mechanisms":                            "SCRAM-SHA-256",
			"listener.name.scram.scram-sha-256.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
		},
		FormatArgs: []string{"--add-scram", "SCRAM-SHA-256=[name=alice,password=secret]"},
	})
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close()) }()
	require.Len(t, c.ListenerAddrs("SCRAM"), 1)
	require.NotEqual(t, c.Addrs(), c.ListenerAddrs("SCRAM"))
	require.Empty(t, c.ListenerAddrs("OTHER"))
	requireSCRAM(t, c.ListenerAddrs("SCRAM")[0], "alice", "secret")
}

func TestParentDeathRemovesBrokerAndData(t *testing.T) {
	kafkatest.Real(t, kafkatest.Config{}) // skip unless real brokers are enabled
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), childEnv+"=1")
	cmd.Stderr = os.Stderr
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	var report childReport
	require.NoError(t, json.NewDecoder(stdout).Decode(&report))
	require.DirExists(t, report.Dir)
	require.NoError(t, syscall.Kill(report.PID, 0), "the broker exists")

	require.NoError(t, cmd.Process.Kill())
	require.Error(t, cmd.Wait(), "killed")
	kafkatest.Wait(t, "the broker to exit", func(context.Context) (string, bool) {
		return "still running", syscall.Kill(report.PID, 0) != nil
	})
	kafkatest.Wait(t, "removal of the cluster directory", func(context.Context) (string, bool) {
		_, err := os.Stat(report.Dir)
		return report.Dir + " still exists", os.IsNotExist(err)
	})
}

type childReport struct {
	PID int
	Dir string
}

// child starts a broker, pauses it to make cleanup harder, prints a childReport
// and waits to be killed.
func child() {
	c, err := localkafka.Start(context.Background(), localkafka.Config{Version: os.Getenv("KAFKA_VERSION")})
	if err == nil {
		err = c.Node(0).Pause()
	}
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(childReport{c.Node(0).PID(), c.Dir()})
	}
	if err != nil {
		_, _ = os.Stderr.WriteString(err.Error() + "\n")
		os.Exit(1)
	}
	time.Sleep(10 * time.Minute)
	os.Exit(1)
}

// requireSCRAM checks that the broker accepts the password and rejects a wrong
// one.
func requireSCRAM(t *testing.T, addr, user, password string) {
	t.Helper()
	ping := func(password string) error {
		auth := scram.Auth{User: user, Pass: password}
		client, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.SASL(auth.AsSha256Mechanism()))
		require.NoError(t, err)
		defer client.Close()
		return client.Ping(t.Context())
	}
	require.NoError(t, ping(password))
	require.Error(t, ping("not "+password))
}
