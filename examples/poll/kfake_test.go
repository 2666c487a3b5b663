package main

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
)

// This example tests a service against an in-process cluster.
//
// kfake differs from Kafka in a few cases. For example, if you move the leader of a quiet partition, this consumer and kgo repeat records.
func Example_kfake() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cluster := kfake.MustCluster(kfake.SeedTopics(1, "orders"))
	defer cluster.Close()
	seeds := kgo.SeedBrokers(cluster.ListenAddrs()...)

	producer, err := kgo.NewClient(seeds, kgo.TransactionalID("test"), kgo.DefaultProduceTopic("orders"))
	must(err)
	defer producer.Close()
	write := func(value string, end kgo.TransactionEndTry) {
		must(producer.BeginTransaction())
		must(producer.ProduceSync(ctx, kgo.StringRecord(value)).FirstErr())
		must(producer.EndTransaction(ctx, end))
	}
	write("cancelled", kgo.TryAbort)
	write("paid", kgo.TryCommit)

	must(serve(ctx, func(r *kgo.Record) error {
		fmt.Printf("%s\n", r.Value)
		cancel()
		return nil
	}, seeds))
	// Output: paid
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
