//go:build unix

package rcworker_test

import (
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcworker"
)

const transformReplayEnv = "RCWORKER_TEST_TRANSFORM_REPLAY"

// letterService is a transform with dead letters. Its group has the name of its topic.
type letterService struct {
	broker, topic, output, dead string
	protocol                    int
}

// config returns a transform that rejects a share of its inputs, and takes some time for each.
func (s letterService) config(rejected float64, each time.Duration) rcworker.Config {
	transform := transformTo(s.output)
	return rcworker.Config{Concurrency: 8, Retries: -1, DeadLetterTopic: s.dead, Transform: func(ctx context.Context, r *kgo.Record) ([]*kgo.Record, error) {
		if err := work(ctx, each); err != nil {
			return nil, err
		}
		if rand.Float64() < rejected {
			return nil, rcworker.Permanent(errHandler)
		}
		return transform(ctx, r)
	}}
}

func (s letterService) options(instance string) []kgo.Opt {
	return append(slices.Clone(protocols[s.protocol]),
		kgo.SeedBrokers(s.broker), kgo.ConsumeTopics(s.topic), kgo.ConsumerGroup(s.topic), kgo.TransactionalID(s.topic+"-pod"+instance),
		kgo.TransactionTimeout(realTransactionTimeout), kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(500*time.Millisecond),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelError, nil)))
}

// runTransformReplayChild makes the test binary run one slow replay after the other, until it is killed.
func runTransformReplayChild() bool {
	args := strings.Fields(os.Getenv(transformReplayEnv))
	if len(args) == 0 {
		return false
	}
	s := letterService{broker: args[0], topic: args[1], output: args[2], dead: args[3]}
	s.protocol, _ = strconv.Atoi(args[4])
	for {
		if _, err := rcworker.Replay(context.Background(), s.config(0.2, 20*time.Millisecond), allWaiting, s.options(args[5])...); err != nil {
			log.Print(err) // as on a busy machine, where a transaction can time out
		}
	}
}

func (s letterService) startReplays(t *testing.T, instance string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), fmt.Sprint(transformReplayEnv, "=", s.broker, " ", s.topic, " ", s.output, " ", s.dead, " ", s.protocol, " ", instance),
		"GORACE=halt_on_error=1 atexit_sleep_ms=0")
	cmd.Stderr = t.Output()
	require.NoError(t, cmd.Start())
	return cmd
}

// The live service rejects half of its inputs. Two replays run beside it, one with its options, and are killed in turn.
func TestRealReplayOfATransformGivesEachLetterOneOutput(t *testing.T) {
	seed := testseed.Add(t, 1)
	for name, protocol := range map[string]int{"classic": 1, "KIP-848": 2} {
		t.Run(name, func(t *testing.T) {
			if name != "classic" {
				kafkatest.SkipIfSampling(t, "another protocol")
			}
			t.Parallel()
			c := kafkatest.Real(t, kafkatest.Config{Tools: true, Settings: shortSessions})
			inputs := &service{Cluster: c, t: t, topic: c.Topic(t, kafkatest.TopicConfig{Partitions: realPartitions})}
			p := &pipeline{inputs, c.Topic(t, kafkatest.TopicConfig{})}
			s := letterService{c.Addrs()[0], p.topic, p.outputTopic, c.Topic(t, kafkatest.TopicConfig{Partitions: 4}), protocol}
			load := c.StartLoad(t, kafkatest.LoadConfig{Topic: s.topic, Partitions: realPartitions, Transactional: 3, Seed: seed})
			live, err := rcworker.New(s.config(0.5, 0), s.options("-0")...)
			require.NoError(t, err)
			running, stop := context.WithCancel(t.Context())
			stopped := make(chan error, 1)
			go func() { stopped <- live.Run(running) }()

			replays := []*exec.Cmd{s.startReplays(t, "-0"), s.startReplays(t, "-1")}
			for i := range *restarts {
				s.awaitReplayedLetters(t, c)
				p.stopChild(replays[i%2], syscall.SIGKILL)
				replays[i%2] = s.startReplays(t, fmt.Sprint("-", i%2))
			}
			s.awaitReplayedLetters(t, c)
			last := p.finish(load)
			stop()
			assert.NoError(t, <-stopped)
			for _, replay := range replays {
				p.stopChild(replay, syscall.SIGKILL)
			}

			for _, instance := range []string{"-0", "-1"} { // each aborts a transaction that may hold back letters
				stats, err := rcworker.Replay(t.Context(), s.config(0, 0), allWaiting, s.options(instance)...)
				require.NoError(t, err)
				t.Logf("a last replay: %+v", stats)
			}
			p.requireEachOutputOnce(p.oracle(s.topic, last))
		})
	}
}

func (s letterService) awaitReplayedLetters(t *testing.T, c *kafkatest.Cluster) {
	committed := func(ctx context.Context) int64 { return replayedOffsets(ctx, c, s.topic, s.dead) }
	before := committed(t.Context())
	kafkatest.WaitWithTimeout(t, 3*time.Minute, "replayed letters", func(ctx context.Context) (string, bool) { return "", committed(ctx) > before+300 })
}
