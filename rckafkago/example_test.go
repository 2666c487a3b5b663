package rckafkago_test

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/segmentio/kafka-go"

	"example.com/readcommitted/rckafkago"
)

// Only the constructor differs from a kafka-go program. The loop sees no aborted records and no
// markers, and its commits pass both.
func Example() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	reader := rckafkago.NewReader(kafka.ReaderConfig{ // was kafka.NewReader
		Brokers:     []string{"localhost:9092"},
		GroupID:     "billing",
		Topic:       "orders",
		ErrorLogger: kafka.LoggerFunc(log.Printf), // reports blocking transactions and dropped commits
	})
	defer reader.Close()

	for ctx.Err() == nil {
		m, err := reader.FetchMessage(ctx)
		if errors.Is(err, context.Canceled) {
			return // a signal
		}
		if err != nil {
			log.Panic(err) // unlike log.Fatal, it runs Close
		}
		log.Printf("%s/%d at %d: %s", m.Topic, m.Partition, m.Offset, m.Value)
		// A signal must not cancel the commit of a processed message.
		if err := reader.CommitMessages(context.WithoutCancel(ctx), m); err != nil {
			log.Panic(err)
		}
	}
}
