//go:build unix

package rcworker_test

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"log"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcworker"
)

var restarts = flag.Int("restarts", 3, "processes that each real test stops or kills")

const (
	childEnv       = "RCWORKER_TEST_CHILD"
	realPartitions = 6
)

// runChild makes the test binary a service that prints each record once it has handled it. With two
// more arguments, an output topic and a transactional ID, it transforms the records instead.
func runChild() bool {
	args := strings.Fields(os.Getenv(childEnv))
	if len(args) == 0 {
		return runReplayChild() || runTransformReplayChild() || runMailerChild()
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	protocol, _ := strconv.Atoi(args[2])
	handle := func(ctx context.Context, r *kgo.Record) error {
		if err := work(ctx, rand.N(20*time.Millisecond)); err != nil {
			return err
		}
		_, err := fmt.Printf("%d %d %q\n", r.Partition, r.Offset, r.Key)
		return err
	}
	cfg, opts := rcworker.Config{Handle: handle, Concurrency: 32}, protocols[protocol]
	if len(args) == 4 { // a file, until whose removal one key in eight fails
		cfg.IsolateKeys = true
		cfg.Retries = math.MaxInt
		cfg.Backoff = func(int) time.Duration { return time.Second }
		cfg.Handle = func(ctx context.Context, r *kgo.Record) error {
			if _, err := os.Stat(args[3]); err == nil && crc32.ChecksumIEEE(r.Key)%8 == 0 {
				return errHandler
			}
			return handle(ctx, r)
		}
	}
	if len(args) > 4 && args[4] == withoutWaiting {
		cfg.Handle = produceTo(args[3])
	} else if len(args) > 4 {
		cfg = rcworker.Config{Transform: transformTo(args[3]), Concurrency: 32}
		opts = append(opts, kgo.TransactionalID(args[4]), kgo.TransactionTimeout(realTransactionTimeout))
	}
	w, err := rcworker.New(cfg, append(opts,
		kgo.SeedBrokers(args[0]), kgo.ConsumeTopics(args[1]), kgo.ConsumerGroup(args[1]),
		kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(500*time.Millisecond), kgo.AutoCommitInterval(time.Second))...)
	if err == nil {
		err = w.Run(ctx)
	}
	if err != nil {
		log.Fatal(err)
	}
	return true
}

// service is a group of child processes. They append to one file, which so has the order of their work.
type service struct {
	*kafkatest.Cluster
	t        *testing.T
	topic    string
	protocol int
	output   *os.File
}

func (s *service) startChild(more ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%s %s %d %s", childEnv, s.Addrs()[0], s.topic, s.protocol, strings.Join(more, " ")),
		"GORACE=halt_on_error=1 atexit_sleep_ms=0")
	if s.output != nil {
		cmd.Stdout = s.output
	}
	cmd.Stderr = s.t.Output()
	require.NoError(s.t, cmd.Start())
	return cmd
}

func (s *service) stopChild(cmd *exec.Cmd, sig syscall.Signal) {
	require.NoError(s.t, cmd.Process.Signal(sig))
	if err := cmd.Wait(); sig != syscall.SIGKILL {
		require.NoError(s.t, err)
	}
}

// awaitWork waits until the group is stable with n members, and has handled further records.
func (s *service) awaitWork(members int) {
	size := int64(-1)
	kafkatest.WaitWithTimeout(s.t, 3*time.Minute, "work", func(ctx context.Context) (string, bool) {
		info, err := s.output.Stat()
		require.NoError(s.t, err)
		if size < 0 && s.stableMembers(ctx) == members {
			size = info.Size()
		}
		return fmt.Sprint(size, info.Size()), size >= 0 && info.Size() > size+2000
	})
}

func (s *service) stableMembers(ctx context.Context) int {
	if groups, _ := s.Admin().DescribeConsumerGroups(ctx, s.topic); groups[s.topic].State == "Stable" {
		return len(groups[s.topic].Members)
	}
	if groups, _ := s.Admin().DescribeGroups(ctx, s.topic); groups[s.topic].State == "Stable" {
		return len(groups[s.topic].Members)
	}
	return 0
}

// oracle returns the keys of the records that Kafka's console consumer prints, up to a last one of each partition.
func (s *service) oracle(topic string, last map[recordID]bool) map[recordID]string {
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Minute)
	r, w := io.Pipe()
	var tool sync.WaitGroup
	defer tool.Wait()
	defer r.Close()
	defer cancel()
	tool.Go(func() {
		w.CloseWithError(s.Local().RunTool(ctx, nil, w, "org.apache.kafka.tools.consumer.ConsoleConsumer",
			"--bootstrap-server", s.Addrs()[0], "--topic", topic, "--from-beginning", "--isolation-level", "read_committed",
			"--property", "print.partition=true", "--property", "print.offset=true", "--property", "print.key=true", "--property", "print.value=false"))
	})
	printed := map[recordID]string{}
	lines := bufio.NewScanner(r)
	for len(last) > 0 && lines.Scan() {
		var id recordID
		if _, err := fmt.Sscanf(lines.Text(), "Partition:%d\tOffset:%d", &id.partition, &id.offset); err == nil { // it also prints warnings
			printed[id] = lines.Text()[strings.LastIndex(lines.Text(), "\t")+1:]
			delete(last, id)
		}
	}
	require.Empty(s.t, last, "ConsoleConsumer: %v", lines.Err())
	return printed
}

