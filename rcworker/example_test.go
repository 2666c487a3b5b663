package rcworker_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker"
)

// The README and docs/worker.md show these examples.

// This is the main function of a service.
func Example() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	bill := func(ctx context.Context, r *kgo.Record) error {
		_, err := fmt.Printf("%s\n", r.Value)
		return err
	}
	w, err := rcworker.New(rcworker.Config{Handle: bill, Concurrency: 64},
		kgo.SeedBrokers(os.Getenv("BROKER")), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
	if err != nil {
		log.Fatal(err)
	}
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

// This example writes a record that keeps failing to another topic, and goes on.
func Example_deadLetterTopic() {
	cluster := kfake.MustCluster(kfake.SeedTopics(1, "orders", "orders.dead"))
	defer cluster.Close()
	seeds := kgo.SeedBrokers(cluster.ListenAddrs()...)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	client, err := kgo.NewClient(seeds, kgo.DefaultProduceTopic("orders"), kgo.ConsumeTopics("orders.dead"))
	must(err)
	defer client.Close()
	must(client.ProduceSync(ctx, kgo.StringRecord("malformed"), kgo.StringRecord("paid")).FirstErr())
	bill := func(_ context.Context, r *kgo.Record) error {
		if string(r.Value) == "malformed" {
			return errors.New("not an order")
		}
		fmt.Printf("billed: %s\n", r.Value)
		stop()
		return nil
	}

	var w *rcworker.Worker
	cfg := rcworker.Config{Handle: bill, Concurrency: 64, Retries: 3}
	cfg.OnFailure = func(ctx context.Context, e *rcworker.HandlerError) error {
		r := e.Records[0]
		why := kgo.RecordHeader{Key: "error", Value: []byte(e.Error())}
		dead := &kgo.Record{Topic: "orders.dead", Key: r.Key, Value: r.Value, Headers: append(r.Headers, why)}
		return w.Consumer().ProduceSync(ctx, dead).FirstErr()
	}
	w, err = rcworker.New(cfg, seeds, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
	must(err)
	must(w.Run(ctx))

	dead := client.PollFetches(context.Background()).Records()[0]
	fmt.Printf("%s: %s\n", dead.Value, dead.Headers[0].Value)
	// Output:
	// billed: paid
	// malformed: handling topic orders partition 0 offset 0, attempt 4: not an order
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
