package main

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestFetchesKeepToTheConfiguredLimits(t *testing.T) {
	for _, property := range []string{"max.partition.fetch.bytes", "fetch.max.bytes", "receive.message.max.bytes"} {
		t.Run(property, func(t *testing.T) {
			t.Parallel()
			c := kafkatest.Fake(t, kafkatest.Config{})
			topic := c.Topic(t, kafkatest.TopicConfig{})
			c.Produce(t, topic, 0, kafkatest.Values("a", "b"))
			var commit kadm.Offsets
			commit.AddOffset(topic, 0, 0, -1)
			require.NoError(t, c.Admin().CommitAllOffsets(t.Context(), "g", commit))
			var largest atomic.Int32
			c.Fake().ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
				req := r.(*kmsg.FetchRequest)
				for _, asked := range req.Topics {
					largest.Store(max(largest.Load(), min(req.MaxBytes, asked.Partitions[0].PartitionMaxBytes)))
				}
				return nil, nil, false
			})
			for _, command := range []string{"count", "timeline", "check audit", "lag -g g", "consume -e hw -o 0"} {
				largest.Store(0)
				requireExit(t, 0, append(strings.Fields(command), topic, "-b", c.Addrs()[0], "-X", property+"=3000")...)
				require.Greater(t, largest.Load(), int32(1), command)
				require.LessOrEqual(t, largest.Load(), int32(3000), command)
			}
		})
	}
}

// The replica has copied the whole log in one append. The omitted transaction exceeds the consumer's limit in bytes.
func TestReplicaFetchBytesIsAProperty(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	var log batchtest.Replica
	log.WriteTxn(7, false, 1, 1, 100)
	log.WriteTxn(7, false, 400, 1, 100_000)
	log.WriteTxn(8, false, 1, 1, 100)
	log.Replicate(func() int { return 50 << 20 })
	c := kafkatest.Fake(t, kafkatest.Config{})
	topic := c.Topic(t, kafkatest.TopicConfig{})
	c.Produce(t, topic, 0, kafkatest.Values(make([]string, log.End())...))
	var commit kadm.Offsets
	commit.AddOffset(topic, 0, 0, -1)
	require.NoError(t, c.Admin().CommitAllOffsets(t.Context(), "g", commit))
	c.Fake().ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		c.Fake().KeepControl()
		resp := r.ResponseKind().(*kmsg.FetchResponse)
		for _, asked := range r.(*kmsg.FetchRequest).Topics {
			p, _ := log.Fetch(asked.Partitions[0].FetchOffset, int(min(asked.Partitions[0].PartitionMaxBytes, 500_000)), true)
			resp.Topics = append(resp.Topics, kmsg.FetchResponseTopic{Topic: topic, TopicID: asked.TopicID, Partitions: []kmsg.FetchResponseTopicPartition{*p}})
		}
		return resp, nil, true
	})
	for command, leak := range map[string]struct {
		text string
		exit int
	}{"lag -g g": {"lagging", 0}, "consume -e stable -f offset%o": {"offset2", 3}} {
		args := append(strings.Fields(command), topic, "-b", c.Addrs()[0])
		require.Contains(t, string(requireExit(t, leak.exit, args...)), leak.text)
		require.NotContains(t, string(requireExit(t, 0, append(args, "-X", "replica.fetch.max.bytes=52428800")...)), leak.text)
	}
}
