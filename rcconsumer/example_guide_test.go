package rcconsumer_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// The package comment and docs/consumer.md show these functions.

func printOrders(ctx context.Context, brokers ...string) error {
	consumer, err := rcconsumer.New(kgo.SeedBrokers(brokers...),
		kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
	if err != nil {
		return err
	}
	defer consumer.Close() // commits, and leaves the group

	for r, err := range consumer.Records(ctx) {
		switch {
		case rcconsumer.NeedsAction(err):
			return err
		case err != nil:
			log.Print(err)
		default:
			fmt.Printf("%d %s\n", r.Offset, r.Value)
		}
	}
	return ctx.Err()
}

func serve(ctx context.Context, handle func(*kgo.Record) error, opts ...kgo.Opt) error {
	consumer, err := rcconsumer.New(append(opts,
		kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"),
		kgo.AutoCommitMarks(),      // commit only marked records
		kgo.BlockRebalanceOnPoll(), // keep a partition while its records are handled
	)...)
	if err != nil {
		return err
	}
	for err == nil && ctx.Err() == nil {
		err = handlePoll(ctx, consumer, handle)
	}
	final, cancel := context.WithTimeout(context.Background(), 10*time.Second) // ctx has ended
	defer cancel()
	return errors.Join(err, consumer.Shutdown(final))
}

func handlePoll(ctx context.Context, consumer *rcconsumer.Consumer, handle func(*kgo.Record) error) error {
	defer consumer.AllowRebalance()
	fetches := consumer.PollRecords(ctx, 100)
	for r := range fetches.RecordsAll() {
		if err := handle(r); err != nil {
			return err // do not poll again: a later mark would cover this record
		}
		consumer.MarkCommitRecords(r)
	}
	for _, e := range fetches.Errors() {
		if rcconsumer.NeedsAction(e.Err) {
			return fmt.Errorf("polling %s/%d: %w", e.Topic, e.Partition, e.Err)
		}
		log.Print(e.Err)
	}
	return nil
}

// This is the main function of a service.
func Example_main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	handle := func(r *kgo.Record) error {
		_, err := fmt.Printf("%s\n", r.Value)
		return err
	}
	if err := serve(ctx, handle, kgo.SeedBrokers("localhost:9092")); err != nil {
		log.Fatal(err)
	}
}

// This example stops a service after one record. A second run continues with the next.
func Example_service() {
	brokers, stopCluster := sampleCluster(context.Background())
	defer stopCluster()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	fmt.Println(serve(ctx, func(r *kgo.Record) error {
		if r.Offset > 0 {
			return errors.New("the handler failed")
		}
		fmt.Printf("%s\n", r.Value)
		return nil
	}, kgo.SeedBrokers(brokers...)))
	fmt.Println(serve(ctx, func(r *kgo.Record) error {
		fmt.Printf("%s\n", r.Value)
		stop()
		return nil
	}, kgo.SeedBrokers(brokers...)))
	// Output:
	// paid
	// the handler failed
	// shipped
	// <nil>
}

// This example prints records with automatic commits, until its context is cancelled.
func Example_autoCommit() {
	brokers, stop := sampleCluster(context.Background())
	defer stop()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		defer cancel()
		awaitCommit(ctx, brokers)
	}()
	fmt.Println(printOrders(ctx, brokers...))
	// Output:
	// 0 paid
	// 4 shipped
	// context canceled
}

// awaitCommit waits until the group billing has committed all of the sample cluster's records.
func awaitCommit(ctx context.Context, brokers []string) {
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(brokers...))
	must(err)
	defer admin.Close()
	for range time.Tick(50 * time.Millisecond) {
		offsets, _ := admin.FetchOffsets(ctx, "billing") // fails until the group exists
		if offsets["orders"][0].At == 6 {
			return
		}
	}
}

// This example moves a consumer that has no group.
func ExampleConsumer_SetOffsets() {
	ctx := context.Background()
	brokers, stop := sampleCluster(ctx)
	defer stop()

	consumer, err := rcconsumer.New(
		kgo.SeedBrokers(brokers...),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"orders": {0: kgo.NewOffset().At(2)}}),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer consumer.Close()
	show := func(r *kgo.Record) { fmt.Printf("%d %s\n", r.Offset, r.Value) }
	consumer.PollRecords(ctx, 1).EachRecord(show) // offset 2 is aborted, and 3 is its marker

	consumer.PauseFetchPartitions(map[string][]int32{"orders": {0}})
	consumer.SetOffsets(map[string]map[int32]kgo.EpochOffset{"orders": {0: {Offset: 0, Epoch: -1}}})
	consumer.ResumeFetchPartitions(map[string][]int32{"orders": {0}})
	consumer.PollRecords(ctx, 1).EachRecord(show)
	// Output:
	// 4 shipped
	// 0 paid
}

type orderStore interface {
	// Save writes the record's result, its offset + 1 and its leader epoch in one transaction.
	// It fails, and changes nothing, if the stored offset is already above the record's.
	Save(r *kgo.Record) error
	// Load returns the stored offset and epoch of each partition that has them.
	Load(ctx context.Context, topic string) (map[int32]kgo.EpochOffset, error)
}

func startAtStoredOffsets(db orderStore) kgo.Opt {
	type offsets = map[string]map[int32]kgo.Offset
	return kgo.AdjustFetchOffsetsFn(func(ctx context.Context, assigned offsets) (offsets, error) {
		for topic, partitions := range assigned {
			stored, err := db.Load(ctx, topic)
			if err != nil {
				return nil, err // the member rejoins and tries again
			}
			for p := range partitions {
				partitions[p] = kgo.NewOffset().AtStart()
				if at, ok := stored[p]; ok {
					partitions[p] = kgo.NewOffset().At(at.Offset).WithEpoch(at.Epoch)
				}
			}
		}
		return assigned, nil
	})
}

// memoryStore is an orderStore for one topic, which prints its results.
type memoryStore struct {
	next  map[int32]kgo.EpochOffset
	saved func()
}

func (s memoryStore) Load(context.Context, string) (map[int32]kgo.EpochOffset, error) {
	return s.next, nil
}

func (s memoryStore) Save(r *kgo.Record) error {
	if s.next[r.Partition].Offset > r.Offset {
		return fmt.Errorf("offset %d is already stored", r.Offset)
	}
	s.next[r.Partition] = kgo.EpochOffset{Offset: r.Offset + 1, Epoch: r.LeaderEpoch}
	fmt.Printf("%s\n", r.Value)
	s.saved()
	return nil
}

// This example continues at an offset from a database, although the group has no commit.
func Example_offsetsInADatabase() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	brokers, stop := sampleCluster(ctx)
	defer stop()
	db := memoryStore{next: map[int32]kgo.EpochOffset{0: {Offset: 1}}, saved: cancel}

	err := serve(ctx, db.Save, kgo.SeedBrokers(brokers...), startAtStoredOffsets(db))
	fmt.Println(db.next[0].Offset, err)
	// Output:
	// shipped
	// 5 <nil>
}

// This example tests a service against an in-process cluster.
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
