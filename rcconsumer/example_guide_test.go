package rcconsumer_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// The package comment and docs/consumer.md show these functions.

func printOrders(ctx context.Context, brokers ...string) error {
	consumer, err := rcconsumer.New(kgo.SeedBrokers(brokers...),
		kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
	if err != nil {
		return err
	}
	defer consumer.Close() // commits, and leaves the group

	for r, err := range consumer.Records(ctx) {
		switch {
		case rcconsumer.NeedsAction(err):
			return err
		case err != nil:
			log.Print(err)
		default:
			fmt.Printf("%d %s\n", r.Offset, r.Value)
		}
	}
	return ctx.Err()
}

// This example prints records with automatic commits, until its context is cancelled.
func Example_autoCommit() {
	brokers, stop := sampleCluster(context.Background())
	defer stop()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		defer cancel()
		awaitCommit(ctx, brokers)
	}()
	fmt.Println(printOrders(ctx, brokers...))
	// Output:
	// 0 paid
	// 4 shipped
	// context canceled
}

// awaitCommit waits until the group billing has committed all of the sample cluster's records.
func awaitCommit(ctx context.Context, brokers []string) {
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(brokers...))
	if err != nil {
		log.Fatal(err)
	}
	defer admin.Close()
	for range time.Tick(50 * time.Millisecond) {
		offsets, _ := admin.FetchOffsets(ctx, "billing") // fails until the group exists
		if offsets["orders"][0].At == 6 {
			return
		}
	}
}

// This example moves a consumer that has no group.
func ExampleConsumer_SetOffsets() {
	ctx := context.Background()
	brokers, stop := sampleCluster(ctx)
	defer stop()

	consumer, err := rcconsumer.New(
		kgo.SeedBrokers(brokers...),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"orders": {0: kgo.NewOffset().At(2)}}),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer consumer.Close()
	show := func(r *kgo.Record) { fmt.Printf("%d %s\n", r.Offset, r.Value) }
	consumer.PollRecords(ctx, 1).EachRecord(show) // offset 2 is aborted, and 3 is its marker

	consumer.PauseFetchPartitions(map[string][]int32{"orders": {0}})
	consumer.SetOffsets(map[string]map[int32]kgo.EpochOffset{"orders": {0: {Offset: 0, Epoch: -1}}})
	consumer.ResumeFetchPartitions(map[string][]int32{"orders": {0}})
	consumer.PollRecords(ctx, 1).EachRecord(show)
	// Output:
	// 4 shipped
	// 0 paid
}
