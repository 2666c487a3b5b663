package programs

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

const (
	topicCount     = 3
	partitionCount = 3
	rounds         = 4
)

// fixture is a set of topics with interleaved committed, aborted and
// non-transactional records.
type fixture struct {
	cluster    *kafkatest.Cluster
	topics     []string
	endOffsets map[string]map[int32]int64
	visible    map[string]map[int32][]string // lines that a read_committed program prints
}

// newFixture creates and fills the topics. Partition 0 ends with an aborted
// transaction, partition 1 with a commit marker, and partition 2 with a
// non-transactional record.
func newFixture(t testing.TB, cluster *kafkatest.Cluster) *fixture {
	t.Helper()
	f := &fixture{cluster: cluster, endOffsets: map[string]map[int32]int64{}, visible: map[string]map[int32][]string{}}
	for range topicCount {
		topic := cluster.Topic(t, kafkatest.TopicConfig{Partitions: partitionCount})
		f.topics = append(f.topics, topic)
		f.endOffsets[topic] = map[int32]int64{}
		f.visible[topic] = map[int32][]string{}
	}
	commits := cluster.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	aborts := cluster.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	for round := range rounds {
		f.writeRound(t, round, commits, aborts)
	}
	f.writeTails(t, commits, aborts)
	return f
}

// writeRound writes two interleaved transactions between non-transactional
// records. The abort precedes the commit in even rounds and follows it in odd
// rounds.
func (f *fixture) writeRound(t testing.TB, round int, commits, aborts *kafkatest.Producer) {
	codecs := []kgo.CompressionCodec{kgo.NoCompression(), kgo.ZstdCompression(), kgo.Lz4Compression(), kgo.GzipCompression(), kgo.SnappyCompression()}
	codec := codecs[round%len(codecs)]
	f.eachPartition(func(topic string, partition int32) {
		f.writePlain(t, topic, partition, 2, codec)
		f.writeCommitted(t, commits, topic, partition, 3, codec)
		f.writeAborted(t, aborts, topic, partition, 2, codec)
		f.writeCommitted(t, commits, topic, partition, 2, codec)
		f.writePlain(t, topic, partition, 1, codec)
	})
	if round%2 == 0 {
		f.abort(t, aborts)
	}
	commits.Commit(t)
	f.eachPartition(func(topic string, partition int32) {
		f.endOffsets[topic][partition]++ // the marker
		if round%2 == 1 {
			f.writeAborted(t, aborts, topic, partition, 3, codec)
		}
	})
	if round%2 == 1 {
		f.abort(t, aborts)
	}
}

func (f *fixture) writeTails(t testing.TB, commits, aborts *kafkatest.Producer) {
	for _, topic := range f.topics {
		f.writeAborted(t, aborts, topic, 0, 3, kgo.NoCompression())
		f.writeCommitted(t, commits, topic, 1, 3, kgo.NoCompression())
		f.writePlain(t, topic, 2, 1, kgo.NoCompression())
		f.endOffsets[topic][0]++
		f.endOffsets[topic][1]++
	}
	aborts.Abort(t)
	commits.Commit(t)
	for topic, ends := range f.endOffsets {
		for partition, end := range ends {
			f.cluster.WaitLSO(t, topic, partition, end)
		}
	}
}

func (f *fixture) eachPartition(fn func(topic string, partition int32)) {
	for _, topic := range f.topics {
		for partition := range int32(partitionCount) {
			fn(topic, partition)
		}
	}
}

func (f *fixture) writePlain(t testing.TB, topic string, partition int32, n int, codec kgo.CompressionCodec) {
	b := f.batch("plain", topic, partition, n, codec)
	f.expectVisible(topic, partition, f.cluster.Produce(t, topic, partition, b), b)
}

func (f *fixture) writeCommitted(t testing.TB, p *kafkatest.Producer, topic string, partition int32, n int, codec kgo.CompressionCodec) {
	b := f.batch("committed", topic, partition, n, codec)
	f.expectVisible(topic, partition, p.Produce(t, topic, partition, b), b)
}

func (f *fixture) writeAborted(t testing.TB, p *kafkatest.Producer, topic string, partition int32, n int, codec kgo.CompressionCodec) {
	p.Produce(t, topic, partition, f.batch("aborted", topic, partition, n, codec))
}

func (f *fixture) abort(t testing.TB, p *kafkatest.Producer) {
	p.Abort(t)
	f.eachPartition(func(topic string, partition int32) { f.endOffsets[topic][partition]++ })
}

func (f *fixture) batch(kind, topic string, partition int32, n int, codec kgo.CompressionCodec) kafkatest.Batch {
	var b kafkatest.Batch
	for i := range n {
		number := f.endOffsets[topic][partition] + int64(i)
		b.Records = append(b.Records, kafkatest.Record{
			Key:   fmt.Appendf(nil, "key%d", number%7),
			Value: fmt.Appendf(nil, "%s-%d", kind, number),
		})
	}
	f.endOffsets[topic][partition] += int64(n)
	return b.With(codec)
}

func (f *fixture) expectVisible(topic string, partition int32, base int64, b kafkatest.Batch) {
	for i, r := range b.Records {
		f.visible[topic][partition] = append(f.visible[topic][partition],
			fmt.Sprintf("%s %d %d %s %s", topic, partition, base+int64(i), r.Key, r.Value))
	}
}

// lines returns the expected result of [output.deduplicated] for a program that
// consumes all topics.
func (f *fixture) lines() map[string][]string {
	lines := map[string][]string{}
	f.eachPartition(func(topic string, partition int32) {
		lines[fmt.Sprintf("%s/%d", topic, partition)] = f.visible[topic][partition]
	})
	return lines
}

// count returns the number of records visible at read_committed.
func (f *fixture) count() (n int) {
	for _, lines := range f.lines() {
		n += len(lines)
	}
	return n
}

// lag returns the group's total lag across all partitions.
func (f *fixture) lag(t testing.TB, group string) (lag int64) {
	t.Helper()
	committed, err := f.cluster.Admin().FetchOffsets(t.Context(), group)
	if err != nil {
		t.Fatalf("offsets of %s: %v", group, err)
	}
	for topic, ends := range f.endOffsets {
		for partition, end := range ends {
			o, _ := committed.Lookup(topic, partition)
			lag += end - max(o.At, 0)
		}
	}
	return lag
}
