// Command sarama prints a topic's values with Sarama.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"

	"github.com/IBM/sarama"
)

func main() {
	if err := consume(); err != nil {
		log.Fatal(err)
	}
}

func consume() (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	config := sarama.NewConfig()
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	config.Consumer.Return.Errors = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	if os.Getenv("RCC_RESET") == "latest" {
		config.Consumer.Offsets.Initial = sarama.OffsetNewest
	}
	group, err := sarama.NewConsumerGroup([]string{os.Getenv("RCC_BOOTSTRAP")}, os.Getenv("RCC_GROUP"), config)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, group.Close()) }()
	go func() {
		for err := range group.Errors() {
			log.Print(err) // Sarama retries by itself
		}
	}()

	for ctx.Err() == nil { // Consume returns at each rebalance
		if err := group.Consume(ctx, []string{os.Getenv("RCC_TOPIC")}, printer{}); err != nil {
			return err
		}
	}
	return nil
}

type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		fmt.Printf("%q\n", message.Value)
		session.MarkMessage(message, "")
	}
	return nil
}
