package inspect

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// writeThreeSegments writes 20 records in segments that start at 0, 9 and 18, and waits
// until a recovery would start at the last one.
func writeThreeSegments(t *testing.T, c *kafkatest.Cluster) (topic, dir string) {
	topic = c.Topic(t, kafkatest.TopicConfig{Config: map[string]string{"segment.bytes": "1048576"}})
	for range 20 {
		c.Produce(t, topic, 0, kafkatest.Batch{Records: []kafkatest.Record{{Value: make([]byte, 110_000)}}})
	}
	dir = c.Local().Node(0).PartitionDir(topic, 0)
	kafkatest.Wait(t, "the recovery point", func(context.Context) (string, bool) {
		text, _ := os.ReadFile(filepath.Join(dir, "../recovery-point-offset-checkpoint"))
		return string(text), strings.Contains(string(text), topic+" 0 18\n")
	})
	return topic, dir
}

func TestRealDamageAfterCrash(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Private: true, Control: true, Settings: map[string]string{
		"log.flush.offset.checkpoint.interval.ms": "100", "log.initial.task.delay.ms": "0", "broker.session.timeout.ms": "3000", "broker.heartbeat.interval.ms": "500",
	}})
	node, brokers := c.Local().Node(0), "-b"+c.Addrs()[0]
	rebuilt, rebuiltDir := writeThreeSegments(t, c)
	missing, missingDir := writeThreeSegments(t, c)
	misled, misledDir := writeThreeSegments(t, c)
	require.NoError(t, node.Kill())

	epochs := filepath.Join(rebuiltDir, "leader-epoch-checkpoint")
	require.NoError(t, os.Truncate(epochs, 0))
	middle, err := filepath.Glob(filepath.Join(missingDir, "00000000000000000009.*"))
	require.NoError(t, err)
	for _, path := range middle {
		require.NoError(t, os.Remove(path))
	}
	indexPath := filepath.Join(misledDir, "00000000000000000000.index")
	index, err := os.ReadFile(indexPath)
	require.NoError(t, err)
	require.EqualValues(t, 2, binary.BigEndian.Uint32(index[8:]))
	copy(index[12:16], index[20:24]) // the entry of offset 2 gets the position of offset 3
	require.NoError(t, os.WriteFile(indexPath, index, 0o600))

	require.NoError(t, node.Start(t.Context()))
	for _, topic := range []string{rebuilt, missing, misled} {
		c.WaitHW(t, topic, 0, 20)
	}

	t.Run("rebuilt epochs", func(t *testing.T) {
		text, err := os.ReadFile(epochs)
		require.NoError(t, err)
		require.Regexp(t, `^0\n\d\n0 18\n`, string(text))
		copied := filepath.Join(t.TempDir(), rebuilt+"-0")
		require.NoError(t, os.CopyFS(copied, os.DirFS(rebuiltDir)))
		for _, dir := range []string{rebuiltDir, copied} {
			stdout, _ := rcc(t, 0, "segment", "read", dir, "-f", "%o ")
			require.Len(t, strings.Fields(stdout), 20)
			require.True(t, rccJSON[explanation](t, 0, "explain", dir+"@0").Delivered)
		}
		require.EqualValues(t, 20, rccJSON[countReport](t, 0, "count", rebuilt, brokers).Total.Plain)
	})
	t.Run("missing segment", func(t *testing.T) {
		for _, source := range []string{missing + "/0", missingDir} {
			require.Equal(t, unknown, rccJSON[explanation](t, 4, "explain", fmt.Sprint(source, "@", 12), brokers).Status)
			require.True(t, rccJSON[explanation](t, 0, "explain", fmt.Sprint(source, "@", 19), brokers).Delivered)
			rcc(t, 4, "count", source, brokers)
			rcc(t, 4, "timeline", source, brokers)
		}
		rcc(t, 4, "segment", "verify", missingDir)
	})
	t.Run("wrong index entry", func(t *testing.T) {
		require.Equal(t, unknown, rccJSON[explanation](t, 4, "explain", misled+"/0@2", brokers).Status)
		require.True(t, rccJSON[explanation](t, 0, "explain", misledDir+"@2").Delivered)
		stdout, _ := rcc(t, 3, "segment", "verify", misledDir)
		require.Contains(t, stdout, "index at byte 8: offset 2 cannot be found")
	})
}
