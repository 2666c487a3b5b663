//go:build confluent

package switching

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

const partitions = 2

type position struct {
	partition int32
	offset    int64
}

// topic is a topic, the group that reads it, and the records that write has produced.
type topic struct {
	cluster            *kafkatest.Cluster
	name, group        string
	producer           *kafkatest.Producer
	committed, aborted []position
}

func newTopic(t *testing.T) *topic {
	c := kafkatest.Real(t, kafkatest.Config{})
	return &topic{
		cluster: c, name: c.Topic(t, kafkatest.TopicConfig{Partitions: partitions}), group: kafkatest.Name(t),
		producer: c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)}),
	}
}

// produce adds five records to the open transaction.
func (tp *topic) produce(t *testing.T, partition int32) (written []position) {
	batch := kafkatest.Values("a", "b", "c", "d", "e")
	base := tp.producer.Produce(t, tp.name, partition, batch)
	for i := range batch.Records {
		written = append(written, position{partition, base + int64(i)})
	}
	return written
}

// write produces one transaction to all partitions.
func (tp *topic) write(t *testing.T, commit bool) {
	var written []position
	for p := range int32(partitions) {
		written = append(written, tp.produce(t, p)...)
	}
	if commit {
		tp.producer.Commit(t)
		tp.committed = append(tp.committed, written...)
	} else {
		tp.producer.Abort(t)
		tp.aborted = append(tp.aborted, written...)
	}
}

// lag returns the group's lag as Kafka's tools show it, once all markers are written.
func (tp *topic) lag(t *testing.T) (lag int64) {
	commits, err := tp.cluster.Admin().FetchOffsets(t.Context(), tp.group)
	require.NoError(t, err)
	for p, end := range tp.cluster.WaitEndOffsets(t, tp.name, partitions) {
		commit, _ := commits.Lookup(tp.name, p)
		lag += end - max(commit.At, 0)
	}
	return lag
}
