package rcconsumer_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// This service copies each record of a topic exactly once.
func ExampleGroupTransactSession() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	cluster := clusterWithOrders(ctx)
	defer cluster.Close()
	brokers := cluster.ListenAddrs()
	go func() {
		printCopies(ctx, brokers, 2)
		stop() // in place of SIGTERM
	}()

	session, err := rcconsumer.NewGroupTransactSession(
		kgo.SeedBrokers(brokers...),
		kgo.ConsumerGroup("copier"),
		kgo.ConsumeTopics("orders"),
		kgo.TransactionalID("copier-1"), // unique to this instance, and the same after a restart
		kgo.DefaultProduceTopic("orders-copy"),
	)
	if err != nil {
		log.Fatal(err)
	}
	err = copyRecords(ctx, session)
	session.Close()
	if err != nil {
		log.Fatal(err) // a restart resumes from the group's committed offsets
	}
	// Output:
	// order 1
	// order 2
}

// copyRecords copies records until ctx is cancelled or the session fails.
func copyRecords(ctx context.Context, session *rcconsumer.GroupTransactSession) error {
	txnCtx := context.WithoutCancel(ctx) // a signal interrupts the poll, but not the transaction
	for ctx.Err() == nil {
		if err := session.Begin(); err != nil {
			return err
		}
		fetches := session.PollRecords(ctx, 1000)
		fetches.EachRecord(func(r *kgo.Record) {
			// Produce a new record: r still names the input topic. End reports a failure.
			session.Produce(txnCtx, &kgo.Record{Key: r.Key, Value: r.Value, Headers: r.Headers}, nil)
		})
		committed, err := session.End(txnCtx, kgo.TryCommit)
		if err != nil {
			return err
		}
		if !committed {
			log.Print("transaction aborted; its input will be read again")
		}
		for _, e := range fetches.Errors() {
			if rcconsumer.NeedsAction(e.Err) {
				return fmt.Errorf("polling %s/%d: %w", e.Topic, e.Partition, e.Err)
			}
			log.Print(e.Err)
		}
	}
	return nil
}

func printCopies(ctx context.Context, brokers []string, count int) {
	consumer, err := rcconsumer.New(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics("orders-copy"))
	if err != nil {
		log.Fatal(err)
	}
	defer consumer.Close()
	for count > 0 {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			log.Fatal(err)
		}
		fetches.EachRecord(func(r *kgo.Record) { fmt.Println(string(r.Value)) })
		count -= fetches.NumRecords()
	}
}

func clusterWithOrders(ctx context.Context) *kfake.Cluster {
	cluster := kfake.MustCluster(kfake.SeedTopics(1, "orders", "orders-copy"))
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
