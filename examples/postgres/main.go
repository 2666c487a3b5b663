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

	"github.com/jackc/pgx/v5"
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
		DB: db, Group: "balances", BatchSize: 1000, Timeout: 5 * time.Second,
		Apply: applyPayments, // func(context.Context, pgx.Tx, []*kgo.Record) error
	}
}

// connect also creates the tables. It waits during an outage, but fails for a wrong URL, login or database name.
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
	const loginClass, unknownDatabase, noPrivilege = "28", "3D000", "42501"
	for {
		err := createTables(ctx, db)
		if e, ok := errors.AsType[*pgconn.PgError](err); ok && (strings.HasPrefix(e.Code, loginClass) || e.Code == unknownDatabase || e.Code == noPrivilege) {
			db.Close()
			return nil, e
		}
		if err == nil || ctx.Err() != nil {
			return db, nil
		}
		log.Print("waiting for the database: ", err)
		pause(ctx)
	}
}

// createTables runs only at the start. If the tables vanish later, a dump may be about to restore them.
func createTables(ctx context.Context, db *pgxpool.Pool) error {
	return balances(db).transact(ctx, func(ctx context.Context, tx pgx.Tx) error {
		var exist bool // the role may then lack the privilege to create them
		if err := tx.QueryRow(ctx, "SELECT num_nulls(to_regclass('kafka_offsets'), to_regclass('payments')) = 0").Scan(&exist); err != nil || exist {
			return err
		}
		_, err := tx.Exec(ctx, "SET LOCAL synchronous_commit = on;"+OffsetsTable+paymentTables)
		return err
	})
}
