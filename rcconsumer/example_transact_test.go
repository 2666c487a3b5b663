package rcconsumer_test

import (
	"context"
	"fmt"
	"log"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// This pipeline writes one invoice for each order.
func ExampleGroupTransactSession() {
	ctx := context.Background()
	cluster := clusterWithOrders(ctx)
	defer cluster.Close()

	session, err := rcconsumer.NewGroupTransactSession(
		kgo.SeedBrokers(cluster.ListenAddrs()...),
		kgo.ConsumerGroup("billing"),
		kgo.ConsumeTopics("orders"),
		kgo.TransactionalID("billing-1"),
		kgo.DefaultProduceTopic("invoices"),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer session.Close()

	for invoices := 0; invoices < 2; {
		if err := session.Begin(); err != nil {
			log.Fatal(err)
		}
		fetches := session.PollFetches(ctx)
		fetches.EachError(func(topic string, partition int32, err error) { log.Printf("%s/%d: %v", topic, partition, err) })
		fetches.EachRecord(func(order *kgo.Record) {
			session.Produce(ctx, kgo.StringRecord("invoice for "+string(order.Value)), nil) // End reports failures
		})
		committed, err := session.End(ctx, kgo.TryCommit)
		if err != nil {
			log.Fatal(err)
		}
		if committed { // otherwise the orders are polled again
			invoices += fetches.NumRecords()
		}
	}
	position, _ := session.Client().Position("orders", 0)
	fmt.Println("committed offset", position.Committed)
	// Output: committed offset 2
}

func clusterWithOrders(ctx context.Context) *kfake.Cluster {
	cluster := kfake.MustCluster(kfake.SeedTopics(1, "orders", "invoices"))
	producer, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.DefaultProduceTopic("orders"))
	if err != nil {
		log.Fatal(err)
	}
	defer producer.Close()
	if err := producer.ProduceSync(ctx, kgo.StringRecord("order 1"), kgo.StringRecord("order 2")).FirstErr(); err != nil {
		log.Fatal(err)
	}
	return cluster
}
