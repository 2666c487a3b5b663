//go:build confluent

package switching

import (
	"context"
	"sync"
	"testing"

	"github.com/IBM/sarama"
	confluent "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// client runs a group member until ctx ends, and then closes it.
type client func(ctx context.Context, m *member) error

// member is a running client and what it has delivered.
type member struct {
	*topic
	stop func()

	mu        sync.Mutex
	delivered map[position]bool
}

// join starts a member of the topic's group.
func (tp *topic) join(t *testing.T, run client) *member {
	m := &member{topic: tp, delivered: map[position]bool{}}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- run(ctx, m) }()
	m.stop = sync.OnceFunc(func() {
		cancel()
		require.NoError(t, <-done)
	})
	t.Cleanup(m.stop)
	return m
}

func (m *member) deliver(partition int32, offset int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.delivered[position{partition, offset}] = true
}

// count returns how many of the positions the member has delivered.
func (m *member) count(positions []position) (n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range positions {
		if m.delivered[p] {
			n++
		}
	}
	return n
}

func saramaClient(config *sarama.Config) client {
	return func(ctx context.Context, m *member) error {
		group, err := sarama.NewConsumerGroup(m.cluster.Addrs(), m.group, config)
		if err != nil {
			return err
		}
		defer group.Close()
		for ctx.Err() == nil {
			if err := group.Consume(ctx, []string{m.name}, saramaHandler{m}); err != nil && ctx.Err() == nil {
				return err
			}
		}
		return nil
	}
}

type saramaHandler struct{ *member }

func (saramaHandler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (saramaHandler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h saramaHandler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		h.deliver(message.Partition, message.Offset)
		session.MarkMessage(message, "")
	}
	return nil
}

// confluentClient calls StoreMessage if the properties turn off enable.auto.offset.store.
func confluentClient(properties confluent.ConfigMap) client {
	return func(ctx context.Context, m *member) error {
		config := confluent.ConfigMap{"bootstrap.servers": m.cluster.Addrs()[0], "group.id": m.group}
		for name, value := range properties {
			config[name] = value
		}
		consumer, err := confluent.NewConsumer(&config)
		if err != nil {
			return err
		}
		defer consumer.Close()
		err = consumer.Subscribe(m.name, nil)
		for err == nil && ctx.Err() == nil {
			switch event := consumer.Poll(100).(type) {
			case confluent.Error:
				err = event
			case *confluent.Message:
				m.deliver(event.TopicPartition.Partition, int64(event.TopicPartition.Offset))
				if config["enable.auto.offset.store"] == false {
					_, err = consumer.StoreMessage(event)
				}
			}
		}
		return err
	}
}

// ourClient marks every record, which has an effect only with kgo.AutoCommitMarks.
func ourClient(opts ...kgo.Opt) client {
	return func(ctx context.Context, m *member) error {
		consumer, err := rcconsumer.New(append(opts, kgo.SeedBrokers(m.cluster.Addrs()...), kgo.ConsumerGroup(m.group), kgo.ConsumeTopics(m.name))...)
		if err != nil {
			return err
		}
		defer consumer.Close()
		for {
			fetches := consumer.PollFetches(ctx)
			if ctx.Err() != nil {
				return nil
			} else if err := fetches.Err(); err != nil {
				return err
			}
			fetches.EachRecord(func(r *kgo.Record) {
				m.deliver(r.Partition, r.Offset)
				consumer.MarkCommitRecords(r)
			})
		}
	}
}
