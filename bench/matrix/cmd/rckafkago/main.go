// Command rckafkago prints a topic's values with this repository's kafka-go adapter.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"

	"github.com/segmentio/kafka-go"

	"example.com/readcommitted/rckafkago"
)

func main() {
	if err := consume(); err != nil {
		log.Fatal(err)
	}
}

func consume() (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	reset := kafka.FirstOffset
	if os.Getenv("RCC_RESET") == "latest" {
		reset = kafka.LastOffset
	}
	reader := rckafkago.NewReader(kafka.ReaderConfig{
		Brokers:        []string{os.Getenv("RCC_BOOTSTRAP")},
		GroupID:        os.Getenv("RCC_GROUP"),
		Topic:          os.Getenv("RCC_TOPIC"),
		StartOffset:    reset,
		IsolationLevel: kafka.ReadCommitted,
		ErrorLogger:    log.Default(),
	})
	defer func() { err = errors.Join(err, reader.Close()) }()

	for {
		message, err := reader.ReadMessage(ctx)
		if errors.Is(err, context.Canceled) {
			return nil
		}
		if err != nil {
			return err
		}
		fmt.Printf("%q\n", message.Value)
	}
}
