//go:build unix

package rcworker_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os/exec"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
)

// realTransactionTimeout is below the session timeout, so a member that has lost its session has passed both.
const realTransactionTimeout = 5 * time.Second

// shortSessions gives KIP-848 groups the timeouts that the children set for classic ones.
var shortSessions = map[string]string{
	"group.consumer.min.session.timeout.ms": "6000", "group.consumer.session.timeout.ms": "6000",
	"group.consumer.min.heartbeat.interval.ms": "500", "group.consumer.heartbeat.interval.ms": "500",
}

// transformTo returns a transform whose output has the input's partition and offset as its key.
func transformTo(output string) transform {
	return func(ctx context.Context, r *kgo.Record) ([]*kgo.Record, error) {
		return []*kgo.Record{{Topic: output, Key: fmt.Appendf(nil, "%d %d", r.Partition, r.Offset)}}, work(ctx, rand.N(10*time.Millisecond))
	}
}

// pipeline is a service that transforms its topic into one partition.
type pipeline struct {
	*service
	outputTopic string
}

// awaitOutput waits until the group is stable with n members, and has committed further outputs.
func (p *pipeline) awaitOutput(members int) {
	from := int64(-1)
	kafkatest.WaitWithTimeout(p.t, 3*time.Minute, "output", func(ctx context.Context) (string, bool) {
		lso, err := p.LSO(ctx, p.outputTopic, 0)
		if err == nil && from < 0 && p.stableMembers(ctx) == members {
			from = lso
		}
		return fmt.Sprint(from, lso, err), from >= 0 && lso > from+200
	})
}

// freeze stops a process past its timeouts, lets it go on with its old generation, and ends it.
func (p *pipeline) freeze(child *exec.Cmd) {
	require.NoError(p.t, child.Process.Signal(syscall.SIGSTOP))
	p.awaitOutput(1)
	require.NoError(p.t, child.Process.Signal(syscall.SIGCONT))
	exited := make(chan error, 1)
	go func() { exited <- child.Wait() }() // it may fail, if a transaction has timed out
	kafkatest.WaitWithTimeout(p.t, 3*time.Minute, "the rejoin or exit", func(ctx context.Context) (string, bool) {
		return "", len(exited) > 0 || p.stableMembers(ctx) == 2
	})
	_ = child.Process.Signal(syscall.SIGTERM) // it fails if the process has exited
	p.t.Logf("a frozen process has ended with: %v", <-exited)
}

func TestRealTransformsAreKilledFrozenAndStopped(t *testing.T) {
	seed := testseed.Add(t, 1)
	for protocol, name := range []string{"eager", "cooperative", "KIP-848"} {
		t.Run(name, func(t *testing.T) {
			if name == "eager" {
				kafkatest.SkipIfSampling(t, "another classic protocol")
			}
			t.Parallel()
			c := kafkatest.Real(t, kafkatest.Config{Tools: true, Settings: shortSessions})
			s := &service{Cluster: c, t: t, topic: c.Topic(t, kafkatest.TopicConfig{Partitions: realPartitions}), protocol: protocol}
			p := &pipeline{s, c.Topic(t, kafkatest.TopicConfig{Partitions: 1})}
			load := c.StartLoad(t, kafkatest.LoadConfig{Topic: s.topic, Partitions: realPartitions, Transactional: 3, Seed: seed})
			start := func(n int) *exec.Cmd { return s.startChild(p.outputTopic, fmt.Sprint(p.outputTopic, "-", n%2)) }

			child := start(0)
			for i := range *restarts {
				next := start(i + 1)
				p.awaitOutput(2)
				switch i % 3 {
				case 0:
					s.stopChild(child, syscall.SIGTERM)
				case 1:
					p.freeze(child)
				default:
					s.stopChild(child, syscall.SIGKILL)
					p.awaitOutput(1)
				}
				child = next
			}
			last := s.finish(load)
			s.stopChild(child, syscall.SIGTERM)
			s.requireNoLag()
			p.requireEachOutputOnceAndInOrder(s.oracle(s.topic, last))
		})
	}
}

func (p *pipeline) requireEachOutputOnceAndInOrder(inputs map[recordID]string) {
	want, got := p.offsetsOfInputsAndOutputs(inputs)
	require.Equal(p.t, want, got)
}

func (p *pipeline) requireEachOutputOnce(inputs map[recordID]string) {
	want, got := p.offsetsOfInputsAndOutputs(inputs)
	for _, offsets := range got {
		slices.Sort(offsets)
	}
	require.Equal(p.t, want, got)
}

// offsetsOfInputsAndOutputs returns the inputs' offsets by partition: in their own order, and in that of their outputs.
func (p *pipeline) offsetsOfInputsAndOutputs(inputs map[recordID]string) (want, got map[int32][]int64) {
	byOffset := func(a, b recordID) int { return cmp.Compare(a.offset, b.offset) }
	want = map[int32][]int64{}
	got = map[int32][]int64{}
	for _, id := range slices.SortedFunc(maps.Keys(inputs), byOffset) {
		want[id.partition] = append(want[id.partition], id.offset)
	}
	end := recordID{0, p.Produce(p.t, p.outputTopic, 0, batchOf("z"))}
	outputs := p.oracle(p.outputTopic, map[recordID]bool{end: true})
	delete(outputs, end)
	for _, at := range slices.SortedFunc(maps.Keys(outputs), byOffset) {
		var id recordID
		_, err := fmt.Sscan(outputs[at], &id.partition, &id.offset)
		require.NoError(p.t, err)
		got[id.partition] = append(got[id.partition], id.offset)
	}
	p.t.Logf("%d inputs, %d outputs", len(inputs), len(outputs))
	return want, got
}
