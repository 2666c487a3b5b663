package kafkatest_test

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// recordingTB records a skip or fatal error without ending the real test.
type recordingTB struct {
	testing.TB
	skipped, failed string
}

func (e *recordingTB) Skip(args ...any) {
	e.skipped = fmt.Sprint(args...)
	runtime.Goexit()
}

func (e *recordingTB) Fatal(args ...any) {
	e.failed = fmt.Sprint(args...)
	runtime.Goexit()
}

func (e *recordingTB) Skipf(format string, args ...any)  { e.Skip(fmt.Sprintf(format, args...)) }
func (e *recordingTB) Fatalf(format string, args ...any) { e.Fatal(fmt.Sprintf(format, args...)) }

// callReal calls Real and records whether it skipped or failed.
func callReal(t *testing.T, config kafkatest.Config) *recordingTB {
	e := &recordingTB{TB: t}
	done := make(chan struct{})
	go func() {
		defer close(done)
		kafkatest.Real(e, config)
	}()
	<-done
	return e
}

func TestRealSkipsOrFailsWithAReason(t *testing.T) {
	for _, test := range []struct {
		name, mode, brokers string
		config              kafkatest.Config
		skipped, failed     string
	}{
		{name: "nothing set", skipped: "KAFKA_TEST=local"},
		{name: "unknown mode", mode: "docker", failed: "KAFKA_TEST=docker, want local"},
		{name: "external, control", brokers: "127.0.0.1:1", config: kafkatest.Config{Control: true}, skipped: "KAFKA_TEST=local"},
		{name: "external, settings", brokers: "127.0.0.1:1", config: kafkatest.Config{Settings: kafkatest.HangSettings()}, skipped: "KAFKA_TEST=local"},
		{name: "external, version", brokers: "127.0.0.1:1", config: kafkatest.Config{Version: "3.9.2"}, skipped: "KAFKA_TEST=local"},
		{name: "local, private", mode: "local", config: kafkatest.Config{Private: true}, skipped: "KAFKA_TEST=full"},
		{name: "full, no Java", mode: "full", config: kafkatest.Config{Private: true}, failed: "install Java 17"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Setenv("KAFKA_TEST", test.mode)
			t.Setenv("KAFKA_BROKERS", test.brokers)
			t.Setenv("JAVA_HOME", "")
			t.Setenv("PATH", t.TempDir())
			got := callReal(t, test.config)
			require.Contains(t, got.skipped, test.skipped)
			require.Contains(t, got.failed, test.failed)
			require.Equal(t, test.skipped == "", got.skipped == "")
			require.Equal(t, test.failed == "", got.failed == "")
			require.NotContains(t, got.failed, "\n", "one line")
		})
	}
}

func TestSkipOnVirtualTimeFails(t *testing.T) {
	t.Setenv("KAFKA_TEST", "")
	bubble.Test(t, func(t *testing.T) {
		require.Contains(t, callReal(t, kafkatest.Config{}).failed, "virtual time")
	})
}

func TestExternalClusterIsUsedAndCleanedUp(t *testing.T) {
	own := kafkatest.Real(t, kafkatest.Config{})
	t.Setenv("KAFKA_BROKERS", strings.Join(own.Addrs(), ","))
	t.Setenv("KAFKA_TEST", "")
	var topic string
	t.Run("test", func(t *testing.T) {
		c := kafkatest.Real(t, kafkatest.Config{})
		require.Nil(t, c.Local())
		topic = c.Topic(t, kafkatest.TopicConfig{Partitions: 2})
		require.True(t, strings.HasPrefix(topic, "kafkatest-"))
		require.Zero(t, c.Produce(t, topic, 1, kafkatest.Values("a")))
	})
	own.WaitDeleted(t, topic)
	require.Contains(t, callReal(t, kafkatest.Config{Nodes: 2}).skipped, "needs 2 brokers")
}

// The test starts this binary again, as the next package of a CI step.
func TestBinariesShareADefaultBroker(t *testing.T) {
	kafkatest.SkipIfSampling(t, "starts brokers to test only the test kit")
	const topicVariable = "KAFKATEST_SHARED_TOPIC"
	if topic := os.Getenv(topicVariable); topic != "" {
		c := kafkatest.Real(t, kafkatest.Config{Tools: true})
		require.DirExists(t, c.Local().Node(0).PartitionDir(topic, 0))
		listed, err := c.Local().Tool(t.Context(), "org.apache.kafka.tools.TopicCommand", "--bootstrap-server", c.Addrs()[0], "--list")
		require.NoError(t, err)
		require.Contains(t, listed, topic)
		return
	}
	c := kafkatest.Real(t, kafkatest.Config{Tools: true})
	topic := c.Topic(t, kafkatest.TopicConfig{})
	next := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	next.Env = append(os.Environ(), localkafka.SharedVariable+"="+c.Local().Handle(), topicVariable+"="+topic)
	output, err := next.CombinedOutput()
	require.NoError(t, err, "%s", output)

	require.Zero(t, c.Produce(t, topic, 0, kafkatest.Values("a")), "the broker outlasts that binary")
	require.NotEqual(t, c.Addrs(), kafkatest.Real(t, kafkatest.Config{Settings: kafkatest.HangSettings()}).Addrs())
}
