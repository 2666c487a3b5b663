package main

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/kafkatest"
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
