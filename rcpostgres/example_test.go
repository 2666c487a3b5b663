package rcpostgres_test

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcpostgres"
)

// This service copies each record into the table orders, exactly once. The database also needs the table of [Schema].
func Example() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	db, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	apply := func(ctx context.Context, tx pgx.Tx, records []*kgo.Record) error {
		var batch pgx.Batch
		for _, r := range records {
			batch.Queue("INSERT INTO orders (key, value) VALUES ($1, $2)", r.Key, r.Value)
		}
		return tx.SendBatch(ctx, &batch).Close()
	}
	sink, err := rcpostgres.New(db, rcpostgres.Config[pgx.Tx]{Apply: apply},
		kgo.SeedBrokers(os.Getenv("BROKER")), kgo.ConsumerGroup("balances"), kgo.ConsumeTopics("orders"))
	if err != nil {
		log.Fatal(err)
	}
	if err := sink.Run(ctx); err != nil {
		log.Fatal(err)
	}
}
