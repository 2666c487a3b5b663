package rcworker_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker"
)

// This is the main function of a service. The repository's directory examples has whole programs.
func Example() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	show := func(ctx context.Context, r *kgo.Record) error {
		_, err := fmt.Printf("%s\n", r.Value)
		return err
	}
	w, err := rcworker.New(rcworker.Config{Handle: show, Concurrency: 64},
		kgo.SeedBrokers(os.Getenv("BROKER")), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
	if err != nil {
		log.Fatal(err)
	}
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

// This program prints the waiting dead letters of the group billing, and exits. A real one takes its config and
// options from the service, because a letter counts as done once this handler returns nil.
func ExampleReplay() {
	show := func(_ context.Context, r *kgo.Record) error {
		_, err := fmt.Printf("%s/%d offset %d: %s\n", r.Topic, r.Partition, r.Offset, r.Value) // of the original record
		return err
	}
	cfg := rcworker.Config{Handle: show, DeadLetterTopic: "orders.dead"}
	stats, err := rcworker.Replay(context.Background(), cfg, time.Time{},
		kgo.SeedBrokers(os.Getenv("BROKER")), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
	if err != nil {
		log.Fatal(err)
	}
	if stats.DeadLettered > 0 {
		log.Fatalf("%d letters have failed again, and wait for the next replay", stats.DeadLettered)
	}
}

// This handler writes a mail for each order. A unit test runs it without a broker.
func ExampleProduce() {
	render := func(r *kgo.Record) []byte { return fmt.Appendf(nil, "Thank you for order %s", r.Key) }
	handle := func(ctx context.Context, r *kgo.Record) error {
		return rcworker.Produce(ctx, &kgo.Record{Topic: "mail", Key: r.Key, Value: render(r)})
	}

	var outputs []*kgo.Record
	ctx := rcworker.CaptureOutputs(context.Background(), func(r *kgo.Record) { outputs = append(outputs, r) })
	if err := handle(ctx, &kgo.Record{Key: []byte("7")}); err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s: %s\n", outputs[0].Topic, outputs[0].Value)
	// Output: mail: Thank you for order 7
}
