package rctable_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rctable"
	"example.com/readcommitted/rcworker"
)

// This example looks up the price of each order's article.
func Example() {
	ctx := context.Background()
	broker, stop := clusterWithPrices(ctx)
	defer stop()
	if err := chargeOrders(ctx, broker, "tea", "cake"); err != nil {
		fmt.Println(err)
	}
	// Output:
	// tea costs 4
	// the article has no price
}

func chargeOrders(ctx context.Context, broker string, articles ...string) error {
	prices, err := rctable.Open(ctx, "prices", func(r *kgo.Record) (int, error) {
		return strconv.Atoi(string(r.Value))
	}, kgo.SeedBrokers(broker))
	if err != nil {
		return err
	}
	defer prices.Close()

	handle := func(ctx context.Context, order *kgo.Record) error {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		if err := prices.Sync(ctx); err != nil { // the price may have changed a moment ago
			return err
		}
		price, found, err := prices.Get(string(order.Key))
		if err != nil {
			return err // the worker retries until the price is readable
		}
		if !found {
			return rcworker.Permanent(errNoPrice)
		}
		return charge(ctx, order, price)
	}

	// A service passes handle to a worker.
	for _, article := range articles {
		if err := handle(ctx, &kgo.Record{Key: []byte(article)}); err != nil {
			return err
		}
	}
	return nil
}

var errNoPrice = errors.New("the article has no price")

func charge(_ context.Context, order *kgo.Record, price int) error {
	fmt.Printf("%s costs %d\n", order.Key, price)
	return nil
}

// clusterWithPrices starts a fake cluster in which the price of tea has changed once.
func clusterWithPrices(ctx context.Context) (broker string, stop func()) {
	cluster, err := kfake.NewCluster(kfake.SeedTopics(1, "prices"))
	if err != nil {
		log.Fatal(err)
	}
	broker = cluster.ListenAddrs()[0]
	producer, err := kgo.NewClient(kgo.SeedBrokers(broker), kgo.DefaultProduceTopic("prices"))
	if err != nil {
		log.Fatal(err)
	}
	if err := producer.ProduceSync(ctx, kgo.KeyStringRecord("tea", "3"), kgo.KeyStringRecord("tea", "4")).FirstErr(); err != nil {
		log.Fatal(err)
	}
	producer.Close()
	return broker, cluster.Close
}
