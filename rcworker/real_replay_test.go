//go:build unix

package rcworker_test

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcworker"
)

const replayChildEnv = "RCWORKER_TEST_REPLAY"

func lineOf(r *kgo.Record) string {
	return fmt.Sprintf("%s %d %d %s", r.Topic, r.Partition, r.Offset, r.Value)
}

// runReplayChild makes the test binary a replay that prints each record. Its arguments are a broker, a group and a dead-letter topic.
func runReplayChild() bool {
	args := strings.Fields(os.Getenv(replayChildEnv))
	if len(args) == 0 {
		return false
	}
	cfg := rcworker.Config{Concurrency: 32, DeadLetterTopic: args[2], Handle: func(_ context.Context, r *kgo.Record) error {
		_, err := fmt.Println(lineOf(r))
		return err
	}}
	if _, err := rcworker.Replay(context.Background(), cfg, allWaiting, kgo.SeedBrokers(args[0]), kgo.ConsumerGroup(args[1]),
		kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(500*time.Millisecond)); err != nil {
		log.Fatal(err)
	}
	return true
}

// replayedOffsets returns the sum of the commits of a group's replays.
func replayedOffsets(ctx context.Context, c *kafkatest.Cluster, group, dead string) (sum int64) {
	offsets, _ := c.Admin().FetchOffsets(ctx, group+".replay")
	for _, o := range offsets[dead] {
		sum += o.At
	}
	return sum
}

// replayProcess replays a group's letters in a child, and returns the lines that it has printed. If killAfter is
// positive, it kills the child after that many lines and a commit. The full pipe blocks the handlers meanwhile.
func replayProcess(t *testing.T, c *kafkatest.Cluster, group, dead string, killAfter int) (printed []string) {
	committed := func(ctx context.Context) int64 { return replayedOffsets(ctx, c, group, dead) }
	before := committed(t.Context())
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%s %s %s", replayChildEnv, c.Addrs()[0], group, dead), "GORACE=halt_on_error=1 atexit_sleep_ms=0")
	cmd.Stderr = t.Output()
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		printed = append(printed, lines.Text())
		switch len(printed) {
		case killAfter / 2: // so that the kill finds both committed and uncommitted work
			kafkatest.Wait(t, "a commit", func(ctx context.Context) (string, bool) { return "", committed(ctx) > before })
		case killAfter:
			require.NoError(t, cmd.Process.Kill())
		}
	}
	if killAfter > 0 {
		require.ErrorContains(t, cmd.Wait(), "killed")
	} else {
		require.NoError(t, cmd.Wait())
	}
	return printed
}

func TestRealReplaySurvivesKills(t *testing.T) {
	t.Parallel()
	const letters = 100_000
	c := kafkatest.Real(t, kafkatest.Config{})
	input, dead := c.Topic(t, kafkatest.TopicConfig{Partitions: realPartitions}), c.Topic(t, kafkatest.TopicConfig{Partitions: 4})
	groups := []string{input + "-billing", input + "-shipping"}
	records := make([]*kgo.Record, letters)
	for i := range records { // the value is the index of the group that rejects it
		records[i] = &kgo.Record{Topic: input, Key: fmt.Append(nil, i), Value: fmt.Append(nil, i%2)}
	}
	require.NoError(t, c.Client(t, kgo.RecordPartitioner(kgo.RoundRobinPartitioner())).ProduceSync(t.Context(), records...).FirstErr())

	var services []*rcworker.Worker // they keep running beside the replays
	for i, group := range groups {
		w, err := rcworker.New(rcworker.Config{Concurrency: 512, Retries: -1, DeadLetterTopic: dead, Handle: func(_ context.Context, r *kgo.Record) error {
			if string(r.Value) == fmt.Sprint(i) {
				return rcworker.Permanent(errHandler)
			}
			return nil
		}}, append(c.Options(), kgo.ConsumerGroup(group), kgo.ConsumeTopics(input))...)
		require.NoError(t, err)
		result := make(chan error, 1)
		go func() { result <- w.Run(t.Context()) }()
		t.Cleanup(func() { require.NoError(t, <-result) })
		services = append(services, w)
	}
	for _, w := range services {
		kafkatest.WaitWithTimeout(t, 3*time.Minute, "the dead letters", func(context.Context) (string, bool) {
			s := w.Stats()
			return fmt.Sprint(s), s.Handled+s.DeadLettered == letters
		})
	}

	for i, runs := range [][]int{{15_000, 15_000, 0}, {0}} {
		replayed, calls := map[string]bool{}, 0
		for _, killAfter := range runs {
			for _, line := range replayProcess(t, c, groups[i], dead, killAfter) {
				replayed[line] = true
				calls++
			}
		}
		t.Logf("group %d: %d records, %d repeats", i, len(replayed), calls-len(replayed))
		for n, r := range records {
			require.Equal(t, n%2 == i, replayed[lineOf(r)], "group %d, record %d", i, n)
		}
	}
	for _, w := range services {
		require.EqualValues(t, letters, w.Stats().Calls, "no live service gets a record again")
	}
}