// handled returns the records in the output and the number of repeats. The first handling of each key's
// records must be in order.
func (s *service) handled() (ids map[recordID]bool, repeats int) {
	text, err := os.ReadFile(s.output.Name())
	require.NoError(s.t, err)
	ids = map[recordID]bool{}
	highest := map[lane]int64{}
	for line := range strings.Lines(string(text)) {
		var id recordID
		var key string
		_, err := fmt.Sscanf(line, "%d %d %q", &id.partition, &id.offset, &key)
		require.NoError(s.t, err, line)
		if ids[id] {
			repeats++
			continue
		}
		ids[id] = true
		l := lane{id.partition, key}
		require.GreaterOrEqual(s.t, id.offset, highest[l], "%v is out of order", l)
		highest[l] = id.offset
	}
	return ids, repeats
}

func (s *service) requireNoLag() {
	out, err := s.Local().Tool(s.t.Context(), "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
		"--bootstrap-server", s.Addrs()[0], "--describe", "--group", s.topic)
	require.NoError(s.t, err)
	require.Len(s.t, regexp.MustCompile(`(?m)^\S+ +\S+ +\d+ +\d+ +\d+ +0 `).FindAllString(out, -1), realPartitions, out)
}

// finish ends the input with an aborted transaction, and waits for a lag of 0. It returns the last record of each partition.
func (s *service) finish(load *kafkatest.Load) map[recordID]bool {
	t, c := s.t, s.Cluster
	load.Stop(t)
	c.WaitEndOffsets(t, s.topic, realPartitions)
	last := map[recordID]bool{}
	tail := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	for partition := range int32(realPartitions) {
		last[recordID{partition, c.Produce(t, s.topic, partition, batchOf("z"))}] = true
		tail.Produce(t, s.topic, partition, batchOf("x"))
	}
	tail.Abort(t)
	ends := c.WaitEndOffsets(t, s.topic, realPartitions)
	kafkatest.WaitWithTimeout(t, 3*time.Minute, "the commits", func(ctx context.Context) (string, bool) {
		offsets, _ := c.Admin().FetchOffsets(ctx, s.topic)
		behind := 0
		for partition, end := range ends {
			behind += int(end - offsets[s.topic][partition].At)
		}
		return fmt.Sprint(behind), behind == 0
	})
	return last
}

func TestRealProcessesComeAndGo(t *testing.T) {
	seed := testseed.Add(t, 1)
	for name, test := range map[string]struct {
		protocol int
		signal   syscall.Signal
		badKeys  bool
	}{
		"eager, stopped": {0, syscall.SIGTERM, false}, "cooperative, stopped": {1, syscall.SIGTERM, false}, "KIP-848, stopped": {2, syscall.SIGTERM, false},
		"cooperative, killed": {1, syscall.SIGKILL, false},
		"bad keys, stopped":   {1, syscall.SIGTERM, true}, "bad keys, killed": {0, syscall.SIGKILL, true},
	} {
		t.Run(name, func(t *testing.T) {
			if !test.badKeys && test.protocol != 2 {
				kafkatest.SkipIfSampling(t, "the cases with bad keys have this protocol too")
			}
			t.Parallel()
			c := kafkatest.Real(t, kafkatest.Config{Tools: true})
			output, err := os.OpenFile(t.TempDir()+"/handled", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
			require.NoError(t, err)
			defer output.Close()
			s := &service{Cluster: c, t: t, topic: c.Topic(t, kafkatest.TopicConfig{Partitions: realPartitions}), protocol: test.protocol, output: output}
			load := c.StartLoad(t, kafkatest.LoadConfig{Topic: s.topic, Partitions: realPartitions, Transactional: 3, Seed: seed})

			var args []string
			fault := t.TempDir() + "/fault"
			require.NoError(t, os.WriteFile(fault, nil, 0o600))
			if test.badKeys {
				args = append(args, fault)
			}
			children := []*exec.Cmd{s.startChild(args...)}
			for range *restarts {
				children = append(children, s.startChild(args...))
				s.awaitWork(2)
				s.stopChild(children[0], test.signal)
				children = children[1:]
			}
			require.NoError(t, os.Remove(fault))
			last := s.finish(load)
			s.stopChild(children[0], syscall.SIGTERM)

			s.requireNoLag()
			handled, repeats := s.handled()
			t.Logf("%d records, %d repeats", len(handled), repeats)
			inputs := map[recordID]bool{}
			for id := range s.oracle(s.topic, last) {
				inputs[id] = true
			}
			require.Equal(t, inputs, handled)
			require.False(t, repeats > 0 && test.signal != syscall.SIGKILL, "%d repeats", repeats)
		})
	}
}
