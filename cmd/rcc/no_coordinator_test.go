package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestCommandsNameAMissingCoordinator(t *testing.T) {
	kafkatest.SkipIfShort(t, "waits for the commands' timeouts, in real time")
	t.Parallel()
	c := kafkatest.Fake(t, kafkatest.Config{})
	c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.FindCoordinator}, Err: kerr.CoordinatorNotAvailable, Count: -1})
	testMissingCoordinator(t, c)

	t.Run("check run, while it waits", func(t *testing.T) {
		t.Parallel()
		check := startCommand(t, "check", "run", "L-01", "--yes", "-b", c.Addrs()[0])
		check.waitForStderr(t, cli.NoCoordinatorHint)
		check.interrupt(t)
	})
}

// One broker has Kafka's defaults for its internal topics.
func TestRealCommandsNameAMissingCoordinator(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Private: true, Settings: map[string]string{
		"offsets.topic.replication.factor": "3", "transaction.state.log.replication.factor": "3", "transaction.state.log.min.isr": "2",
	}})
	testMissingCoordinator(t, c)

	t.Run("check run", func(t *testing.T) {
		t.Parallel()
		var stdout, stderr bytes.Buffer
		code := run(t.Context(), []string{"check", "run", "L-01", "--yes", "-b", c.Addrs()[0]}, nil, &stdout, &stderr)
		require.Equal(t, cli.ExitUndecided, code, &stderr)
		require.Contains(t, stderr.String(), cli.NoCoordinatorHint)
		require.Contains(t, stdout.String(), cli.NoCoordinatorHint)
		require.NotContains(t, stdout.String()+stderr.String(), "--slow")
	})
}

func testMissingCoordinator(t *testing.T, c *kafkatest.Cluster) {
	topic := c.Topic(t, kafkatest.TopicConfig{})
	for line, want := range map[string]int{
		"consume TOPIC -g g": cli.ExitError, "lag -g g -g h": cli.ExitUndecided, "txn terminate id": cli.ExitError,
	} {
		t.Run(line, func(t *testing.T) {
			t.Parallel()
			var stdout, stderr bytes.Buffer
			args := append(strings.Fields(strings.Replace(line, "TOPIC", topic, 1)), "-b", c.Addrs()[0])
			require.Equal(t, want, run(t.Context(), args, nil, &stdout, &stderr), &stderr)
			require.Equal(t, 1, strings.Count(stderr.String(), cli.NoCoordinatorHint), &stderr)
			require.Contains(t, stdout.String()+stderr.String(), "COORDINATOR_NOT_AVAILABLE")
		})
	}
}
