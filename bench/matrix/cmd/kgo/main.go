// Command kgo prints a topic's values with franz-go's kgo.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	if err := consume(); err != nil {
		log.Fatal(err)
	}
}

func consume() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	reset := kgo.NewOffset().AtStart()
	if os.Getenv("RCC_RESET") == "latest" {
		reset = kgo.NewOffset().AtEnd()
	}
	consumer, err := kgo.NewClient(
		kgo.SeedBrokers(os.Getenv("RCC_BOOTSTRAP")),
		kgo.ConsumerGroup(os.Getenv("RCC_GROUP")),
		kgo.ConsumeTopics(os.Getenv("RCC_TOPIC")),
		kgo.ConsumeResetOffset(reset),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
	)
	if err != nil {
		return err
	}
	defer consumer.Close()

	for {
		fetches := consumer.PollFetches(ctx)
		for record := range fetches.RecordsAll() {
			fmt.Printf("%q\n", record.Value)
		}
		if ctx.Err() != nil {
			return nil
		}
		if err := fetches.Err(); err != nil {
			return err
		}
	}
}
