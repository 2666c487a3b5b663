package rcworker_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"math"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker"
)

// The README, docs/worker.md and docs/exactly-once.md show these examples.

// This is the main function of a service.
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

// This is the main function of a service whose database can fail.
func Example_deadLetterTopic() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg := rcworker.Config{Handle: bill, Concurrency: 64, IsolateKeys: true, Retries: math.MaxInt, DeadLetterTopic: "orders.dead"}
	w, err := rcworker.New(cfg, kgo.SeedBrokers(os.Getenv("BROKER")), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
	if err != nil {
		log.Fatal(err)
	}
	if err := w.Run(ctx); err != nil { // nil after a clean stop
		log.Fatal(err)
	}
}

func bill(ctx context.Context, r *kgo.Record) error {
	var invoice Invoice
	if err := json.Unmarshal(r.Value, &invoice); err != nil {
		return rcworker.Permanent(err) // no retry can help
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return db.Charge(ctx, invoice) // retried until it succeeds
}

func billForAnHour(ctx context.Context, r *kgo.Record) error {
	err := bill(ctx, r)
	if err != nil && time.Since(r.Timestamp) > time.Hour {
		return rcworker.Permanent(err) // to the dead-letter topic
	}
	return err
}

func TestBill(t *testing.T) {
	db = fakeDB{} // a global of an interface type
	cluster := kfake.MustCluster(kfake.SeedTopics(1, "orders"))
	defer cluster.Close()
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	handle := func(ctx context.Context, r *kgo.Record) error {
		stop() // ends Run after this record; the handler's own ctx stays valid
		return bill(ctx, r)
	}
	w, err := rcworker.New(rcworker.Config{Handle: handle},
		kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
	if err != nil {
		t.Fatal(err)
	}
	w.Consumer().Produce(ctx, &kgo.Record{Topic: "orders", Value: []byte(`{"ID": 7}`)}, nil)
	if err := w.Run(ctx); err != nil || w.Stats().Handled != 1 {
		t.Fatal(err, w.Stats())
	}
}

// This is the main function of a service that transforms a topic exactly once.
func Example_transform() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	enrich := func(ctx context.Context, r *kgo.Record) ([]*kgo.Record, error) {
		value := bytes.ToUpper(r.Value) // or call a database
		return []*kgo.Record{{Topic: "enriched", Key: r.Key, Value: value}}, nil
	}
	w, err := rcworker.New(rcworker.Config{Transform: enrich, Concurrency: 256, Retries: math.MaxInt},
		kgo.SeedBrokers(os.Getenv("BROKER")), kgo.ConsumerGroup("enricher"), kgo.ConsumeTopics("orders"),
		kgo.TransactionalID("enricher-"+os.Getenv("POD_NAME"))) // unique, and the same after a restart
	if err != nil {
		log.Fatal(err)
	}
	if err := w.Run(ctx); err != nil {
		log.Fatal(err) // a restart is safe
	}
}

// bulkWriter returns a worker that inserts up to 5,000 rows a call.
func bulkWriter(insert func(context.Context, []Invoice) error, opts ...kgo.Opt) (*rcworker.Worker, error) {
	write := func(ctx context.Context, records []*kgo.Record) error {
		rows, bad := make([]Invoice, len(records)), rcworker.BadRecords{}
		for i, r := range records {
			if err := json.Unmarshal(r.Value, &rows[i]); err != nil {
				bad[r] = err
			}
		}
		if len(bad) > 0 {
			return bad // these become dead letters, and the next call has the others
		}
		return insert(ctx, rows)
	}
	return rcworker.New(rcworker.Config{
		HandleBatch: write, BatchSize: 5000, BatchBytes: 8 << 20, BatchWait: time.Second, MixPartitions: true,
		Retries: math.MaxInt, DeadLetterTopic: "orders.dead",
	}, append([]kgo.Opt{kgo.ConsumerGroup("warehouse"), kgo.ConsumeTopics("orders")}, opts...)...)
}

type Invoice struct{ ID int }

// db stands for the service's database.
var db interface {
	Charge(context.Context, Invoice) error
}

type fakeDB struct{}

func (fakeDB) Charge(context.Context, Invoice) error { return nil }
