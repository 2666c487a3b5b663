//go:build ignore

// Command librdkafka prints a topic's values with confluent-kafka-go, whose old
// releases include a build of the librdkafka release of the same number.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"

	"github.com/confluentinc/confluent-kafka-go/kafka"
)

func main() {
	if len(os.Args) == 2 && os.Args[1] == "--version" {
		_, version := kafka.LibraryVersion()
		fmt.Println(version)
		return
	}
	if err := consume(); err != nil {
		log.Fatal(err)
	}
}

func consume() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	consumer, err := kafka.NewConsumer(&kafka.ConfigMap{
		"bootstrap.servers": os.Getenv("RCC_BOOTSTRAP"),
		"group.id":          os.Getenv("RCC_GROUP"),
		"auto.offset.reset": os.Getenv("RCC_RESET"),
		"isolation.level":   "read_committed",
	})
	if err != nil {
		return err
	}
	defer consumer.Close()
	if err := consumer.Subscribe(os.Getenv("RCC_TOPIC"), nil); err != nil {
		return err
	}

	for ctx.Err() == nil {
		switch event := consumer.Poll(100).(type) {
		case *kafka.Message:
			fmt.Printf("%q\n", event.Value)
		case kafka.Error:
			if event.IsFatal() {
				return event
			}
			log.Print(event)
		}
	}
	return nil
}
