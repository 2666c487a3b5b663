// Command transform writes each record of the topic "orders" to "enriched" in upper case, exactly once.
//
//	BROKER=localhost:9092 go run ./transform
//
// INSTANCE must differ between instances, and be the same after a restart. It defaults to the host name,
// which suits the pods of a StatefulSet.
package main

import (
	"bytes"
	"cmp"
	"context"
	"log"
	"math"
	"os"
	"os/signal"
	"syscall"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	host, err := os.Hostname()
	if err != nil {
		log.Fatal(err)
	}
	if err := serve(ctx, cmp.Or(os.Getenv("BROKER"), "localhost:9092"), cmp.Or(os.Getenv("INSTANCE"), host)); err != nil {
		log.Fatal(err) // a restart neither loses nor repeats an output
	}
}

func serve(ctx context.Context, broker, instance string) error {
	enrich := func(ctx context.Context, r *kgo.Record) ([]*kgo.Record, error) {
		out := &kgo.Record{Topic: "enriched", Key: r.Key}
		if r.Value != nil { // a tombstone must stay nil, or compaction keeps its key
			out.Value = bytes.ToUpper(r.Value)
		}
		return []*kgo.Record{out}, nil
	}
	w, err := rcworker.New(rcworker.Config{Transform: enrich, Concurrency: 256, Retries: math.MaxInt},
		kgo.SeedBrokers(broker), kgo.ConsumerGroup("enricher"), kgo.ConsumeTopics("orders"),
		kgo.TransactionalID("enricher-"+instance), kgo.InstanceID(instance)) // unique, and the same after a restart
	if err != nil {
		return err
	}
	return w.Run(ctx)
}
