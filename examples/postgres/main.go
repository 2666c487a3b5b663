// Command postgres adds the payments of the topic "orders" to account balances in PostgreSQL, exactly once.
//
//	BROKER=localhost:9092 DATABASE_URL=postgres://localhost/bank go run ./postgres
//
// It creates its tables. For your own service, copy offsets.go and replace payments.go.
package main

import (
	"cmp"
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	db, err := connect(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	broker := cmp.Or(os.Getenv("BROKER"), "localhost:9092")
	if err := balances(db).Run(ctx, kgo.SeedBrokers(broker), kgo.ConsumeTopics("orders")); err != nil {
		log.Fatal(err)
	}
}

func balances(db *pgxpool.Pool) Sink {
	return Sink{
		DB: db, Schema: OffsetsTable + paymentTables, Group: "balances", BatchSize: 1000, Timeout: 5 * time.Second,
		Apply: applyPayments, // func(context.Context, pgx.Tx, []*kgo.Record) error
	}
}

// connect fails for a wrong URL, login or database name, but not for an outage.
func connect(ctx context.Context, url string) (*pgxpool.Pool, error) {
	if url == "" {
		return nil, errors.New("set DATABASE_URL, for example to postgres://localhost/bank")
	}
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	// After a failover, a host that does not respond would otherwise delay the URL's next host for minutes.
	config.ConnConfig.ConnectTimeout = cmp.Or(config.ConnConfig.ConnectTimeout, 3*time.Second)
	db, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	const loginClass, unknownDatabase = "28", "3D000"
	if e, ok := errors.AsType[*pgconn.PgError](db.Ping(ctx)); ok && (strings.HasPrefix(e.Code, loginClass) || e.Code == unknownDatabase) {
		db.Close()
		return nil, e
	}
	return db, nil
}
