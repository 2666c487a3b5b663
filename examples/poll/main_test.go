//go:build linux

package main

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/rcconsumer"
)

func TestMain(m *testing.M) { servicetest.Main(m, childMain) }

func TestServiceCommitsItsOutputAtASignal(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(1, "orders")}})
	c.Produce(t, "orders", 0, kafkatest.Values("paid"))
	p := servicetest.Start(t, "BROKER="+c.Addrs()[0])
	p.AwaitOutput("paid\n")
	p.Stop()
	servicetest.AwaitNoLag(t, c, "billing", "orders")
}

// docs/switching.md shows these options.
var fromSarama = []kgo.Opt{
	kgo.Balancers(kgo.RangeBalancer()),
	kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()), // omit for OffsetOldest
	kgo.AutoCommitInterval(time.Second),
}

// consumerHook receives the consumer of serve.
type consumerHook chan *rcconsumer.Consumer

func (h consumerHook) OnNewClient(c *rcconsumer.Consumer) { h <- c }

// The group starts at the end, and its first run fails before any record is marked.
func TestNextRunBeginsWithTheFailedRecord(t *testing.T) {
	kafkatest.Each(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic := c.Topic(t, kafkatest.TopicConfig{})
		c.Produce(t, topic, 0, kafkatest.Values("old"))
		ctx, cancel := context.WithTimeout(t.Context(), kafkatest.Timeout)
		defer cancel()
		var calls []string
		created, failure := make(consumerHook, 4), errors.New("the handler has failed")
		failAt := func(value string) error {
			return serve(ctx, func(r *kgo.Record) error {
				calls = append(calls, string(r.Value))
				if string(r.Value) == value {
					return failure
				}
				return nil
			}, slices.Concat(c.Options(), fromSarama, []kgo.Opt{kgo.ConsumeTopics(topic), kgo.ConsumerGroup(topic), rcconsumer.WithHooks(created)})...)
		}

		first := make(chan error, 1)
		go func() { first <- failAt("a") }()
		consumer := <-created
		servicetest.Await(t, "the start", func() bool { p, _ := consumer.Position(topic, 0); return p.Next == 1 })
		c.Produce(t, topic, 0, kafkatest.Values("a", "b", "c"))
		require.ErrorIs(t, <-first, failure)
		require.ErrorIs(t, failAt("b"), failure)
		require.ErrorIs(t, failAt("c"), failure)
		require.Equal(t, []string{"a", "a", "b", "b", "c"}, calls)

		c.Produce(t, topic, 0, kafkatest.Values("d", "e"))
		c.DeleteRecords(t, topic, 0, 5)
		require.ErrorIs(t, failAt("e"), failure, "a commit that is out of range moves to the log start")
	})
}
