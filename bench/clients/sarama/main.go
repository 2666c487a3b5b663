// Command sarama runs a benchmark job with Sarama, which always checks CRCs.
package main

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"

	"example.com/readcommitted/bench/internal/checksum"
	"example.com/readcommitted/bench/internal/job"
)

func main() { job.Main(consume) }

func consume(j job.Job, m *job.Meter) error {
	config := sarama.NewConfig()
	config.Version = sarama.V4_0_0_0
	config.Metadata.Full = false
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	config.Consumer.MaxWaitTime = job.FetchWait
	config.Consumer.MaxProcessingTime = 10 * time.Second // a slow handler must not suspend partitions
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Net.Proxy.Enable = j.Mode == job.CatchUp
	config.Net.Proxy.Dialer = &m.Traffic
	brokers := strings.Split(j.Brokers, ",")
	h := &handler{meter: m, done: make(chan error)}
	if j.Mode == job.Group {
		group, err := sarama.NewConsumerGroup(brokers, j.Group, config)
		if err != nil {
			return err
		}
		go func() { h.done <- group.Consume(context.Background(), []string{j.Topic}, h) }()
		return <-h.done
	}
	consumer, err := sarama.NewConsumer(brokers, config)
	if err != nil {
		return err
	}
	if _, err := consumer.Partitions(j.Topic); err != nil { // loads the metadata once for all partitions
		return err
	}
	for p := range j.Partitions {
		go func() {
			partition, err := consumer.ConsumePartition(j.Topic, p, j.Offset)
			for try := 0; try < 100 && errors.Is(err, sarama.ErrNotConnected); try++ { // another goroutine is opening the connection
				time.Sleep(time.Millisecond)
				partition, err = consumer.ConsumePartition(j.Topic, p, j.Offset)
			}
			if err != nil {
				h.done <- err
				return
			}
			for r := range partition.Messages() {
				h.handle(r)
			}
		}()
	}
	return <-h.done
}

// handler handles one record at a time, as the other clients do.
type handler struct {
	mu    sync.Mutex
	meter *job.Meter
	done  chan error
}

func (h *handler) handle(r *sarama.ConsumerMessage) {
	c := checksum.Of(r.Key, r.Value)
	for _, header := range r.Headers {
		c = c.Header(len(header.Key), header.Value)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.meter.Add(r.Partition, r.Offset, r.Value, c)
	if h.meter.Done() {
		h.done <- nil
	}
}

func (*handler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h *handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for r := range claim.Messages() {
		h.handle(r)
		session.MarkMessage(r, "")
	}
	return nil
}
