//go:build unix

package rcworker_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcworker"
)

// withoutWaiting takes the place of a child's transactional ID. Its handler then produces the outputs itself.
const withoutWaiting = "without-waiting"

// produceTo returns a handler that produces the outputs of transformTo, under a timeout.
func produceTo(output string) func(context.Context, *kgo.Record) error {
	return func(ctx context.Context, r *kgo.Record) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		outputs, err := transformTo(output)(ctx, r)
		return errors.Join(err, rcworker.Produce(ctx, outputs...))
	}
}

// The ledger is what Kafka's console consumer reads from the input.
func TestRealHandlersThatProduceLoseNoOutput(t *testing.T) {
	seed := testseed.Add(t, 1)
	for name, test := range map[string]struct {
		protocol int
		outages  bool
	}{
		"eager": {0, false}, "cooperative": {1, false}, "KIP-848": {2, false},
		"cooperative, with outages": {1, true}, "KIP-848, with outages": {2, true},
	} {
		t.Run(name, func(t *testing.T) {
			if test.protocol != 1 {
				kafkatest.SkipIfSampling(t, "another protocol")
			}
			config := kafkatest.Config{Tools: true, Settings: shortSessions}
			if test.outages {
				config.Nodes = 3
				config.Private = true
				config.Control = true
			} else {
				t.Parallel()
			}
			c := kafkatest.Real(t, config)
			s := &service{Cluster: c, t: t, topic: c.Topic(t, kafkatest.TopicConfig{Partitions: realPartitions, Replication: int16(len(c.Addrs()))}), protocol: test.protocol}
			p := &pipeline{s, c.Topic(t, kafkatest.TopicConfig{Partitions: 1, Replication: 1})}
			load := c.StartLoad(t, kafkatest.LoadConfig{Topic: s.topic, Partitions: realPartitions, Transactional: 3, Seed: seed})

			child := s.startChild(p.outputTopic, withoutWaiting)
			for i := range *restarts {
				next := s.startChild(p.outputTopic, withoutWaiting)
				p.awaitOutput(2)
				switch {
				case i%3 == 0:
					s.stopChild(child, syscall.SIGTERM)
				case i%3 == 1 || !test.outages:
					s.stopChild(child, syscall.SIGKILL)
				default:
					next = p.replaceDuringOutage(child, next)
				}
				child = next
			}
			last := s.finish(load)
			s.stopChild(child, syscall.SIGTERM)
			p.requireEachOutput(s.oracle(s.topic, last))
		})
	}
}

// replaceDuringOutage kills one child and stops the other, while the output's only broker is down.
func (p *pipeline) replaceDuringOutage(killed, stopped *exec.Cmd) *exec.Cmd {
	node := p.Local().Node(int(p.Partition(p.t, p.outputTopic, 0).Leader) - 1)
	require.NoError(p.t, node.Kill())
	p.stopChild(killed, syscall.SIGKILL)
	kafkatest.WaitWithTimeout(p.t, 3*time.Minute, "the rebalance", func(ctx context.Context) (string, bool) { return "", p.stableMembers(ctx) == 1 })
	_ = stopped.Process.Signal(syscall.SIGTERM) // it may have stopped by itself
	p.t.Log("the stop in the outage has ended with:", stopped.Wait())
	require.NoError(p.t, node.Start(p.t.Context()))
	p.WaitLeader(p.t, p.outputTopic, 0, node.ID())
	return p.startChild(p.outputTopic, withoutWaiting)
}

func (p *pipeline) requireEachOutput(inputs map[recordID]string) {
	missing := maps.Clone(inputs)
	outputs := readAll(p.t, p.Cluster, p.outputTopic)
	for _, r := range outputs {
		var id recordID
		_, err := fmt.Sscan(string(r.Key), &id.partition, &id.offset)
		require.NoError(p.t, err)
		delete(missing, id)
	}
	p.t.Logf("%d inputs, %d outputs, %d lost", len(inputs), len(outputs), len(missing))
	require.Zero(p.t, len(missing), "inputs without an output") //nolint:testifylint // Empty would print thousands
}
