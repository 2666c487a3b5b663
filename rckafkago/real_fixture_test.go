package rckafkago_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestMain(m *testing.M) {
	kafkatest.RaiseParallelism()
	os.Exit(m.Run())
}

func withTimeout(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), kafkatest.Timeout)
	t.Cleanup(cancel)
	return ctx
}

func committedOffsets(ctx context.Context, c *kafkatest.Cluster, group, topic string) (map[int32]int64, error) {
	fetched, err := c.Admin().FetchOffsets(ctx, group)
	offsets := map[int32]int64{}
	for partition, o := range fetched[topic] {
		offsets[partition] = o.At
	}
	return offsets, err
}

const programPartitions = 3

var programCodecs = []kgo.CompressionCodec{
	kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
}

// programTopic is the input of the programs.
type programTopic struct {
	name    string
	ends    map[int32]int64
	visible int // records at read_committed

	// began is the time of offset 0, and each offset adds a millisecond. It is in the future, so
	// that a search by time does not stop at a marker.
	began time.Time
}

func newProgramTopic(t *testing.T, c *kafkatest.Cluster) *programTopic {
	return &programTopic{
		name: c.Topic(t, kafkatest.TopicConfig{Partitions: programPartitions}),
		ends: map[int32]int64{}, began: time.Now().Add(30 * time.Minute).Truncate(time.Millisecond),
	}
}

func (p *programTopic) timeOf(offset int64) time.Time {
	return p.began.Add(time.Duration(offset) * time.Millisecond)
}

// batch returns the next batch of a partition. It has headers and null fields, and then the extra
// records.
func (p *programTopic) batch(partition int32, kind string, codec kgo.CompressionCodec, extra ...kafkatest.Record) kafkatest.Batch {
	text := fmt.Appendf(nil, "%s-%d-%d", kind, partition, p.ends[partition])
	b := kafkatest.Batch{Codec: codec, Timestamp: p.timeOf(p.ends[partition]).UnixMilli(), Records: append([]kafkatest.Record{
		{Key: []byte("key"), Value: text, Headers: []kmsg.Header{{Key: "h", Value: text}, {Key: "h", Value: []byte("again")}, {Key: "unset"}}},
		{Value: text},
		{Key: text},
	}, extra...)}
	p.ends[partition] += int64(len(b.Records))
	if kind != "aborted" {
		p.visible += len(b.Records)
	}
	return b
}

// plainTopic has a batch of each codec in each partition, also with empty fields.
func plainTopic(t *testing.T, c *kafkatest.Cluster) *programTopic {
	p := newProgramTopic(t, c)
	empty := kafkatest.Record{Key: []byte{}, Value: []byte{}, Headers: []kmsg.Header{{Value: []byte{}}}}
	for _, codec := range programCodecs {
		for partition := range int32(programPartitions) {
			c.Produce(t, p.name, partition, p.batch(partition, "plain", codec, empty, kafkatest.Record{}))
		}
	}
	return p
}

// transactionalTopic repeats, for each codec: 0..2 plain | 3..5 committed | 6..8 aborted | 9..11
// committed | 12 abort | 13 commit. Partition 0 then ends with an aborted transaction, partition
// 1 with that commit marker, and partition 2 with a plain record.
func transactionalTopic(t *testing.T, c *kafkatest.Cluster) *programTopic {
	p := newProgramTopic(t, c)
	commits := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	aborts := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	for _, codec := range programCodecs {
		for partition := range int32(programPartitions) {
			c.Produce(t, p.name, partition, p.batch(partition, "plain", codec))
			commits.Produce(t, p.name, partition, p.batch(partition, "committed", codec))
			aborts.Produce(t, p.name, partition, p.batch(partition, "aborted", codec))
			commits.Produce(t, p.name, partition, p.batch(partition, "committed", codec))
		}
		aborts.Abort(t)
		commits.Commit(t)
		for partition := range p.ends {
			p.ends[partition] += 2
			c.WaitLSO(t, p.name, partition, p.ends[partition])
		}
	}
	c.Produce(t, p.name, 2, p.batch(2, "plain", kgo.NoCompression()))
	aborts.Produce(t, p.name, 0, p.batch(0, "aborted", kgo.NoCompression()))
	aborts.Abort(t)
	p.ends[0]++
	c.WaitLSO(t, p.name, 0, p.ends[0])
	return p
}

// consoleLine is a line of Kafka's ConsoleConsumer.
type consoleLine struct {
	partition int
	offset    int64
	text      string
}

// readWithJava returns what Kafka's ConsoleConsumer prints at read_committed, by partition.
func (p *programTopic) readWithJava(t *testing.T, c *kafkatest.Cluster) (lines []consoleLine) {
	args := []string{
		"--bootstrap-server", c.Addrs()[0], "--topic", p.name, "--from-beginning",
		"--isolation-level", "read_committed", "--max-messages", strconv.Itoa(p.visible),
	}
	for _, field := range []string{"timestamp", "partition", "offset", "headers", "key"} {
		args = append(args, "--property", "print."+field+"=true")
	}
	out, err := c.Local().Tool(withTimeout(t), "org.apache.kafka.tools.consumer.ConsoleConsumer", args...)
	require.NoError(t, err)
	for text := range strings.SplitSeq(out, "\n") {
		line, millis := consoleLine{text: text}, int64(0)
		if _, err := fmt.Sscanf(text, "CreateTime:%d\tPartition:%d\tOffset:%d", &millis, &line.partition, &line.offset); err == nil { // the tool also prints warnings
			lines = append(lines, line)
		}
	}
	require.Len(t, lines, p.visible, out)
	slices.SortStableFunc(lines, func(a, b consoleLine) int { return a.partition - b.partition })
	return lines
}

// consoleLines formats messages as the ConsoleConsumer would.
func consoleLines(messages []kafka.Message) (lines []consoleLine) {
	nullable := func(b []byte) string {
		if b == nil {
			return "null"
		}
		return string(b)
	}
	for _, m := range messages {
		var headers []string
		for _, h := range m.Headers {
			headers = append(headers, h.Key+":"+nullable(h.Value))
		}
		if headers == nil {
			headers = []string{"NO_HEADERS"}
		}
		lines = append(lines, consoleLine{m.Partition, m.Offset, fmt.Sprintf("CreateTime:%d\tPartition:%d\tOffset:%d\t%s\t%s\t%s",
			m.Time.UnixMilli(), m.Partition, m.Offset, strings.Join(headers, ","), nullable(m.Key), nullable(m.Value))})
	}
	return lines
}
