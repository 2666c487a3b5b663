//go:build confluent

// Command confluent runs a benchmark job with confluent-kafka-go, which needs cgo.
package main

import (
	"github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"example.com/readcommitted/bench/internal/checksum"
	"example.com/readcommitted/bench/internal/job"
)

func main() { job.Main(consume) }

func consume(j job.Job, m *job.Meter) error {
	consumer, err := open(j)
	if err != nil {
		return err
	}
	for !m.Done() {
		switch event := consumer.Poll(1000).(type) {
		case kafka.Error:
			return event
		case *kafka.Message:
			at := event.TopicPartition
			if at.Error != nil {
				return at.Error
			}
			c := checksum.Of(event.Key, event.Value)
			for _, h := range event.Headers {
				c = c.Header(len(h.Key), h.Value)
			}
			m.Add(at.Partition, int64(at.Offset), event.Value, c)
			if j.Mode == job.Group {
				if _, err := consumer.StoreMessage(event); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func open(j job.Job) (*kafka.Consumer, error) {
	config := kafka.ConfigMap{"bootstrap.servers": j.Brokers, "group.id": j.Group, "enable.auto.commit": j.Mode == job.Group}
	for _, property := range job.Librdkafka() {
		if err := config.Set(property); err != nil {
			return nil, err
		}
	}
	consumer, err := kafka.NewConsumer(&config)
	if err != nil {
		return nil, err
	}
	if j.Mode == job.Group {
		return consumer, consumer.Subscribe(j.Topic, nil)
	}
	var partitions []kafka.TopicPartition
	for p := range j.Partitions {
		partitions = append(partitions, kafka.TopicPartition{Topic: &j.Topic, Partition: p, Offset: kafka.Offset(j.Offset)})
	}
	if err := consumer.Assign(partitions); err != nil {
		return nil, err
	}
	// Without this request, finding the leaders can wait for a one-second timer.
	_, err = consumer.GetMetadata(&j.Topic, false, 10_000)
	return consumer, err
}
