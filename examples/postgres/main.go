// Command postgres adds the payments of the topic "orders" to account balances in PostgreSQL, exactly once.
//
//	BROKER=localhost:9092 DATABASE_URL=postgres://localhost/bank go run ./postgres
//	curl localhost:2113/healthz localhost:2113/metrics
//
// It creates its tables. LISTEN sets the address of the endpoints.
package main

import (
	"cmp"
	"context"
	"errors"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcpostgres"
	"example.com/readcommitted/rcprom"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	url := os.Getenv("DATABASE_URL")
	if url == "" {
		log.Fatal("set DATABASE_URL, for example to postgres://localhost/bank")
	}
	db, err := pgxpool.ParseConfig(url)
	if err != nil {
		log.Fatal(err)
	}
	listener, err := net.Listen("tcp", cmp.Or(os.Getenv("LISTEN"), "localhost:2113"))
	if err != nil {
		log.Fatal(err)
	}
	log.Printf("serving /healthz and /metrics at http://%s", listener.Addr())
	if err := serve(ctx, cmp.Or(os.Getenv("BROKER"), "localhost:9092"), db, listener); err != nil {
		log.Fatal(err)
	}
}

func serve(ctx context.Context, broker string, db *pgxpool.Config, listener net.Listener) error {
	sink, err := rcpostgres.New(db, rcpostgres.Config[pgx.Tx]{Apply: applyPayments, Reject: rejectPayment},
		kgo.SeedBrokers(broker), kgo.ConsumerGroup("balances"), kgo.ConsumeTopics("orders"))
	if err != nil {
		return err
	}
	prometheus.MustRegister(rcprom.NewSinkCollector(sink))
	http.Handle("/metrics", promhttp.Handler())
	http.Handle("/healthz", sink.Healthz())
	go func() { log.Print(http.Serve(listener, nil)) }()
	if err := migrate(ctx, db, rcpostgres.Schema+paymentTables); err != nil {
		return err
	}
	return sink.Run(ctx) // nil after a clean stop
}

// migrate stands in for your migration tool. It waits during an outage, but fails for a wrong login or database name.
func migrate(ctx context.Context, db *pgxpool.Config, tables string) error {
	const loginClass, unknownDatabase, noPrivilege = "28", "3D000", "42501"
	for {
		err := createTables(ctx, db.ConnConfig.Copy(), tables)
		if e, ok := errors.AsType[*pgconn.PgError](err); ok && (strings.HasPrefix(e.Code, loginClass) || e.Code == unknownDatabase || e.Code == noPrivilege) {
			return e
		}
		if err == nil || ctx.Err() != nil {
			return nil
		}
		log.Print("waiting for the database: ", err)
		time.Sleep(time.Second)
	}
}

func createTables(ctx context.Context, config *pgx.ConnConfig, tables string) error {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	config.ConnectTimeout = cmp.Or(config.ConnectTimeout, 3*time.Second) // for each host of the URL
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	var exist bool // the role may then lack the privilege to create them
	if err := conn.QueryRow(ctx, "SELECT num_nulls(to_regclass('kafka_offsets'), to_regclass('payments')) = 0").Scan(&exist); err != nil || exist {
		return err
	}
	_, err = conn.Exec(ctx, "SET LOCAL synchronous_commit = on;"+tables)
	return err
}
