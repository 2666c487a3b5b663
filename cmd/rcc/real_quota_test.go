package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// Kafka allows a burst of 10 seconds, so each test reads more than ten times its quota.

// localBroker skips an external cluster, on which the tests would leave their quotas.
func localBroker(t *testing.T) *kafkatest.Cluster {
	c := kafkatest.Real(t, kafkatest.Config{})
	if c.Local() == nil {
		t.Skip("sets quotas: run with KAFKA_TEST=local")
	}
	return c
}

// runWithQuota requires that a command succeeds, and that its only complaint is the quota.
func runWithQuota(t *testing.T, c *kafkatest.Cluster, bytesPerSecond float64, args ...string) string {
	t.Helper()
	var stdout, stderr bytes.Buffer
	args = append(args, "-b", c.Addrs()[0], "-X", "client.id="+c.ClientWithQuota(t, bytesPerSecond))
	require.Equal(t, cli.ExitOK, run(t.Context(), args, nil, &stdout, &stderr), "%s%.2000s", &stderr, &stdout)
	require.Equal(t, 1, strings.Count(stderr.String(), "a quota slows"), &stderr)
	require.NotRegexp(t, "retrying|is at offset", stderr.String())
	return stdout.String()
}

func TestRealLagUnderAQuota(t *testing.T) {
	t.Parallel()
	const partitions = 300
	c := localBroker(t)
	topic, group := c.Topic(t, kafkatest.TopicConfig{Partitions: partitions}), kafkatest.Name(t)
	for p := range int32(partitions) {
		c.Produce(t, topic, p, kafkatest.Values(strings.Repeat("v", 20_000)))
	}
	lagCommit(t, c, group, topic, make([]int64, partitions)...)

	var report struct{ Partitions []struct{ Status string } }
	require.NoError(t, json.Unmarshal([]byte(runWithQuota(t, c, 200_000, "lag", "-g", group, "-J")), &report))
	require.Len(t, report.Partitions, partitions)
	for _, row := range report.Partitions {
		require.Equal(t, "lagging", row.Status)
	}
}

func TestRealReadsUnderAQuota(t *testing.T) {
	t.Parallel()
	const transactions, quota = 30, 100_000
	c := localBroker(t)
	topic := c.Topic(t, kafkatest.TopicConfig{})
	producer := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t), Timeout: 10 * time.Minute})
	for i := range transactions {
		producer.Produce(t, topic, 0, kafkatest.Values(fmt.Sprint(i, strings.Repeat("v", 50_000))))
		if i%3 == 2 {
			producer.Abort(t)
		} else {
			producer.Commit(t)
		}
	}
	producer.Produce(t, topic, 0, kafkatest.Values("open"))
	c.WaitLSO(t, topic, 0, 2*transactions)

	var running sync.WaitGroup // they mostly wait, so -parallel must not limit them
	defer running.Wait()
	concurrently := func(name string, test func(*testing.T)) { running.Go(func() { t.Run(name, test) }) }
	concurrently("consume", func(t *testing.T) {
		got := runWithQuota(t, c, quota, "consume", topic, "--until", "stable", "-f", `Offset:%o\t%v\n`)
		// The console consumer cannot stop at an offset, so it stops after the committed records.
		want, err := c.Local().Tool(t.Context(), "org.apache.kafka.tools.consumer.ConsoleConsumer",
			"--bootstrap-server", c.Addrs()[0], "--topic", topic, "--partition", "0", "--offset", "earliest", "--property", "print.offset=true",
			"--isolation-level", "read_committed", "--max-messages", fmt.Sprint(transactions*2/3), "--timeout-ms", "60000")
		require.NoError(t, err)
		shorten := func(text string) []string {
			return regexp.MustCompile(`(?m)^Offset:.*`).FindAllString(strings.ReplaceAll(text, strings.Repeat("v", 50_000), "..."), -1)
		}
		require.Len(t, shorten(want), transactions*2/3)
		require.Equal(t, shorten(want), shorten(got))
	})
	concurrently("count", func(t *testing.T) {
		require.Contains(t, runWithQuota(t, c, quota, "count", topic, "-J"), `"committed":20,"aborted":10,"open":1,"unknown":0`)
	})
	concurrently("audit", func(t *testing.T) { // it reads the log several times
		runWithQuota(t, c, 5*quota, "check", "audit", topic, "--until", "stable")
	})
}
