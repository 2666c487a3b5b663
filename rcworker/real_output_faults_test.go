//go:build unix

package rcworker_test

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// The output's broker returns last, so the members rejoin while kgo still has the outputs of their lost partitions.
func TestRealProducingWorkerOutlastsAnOutageOfAllBrokers(t *testing.T) {
	withMailing(t, 3, 60_000, 45*time.Second, func(t *testing.T, m *mailing) {
		m.Delay = 20 * time.Millisecond
		m.Bytes = 1000
		survivor, killed := m.start(), m.start()
		m.awaitOutput(2)
		leader := m.Local().Node(int(m.Partition(t, m.Output, 0).Leader) - 1)
		for _, node := range m.Local().Nodes() {
			require.NoError(t, node.Kill())
		}
		<-time.After(90 * time.Second)
		m.stopChild(killed, syscall.SIGKILL)
		var starting sync.WaitGroup
		for _, node := range m.Local().Nodes() {
			if node != leader {
				starting.Go(func() { assert.NoError(t, node.Start(t.Context())) })
			}
		}
		starting.Wait()
		kafkatest.WaitWithTimeout(t, 3*time.Minute, "the rejoin", func(ctx context.Context) (string, bool) { return "", m.stableMembers(ctx) == 1 })
		require.NoError(t, leader.Start(t.Context()))

		m.awaitCommits()
		m.stopChild(survivor, syscall.SIGTERM)
		m.requireEachOutput(m.inputs)
		require.Empty(t, m.deadLetters())
	})
}

func TestRealProduceSyncGivesUpOnlyTheInputsOfLargeOutputs(t *testing.T) {
	withMailing(t, 1, 24_000, 6*time.Second, func(t *testing.T, m *mailing) {
		m.Output = m.Cluster.Topic(t, kafkatest.TopicConfig{Config: map[string]string{"max.message.bytes": fmt.Sprint(largeOutputBytes / 2)}})
		m.outputTopic = m.Output
		m.Sync = true
		m.LargeEvery = 500
		m.Delay = 20 * time.Millisecond
		killed, stopped := m.start(), m.start()
		m.awaitOutput(2)
		m.stopChild(killed, syscall.SIGKILL)
		m.awaitOutput(1)
		m.stopChild(stopped, syscall.SIGTERM)
		m.finishBacklog()

		good, large := maps.Clone(m.inputs), make(map[recordID]bool)
		for id := range m.inputs {
			if id.offset%m.LargeEvery == 0 {
				delete(good, id)
				large[id] = true
			}
		}
		m.requireEachOutput(good)
		require.Equal(t, large, m.deadLetters())
	})
}

func TestRealMissingWriteACLStopsRun(t *testing.T) {
	for name, protocol := range mailingProtocols {
		t.Run(name, func(t *testing.T) {
			const session = 6 * time.Second
			c := kafkatest.Secured(t, mailingCluster(1, session))
			m := newMailing(t, c.Cluster, 24_000, protocol, session)
			m.User = c.User(t)
			m.Brokers = c.ListenerAddrs(kafkatest.SASL)
			m.Delay = 20 * time.Millisecond
			c.Grant(t, m.User.Name, kafkatest.OnTopic(kmsg.ACLOperationRead, m.topic), kafkatest.OnGroup(kmsg.ACLOperationRead, m.topic),
				kafkatest.OnTopic(kmsg.ACLOperationDescribe, m.Output), kafkatest.OnTopic(kmsg.ACLOperationDescribe, m.Dead))
			for _, m.Sync = range []bool{false, true} {
				logged := len(m.log.String())
				require.Error(t, m.start().Wait())
				require.Contains(t, m.log.String()[logged:], "grant WRITE on the topic, and restart")
			}

			c.Grant(t, m.User.Name, kafkatest.OnTopic(kmsg.ACLOperationWrite, m.Output), kafkatest.OnTopic(kmsg.ACLOperationWrite, m.Dead))
			killed := m.start()
			m.awaitOutput(1)
			m.stopChild(killed, syscall.SIGKILL)
			m.finishBacklog()
			m.requireEachOutput(m.inputs)
			require.Empty(t, m.deadLetters())
		})
	}
}
