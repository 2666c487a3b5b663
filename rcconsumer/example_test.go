package rcconsumer_test

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// This example reads a topic to its end, and stops.
func Example() {
	ctx := context.Background()
	brokers, stop := sampleCluster(ctx)
	defer stop()

	consumer, err := rcconsumer.New(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics("orders"))
	if err != nil {
		log.Fatal(err)
	}
	defer consumer.Close()
	for r, err := range consumer.RecordsToEnd(ctx) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%d %s\n", r.Offset, r.Value)
	}
	p, _ := consumer.Position("orders", 0)
	fmt.Printf("next %d of %d, %d held back\n", p.Next, p.LastStableOffset, p.HeldBack())
	// Output:
	// 0 paid
	// 4 shipped
	// next 6 of 6, 0 held back
}

// sampleCluster starts a fake cluster with three transactions: committed,
// aborted and committed. Offsets 1, 3 and 5 are their markers.
func sampleCluster(ctx context.Context) (brokers []string, stop func()) {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "orders"))
	if err != nil {
		log.Fatal(err)
	}
	producer, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.TransactionalID("sample"), kgo.DefaultProduceTopic("orders"))
	if err != nil {
		log.Fatal(err)
	}
	defer producer.Close()
	for _, txn := range []struct {
		value string
		end   kgo.TransactionEndTry
	}{{"paid", kgo.TryCommit}, {"cancelled", kgo.TryAbort}, {"shipped", kgo.TryCommit}} {
		if err := producer.BeginTransaction(); err != nil {
			log.Fatal(err)
		}
		if err := producer.ProduceSync(ctx, kgo.StringRecord(txn.value)).FirstErr(); err != nil {
			log.Fatal(err)
		}
		if err := producer.EndTransaction(ctx, txn.end); err != nil {
			log.Fatal(err)
		}
	}
	return cluster.ListenAddrs(), cluster.Close
}

// This example prints records until the context is cancelled, like the poll loop
// of a service.
func ExampleConsumer_PollFetches() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	brokers, stop := sampleCluster(ctx)
	defer stop()

	consumer, err := rcconsumer.New(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics("orders"))
	if err != nil {
		log.Fatal(err)
	}
	defer consumer.Close()
	for {
		fetches := consumer.PollFetches(ctx)
		if fetches.IsClientClosed() || ctx.Err() != nil {
			return
		}
		fetches.EachError(func(topic string, partition int32, err error) { log.Print(topic, partition, err) })
		fetches.EachRecord(func(r *kgo.Record) {
			fmt.Printf("%d %s\n", r.Offset, r.Value)
			if string(r.Value) == "shipped" {
				cancel()
			}
		})
	}
	// Output:
	// 0 paid
	// 4 shipped
}

// This example serves Kubernetes probes: readiness at /healthz and liveness at
// /healthz?live=1.
func ExampleConsumer_Healthz() {
	brokers, stop := sampleCluster(context.Background())
	defer stop()
	consumer, err := rcconsumer.New(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics("orders"))
	if err != nil {
		log.Fatal(err)
	}
	defer consumer.Close()
	mux := http.NewServeMux()
	mux.Handle("/healthz", consumer.Healthz())

	for !consumer.Health().Ready {
		time.Sleep(time.Millisecond)
	}
	probe := func(target string) *httptest.ResponseRecorder {
		rec := httptest.NewRecorder()
		mux.ServeHTTP(rec, httptest.NewRequest(http.MethodGet, target, nil))
		return rec
	}
	fmt.Print(probe("/healthz").Body)
	fmt.Println("ready", probe("/healthz").Code, "live", probe("/healthz?live=1").Code)
	consumer.Close()
	fmt.Println("ready", probe("/healthz").Code, "live", probe("/healthz?live=1").Code)
	// Output:
	// {"schema":"readcommitted.health/1","ready":true,"live":true,"reasons":[]}
	// ready 200 live 200
	// ready 503 live 503
}

// This example leaves a loop early. The next loop continues with the next record.
func ExampleConsumer_Records() {
	ctx := context.Background()
	brokers, stop := sampleCluster(ctx)
	defer stop()

	consumer, err := rcconsumer.New(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics("orders"))
	if err != nil {
		log.Fatal(err)
	}
	defer consumer.Close()
	for _, last := range []string{"paid", "shipped"} {
		for r, err := range consumer.Records(ctx) {
			if err != nil {
				log.Fatal(err) // a service goes on unless NeedsAction(err)
			}
			fmt.Printf("%d %s\n", r.Offset, r.Value)
			if string(r.Value) == last {
				break
			}
		}
	}
	// Output:
	// 0 paid
	// 4 shipped
}

// This example names the open transaction that holds a partition back.
func ExampleConsumer_Blocked() {
	ctx := context.Background()
	brokers, stop := sampleCluster(ctx)
	defer stop()
	defer openTransaction(ctx, brokers).Close()

	consumer, err := rcconsumer.New(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics("orders"))
	if err != nil {
		log.Fatal(err)
	}
	defer consumer.Close()
	var blocked []rcconsumer.BlockedPartition
	for len(blocked) == 0 {
		time.Sleep(250 * time.Millisecond) // a transaction counts once it has blocked for a second
		if blocked, err = consumer.Blocked(ctx); err != nil {
			log.Fatal(err)
		}
	}
	b := blocked[0]
	fmt.Printf("%s/%d is blocked at offset %d by transactional ID %q\n", b.Topic, b.Partition, b.StartOffset, b.TransactionalID)
	// Output: orders/0 is blocked at offset 6 by transactional ID "open"
}

// This example copies the values that it keeps beyond the next poll.
func ExampleReuseRecords() {
	ctx := context.Background()
	brokers, stop := sampleCluster(ctx)
	defer stop()

	consumer, err := rcconsumer.New(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics("orders"), rcconsumer.ReuseRecords())
	if err != nil {
		log.Fatal(err)
	}
	defer consumer.Close()
	var kept [][]byte
	for len(kept) < 2 {
		fetches := consumer.PollRecords(ctx, 1) // invalidates the previous poll's records
		if err := fetches.Err(); err != nil {
			log.Fatal(err)
		}
		for r := range fetches.RecordsAll() {
			kept = append(kept, bytes.Clone(r.Value))
		}
	}
	fmt.Printf("%s\n", kept)
	// Output: [paid shipped]
}
