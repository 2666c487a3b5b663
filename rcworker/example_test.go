package rcworker_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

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
