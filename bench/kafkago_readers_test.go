package bench

import (
	"context"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rckafkago"
)

type messageReader interface {
	FetchMessage(context.Context) (kafka.Message, error)
	ReadMessage(context.Context) (kafka.Message, error)
	Close() error
}

// readerKind is an implementation of messageReader.
type readerKind string

const (
	kafkaGo     readerKind = "kafka-go"
	adapter     readerKind = "rc"
	adapterWide readerKind = "rc-16" // ReadAheadConnections
	// plainKgo is the floor for commits and idle readers, because the adapter sends its requests
	// through kgo.
	plainKgo readerKind = "kgo"
)

func (k readerKind) open(b *testing.B, config kafka.ReaderConfig) messageReader {
	var opts []kgo.Opt
	switch k {
	case kafkaGo:
		return kafka.NewReader(config)
	case plainKgo:
		return newKgoReader(b, config)
	case adapterWide:
		opts = []kgo.Opt{rcconsumer.ReadAheadConnections(16)}
	case adapter:
	}
	reader, err := rckafkago.NewReaderWithOptions(config, opts...)
	require.NoError(b, err)
	return reader
}

// compareReaders compares the adapter, and any others, with kafka-go.
func compareReaders(b *testing.B, unit string, others []readerKind, measure func(readerKind) float64) {
	var all []contender
	for _, kind := range append([]readerKind{kafkaGo, adapter}, others...) {
		all = append(all, contender{string(kind), func() float64 { return measure(kind) }})
	}
	compareRounds(b, unit, all...)
}

// kgoReader commits synchronously, and has kafka-go's default MaxWait.
type kgoReader struct{ client *kgo.Client }

func newKgoReader(b *testing.B, config kafka.ReaderConfig) kgoReader {
	opts := []kgo.Opt{kgo.SeedBrokers(config.Brokers...), kgo.DisableClientMetrics(), kgo.FetchMaxWait(10 * time.Second)}
	if config.GroupID == "" {
		opts = append(opts, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{config.Topic: {int32(config.Partition): kgo.NewOffset().AtStart()}}))
	} else {
		opts = append(opts, kgo.ConsumerGroup(config.GroupID), kgo.ConsumeTopics(config.Topic), kgo.DisableAutoCommit())
	}
	client, err := kgo.NewClient(opts...)
	require.NoError(b, err)
	return kgoReader{client}
}

func (r kgoReader) FetchMessage(ctx context.Context) (m kafka.Message, err error) {
	fetches := r.client.PollRecords(ctx, 1)
	for record := range fetches.RecordsAll() {
		m = kafka.Message{Topic: record.Topic, Partition: int(record.Partition), Offset: record.Offset, Key: record.Key, Value: record.Value}
	}
	return m, fetches.Err()
}

func (r kgoReader) ReadMessage(ctx context.Context) (kafka.Message, error) {
	m, err := r.FetchMessage(ctx)
	if err != nil {
		return m, err
	}
	return m, r.client.CommitRecords(ctx, &kgo.Record{Topic: m.Topic, Partition: int32(m.Partition), Offset: m.Offset, LeaderEpoch: -1})
}

func (r kgoReader) Close() error {
	r.client.Close()
	return nil
}
