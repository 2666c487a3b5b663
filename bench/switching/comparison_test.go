//go:build confluent

package switching

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/IBM/sarama"
	confluent "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/segmentio/kafka-go"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rckafkago"
)

// settle is the time that a client gets for steps that cannot be observed, and that it may never take.
const settle = 2 * time.Second

// TestComparison logs what each client delivers and commits at read_committed.
func TestComparison(t *testing.T) {
	fromStart, fromEnd := readCommittedClients(false), readCommittedClients(true)
	for name := range fromStart {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			readBacklog(t, fromStart[name])
			startInOpenTransaction(t, fromEnd[name])
		})
	}
}

func readCommittedClients(atEnd bool) map[string]client {
	readerConfig := kafka.ReaderConfig{IsolationLevel: kafka.ReadCommitted, StartOffset: kafka.FirstOffset, MaxWait: 500 * time.Millisecond}
	saramaConfig := sarama.NewConfig()
	saramaConfig.Consumer.IsolationLevel = sarama.ReadCommitted
	saramaConfig.Consumer.Offsets.Initial = sarama.OffsetOldest
	reset := "earliest"
	if atEnd {
		readerConfig.StartOffset = kafka.LastOffset
		saramaConfig.Consumer.Offsets.Initial = sarama.OffsetNewest
		reset = "latest"
	}
	return map[string]client{
		"kafka-go":               readerClient(kafka.NewReader, readerConfig),
		"rckafkago":              readerClient(rckafkago.NewReader, readerConfig),
		"sarama":                 saramaClient(saramaConfig),
		"confluent":              confluentClient(confluent.ConfigMap{"auto.offset.reset": reset}),
		"confluent-StoreMessage": confluentClient(confluent.ConfigMap{"auto.offset.reset": reset, "enable.auto.offset.store": false}),
	}
}

func readBacklog(t *testing.T, run client) {
	const transactions = 50
	tp := newTopic(t)
	for i := range transactions {
		tp.write(t, i%5 != 0)
	}
	m := tp.join(t, run)
	kafkatest.Wait(t, "all committed records", func(context.Context) (string, bool) {
		n := m.count(tp.committed)
		return fmt.Sprint(n), n == len(tp.committed)
	})
	time.Sleep(settle) // to pass the last markers
	m.stop()
	aborted := m.count(tp.aborted)
	t.Logf("%s: committed %d, aborted %d of %d, markers %d of %d, final lag %d", t.Name(), len(tp.committed), aborted, len(tp.aborted),
		len(m.delivered)-len(tp.committed)-aborted, transactions*partitions, tp.lag(t))
}

func startInOpenTransaction(t *testing.T, run client) {
	tp := newTopic(t)
	open := tp.produce(t, 0)
	m := tp.join(t, run)
	awaitProbe(t, m, 1)
	time.Sleep(settle) // to find the end of partition 0 as well
	tp.producer.Commit(t)
	awaitProbe(t, m, 0)
	t.Logf("%s: after a start at the end, %d of the %d records of an open transaction", t.Name(), m.count(open), len(open))
}

// awaitProbe writes plain records to a partition until the member delivers one.
func awaitProbe(t *testing.T, m *member, partition int32) {
	var probes []position
	kafkatest.Wait(t, "a new record", func(context.Context) (string, bool) {
		probes = append(probes, position{partition, m.cluster.Produce(t, m.name, partition, kafkatest.Values("probe"))})
		return "none", m.count(probes) > 0
	})
}
