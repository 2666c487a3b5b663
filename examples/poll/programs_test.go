//go:build linux

package main

// These programs use each package as its guide does, and set no logger. They are here because serve is one of them.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rckafkago"
	"example.com/readcommitted/rckgo"
	"example.com/readcommitted/rcpostgres"
	"example.com/readcommitted/rcworker"
)

// programs have one result for each record, which is its value. Most print it. The transform writes it to the topic
// that has its group's name, and the sink to the table results.
var programs = map[string]func(child, context.Context) error{
	"loop": child.runLoop, "rckgo": child.runRckgo, "rckafkago": child.runRckafkago,
	"worker": child.runWorker, "transform": child.runTransform, "sink": child.runSink,
}

const (
	resultsTable = "CREATE TABLE results (id serial, consumer_group text, value text);"
	resultPrefix = "result: "
	// heartbeatInterval is short, because members learn of a rebalance from a heartbeat.
	heartbeatInterval = 500 * time.Millisecond
)

var errRefused = errors.New("the handler refuses this record")

// child is the configuration of a program.
type child struct {
	broker, topic, group string
	refused              string // the value at which the program exits
	database             string // the sink's URL
	output               io.Writer

	// Only a program that runs in the test's process has these:
	opts        []kgo.Opt
	dialer      *kafka.Dialer // for rckafkago, in place of opts
	startOffset int64         // likewise
}

// childMain runs the program that PROGRAM names, or else main.
func childMain() {
	run, named := programs[os.Getenv("PROGRAM")]
	if !named {
		main()
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	c := child{
		broker: os.Getenv("BROKER"), topic: os.Getenv("TOPIC"), group: os.Getenv("GROUP"),
		refused: os.Getenv("REFUSED"), database: os.Getenv("DATABASE_URL"), output: os.Stdout,
	}
	if err := run(c, ctx); err != nil {
		log.Fatal(err)
	}
}

func (c child) options(more ...kgo.Opt) []kgo.Opt {
	return append(slices.Concat(more, c.opts), kgo.SeedBrokers(c.broker), kgo.ConsumerGroup(c.group), kgo.ConsumeTopics(c.topic), kgo.HeartbeatInterval(heartbeatInterval))
}

func (c child) check(value []byte) error {
	if string(value) == c.refused {
		return rcworker.Permanent(errRefused)
	}
	return nil
}

func (c child) print(value []byte) error {
	if err := c.check(value); err != nil {
		return err
	}
	_, err := fmt.Fprintf(c.output, "%s%s\n", resultPrefix, value)
	return err
}

func (c child) runLoop(ctx context.Context) error {
	return serve(ctx, func(r *kgo.Record) error { return c.print(r.Value) }, c.options()...)
}

// runRckgo silently skips a poll that has an error.
func (c child) runRckgo(ctx context.Context) error {
	client, err := rckgo.NewClient(c.options(kgo.AutoCommitMarks(), kgo.FetchIsolationLevel(kgo.ReadCommitted()))...)
	if err != nil {
		return err
	}
	defer client.Close()
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		if fetches.Err() != nil {
			continue
		}
		for r := range fetches.RecordsAll() {
			if err := c.print(r.Value); err != nil {
				return err
			}
			client.MarkCommitRecords(r)
		}
	}
	return nil
}

// runRckafkago ignores errors.
func (c child) runRckafkago(ctx context.Context) error {
	r := rckafkago.NewReader(kafka.ReaderConfig{
		Brokers: []string{c.broker}, Topic: c.topic, GroupID: c.group, HeartbeatInterval: heartbeatInterval,
		Dialer: c.dialer, StartOffset: c.startOffset, WatchPartitionChanges: c.startOffset == kafka.LastOffset,
	})
	for ctx.Err() == nil {
		m, err := r.FetchMessage(ctx)
		if err != nil {
			continue
		}
		if err := c.print(m.Value); err != nil {
			return errors.Join(err, r.Close())
		}
		_ = r.CommitMessages(context.WithoutCancel(ctx), m) // it can fail in a rebalance
	}
	return r.Close()
}

func (c child) runWorker(ctx context.Context) error {
	w, err := rcworker.New(rcworker.Config{Handle: func(_ context.Context, r *kgo.Record) error { return c.print(r.Value) }}, c.options()...)
	if err != nil {
		return err
	}
	return w.Run(ctx)
}

func (c child) runTransform(ctx context.Context) error {
	copyValue := func(_ context.Context, r *kgo.Record) ([]*kgo.Record, error) {
		return []*kgo.Record{{Topic: c.group, Value: r.Value}}, c.check(r.Value)
	}
	w, err := rcworker.New(rcworker.Config{Transform: copyValue}, c.options(kgo.TransactionalID(fmt.Sprint(c.group, "-", os.Getpid())))...)
	if err != nil {
		return err
	}
	return w.Run(ctx)
}

func (c child) runSink(ctx context.Context) error {
	db, err := pgxpool.ParseConfig(c.database)
	if err != nil {
		return err
	}
	insert := func(ctx context.Context, tx pgx.Tx, records []*kgo.Record) error {
		for _, r := range records {
			_, err := tx.Exec(ctx, "INSERT INTO results (consumer_group, value) VALUES ($1, $2)", c.group, string(r.Value))
			if err := errors.Join(err, c.check(r.Value)); err != nil {
				return err
			}
		}
		return nil
	}
	sink, err := rcpostgres.New(db, rcpostgres.Config[pgx.Tx]{Apply: insert}, c.options()...)
	if err != nil {
		return err
	}
	return sink.Run(ctx)
}
