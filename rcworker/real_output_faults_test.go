//go:build unix

package rcworker_test

import (
	"fmt"
	"maps"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// The outage lasts twice the session timeout, so the members of a classic group lose their partitions.
func TestRealProducingWorkerOutlastsAnOutageOfTheCluster(t *testing.T) {
	withMailing(t, 1, 60_000, 45*time.Second, func(t *testing.T, m *mailing) {
		m.Delay = 20 * time.Millisecond
		m.Bytes = 1000
		killed, buffering := m.start(), m.start()
		m.Sync = true
		waiting := m.start()
		m.awaitOutput(3)
		node := m.Local().Node(0)
		require.NoError(t, node.Kill())
		<-time.After(90 * time.Second)
		m.stopChild(killed, syscall.SIGKILL)
		require.NoError(t, node.Start(t.Context()))

		m.awaitCommits()
		m.stopChild(buffering, syscall.SIGTERM)
		m.stopChild(waiting, syscall.SIGTERM)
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
