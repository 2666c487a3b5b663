package rckafkago_test

import (
	"context"
	"log"

	"github.com/segmentio/kafka-go"

	"example.com/readcommitted/rckafkago"
)

// Only the constructor differs from a kafka-go program. The loop sees no aborted records and no
// markers, and its commits pass both.
func Example() {
	reader := rckafkago.NewReader(kafka.ReaderConfig{ // was kafka.NewReader
		Brokers: []string{"localhost:9092"},
		GroupID: "billing",
		Topic:   "orders",
	})
	defer reader.Close()

	ctx := context.Background()
	for {
		m, err := reader.FetchMessage(ctx)
		if err != nil {
			log.Print(err)
			return
		}
		log.Printf("%s/%d at %d: %s", m.Topic, m.Partition, m.Offset, m.Value)
		if err := reader.CommitMessages(ctx, m); err != nil {
			log.Print(err)
			return
		}
	}
}
