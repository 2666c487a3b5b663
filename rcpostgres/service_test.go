//go:build linux

package rcpostgres

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

// This file is the service that the tests run, as a child process or in their own.

func TestMain(m *testing.M) { servicetest.Main(m, child) }

// Settings of a child.
const (
	withPgx, withSQL = "DRIVER=pgx", "DRIVER=sql"
	neverCommits     = "COMMITS=never"
	fromEnd          = "START=end"
	noReset          = "RESET=none"
	byPattern        = "TOPICS=pattern"
	concurrent       = "CONCURRENCY=3"
	largeBatches     = "BATCH=default"
	noReject         = "REJECT=none"
	allPermanent     = "ERRORS=permanent" // Apply wraps every error, also that of an outage
	simpleProtocol   = "PROTOCOL=simple"
	cacheDescribe    = "PROTOCOL=cache_describe"
	withWrappedSQL   = "DRIVER=wrapped" // as for tracing, which hides pgx from the sink
	freezesInCopy    = "FREEZE=copy"
)

const paymentTables = `
CREATE TABLE payments (id bigint NOT NULL, account text NOT NULL, cents bigint NOT NULL);
CREATE TABLE balances (account text PRIMARY KEY, cents numeric NOT NULL);
CREATE TABLE rejects (record_offset bigint, reason text);`

type execFunc func(statement string, args ...any) error

// An execFunc calls the transaction's method for these.
const callCommit, callRollback = "Commit()", "Rollback()"

func execOf[Tx any](ctx context.Context, tx Tx) execFunc {
	return func(statement string, args ...any) (err error) {
		switch tx := any(tx).(type) {
		case pgx.Tx:
			switch statement {
			case callCommit:
				return tx.Commit(ctx)
			case callRollback:
				return tx.Rollback(ctx)
			}
			_, err = tx.Exec(ctx, statement, args...)
		case *sql.Tx:
			switch statement {
			case callCommit:
				return tx.Commit()
			case callRollback:
				return tx.Rollback()
			}
			_, err = tx.ExecContext(ctx, statement, args...)
		}
		return err
	}
}

type wrappedConnector struct{ driver.Connector }

func (c wrappedConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return struct{ *stdlib.Conn }{conn.(*stdlib.Conn)}, nil // the field hides the method Conn
}

// applyPayments does its worst to the slice and the records.
func applyPayments(exec execFunc, records []*kgo.Record) error {
	defer clear(records)
	slices.Reverse(records)
	var ids, cents []int64
	var accounts []string
	bad := rcworker.BadRecords{}
	for _, r := range records {
		var p struct {
			ID, Cents int64
			Account   string
		}
		if err := json.Unmarshal(r.Value, &p); err != nil {
			bad[r] = err
		}
		ids = append(ids, p.ID)
		accounts = append(accounts, p.Account)
		cents = append(cents, p.Cents)
		*r = kgo.Record{}
	}
	if len(bad) > 0 {
		return bad
	}
	return exec(`WITH added AS (INSERT INTO payments SELECT * FROM unnest($1::bigint[], $2::text[], $3::bigint[]) RETURNING *)
		INSERT INTO balances SELECT account, sum(cents) FROM added GROUP BY account ORDER BY account
		ON CONFLICT (account) DO UPDATE SET cents = balances.cents + excluded.cents`, ids, accounts, cents)
}

// service describes a sink for either driver.
type service struct {
	settings []string
	apply    func(execFunc, []*kgo.Record) error
	reject   func(execFunc, *kgo.Record) error // replaces the insert into rejects
	timeout  time.Duration
	level    sql.IsolationLevel
	url      string // of a writer, in place of its server's
}

func (s service) has(setting string) bool { return slices.Contains(s.settings, setting) }

func configOf[Tx any](s service) Config[Tx] {
	cfg := Config[Tx]{BatchSize: 37, Timeout: s.timeout, Isolation: s.level, Apply: func(ctx context.Context, tx Tx, records []*kgo.Record) error {
		if s.has(freezesInCopy) {
			return freezeInCopy(ctx, any(tx).(pgx.Tx))
		}
		err := s.apply(execOf(ctx, tx), records)
		if s.has(allPermanent) {
			return rcworker.Permanent(err)
		}
		return err
	}}
	if !s.has(noReject) {
		cfg.Reject = func(ctx context.Context, tx Tx, r *kgo.Record, cause error) error {
			if s.reject != nil {
				return s.reject(execOf(ctx, tx), r)
			}
			return execOf(ctx, tx)("INSERT INTO rejects VALUES ($1, $2)", r.Offset, cause.Error())
		}
	}
	if s.has(concurrent) {
		cfg.Concurrency = 3
	}
	if s.has(largeBatches) {
		cfg.BatchSize = 0
	}
	return cfg
}

// freezeInCopy sends no row, so that a test can stop the process there.
func freezeInCopy(ctx context.Context, tx pgx.Tx) error {
	_, err := tx.CopyFrom(ctx, pgx.Identifier{"payments"}, []string{"id"}, pgx.CopyFromFunc(func() ([]any, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}))
	return err
}

// newSink uses the topic's name for the group too.
func (s service) newSink(db *pgxpool.Config, topic string, more ...kgo.Opt) (*Sink, error) {
	opts := []kgo.Opt{
		kgo.ConsumeTopics(topic), kgo.ConsumerGroup(topic), rcconsumer.RequireMarkers(), rcconsumer.MaxPollInterval(time.Hour),
		kgo.SessionTimeout(sessionTimeout), kgo.HeartbeatInterval(500 * time.Millisecond), kgo.AutoCommitInterval(500 * time.Millisecond),
	}
	for _, setting := range s.settings {
		opts = append(opts, map[string][]kgo.Opt{
			neverCommits: {kgo.AutoCommitInterval(time.Hour)},
			fromEnd:      {kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd())},
			noReset:      {kgo.ConsumeResetOffset(kgo.NoResetOffset())},
			byPattern:    {kgo.ConsumeRegex(), kgo.MetadataMinAge(time.Second), kgo.MetadataMaxAge(time.Second)},
		}[setting]...)
	}
	if s.has(simpleProtocol) {
		db.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
	}
	if s.has(cacheDescribe) {
		db.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	}
	if s.has(withWrappedSQL) {
		return NewSQL(sql.OpenDB(wrappedConnector{stdlib.GetConnector(*db.ConnConfig)}), configOf[*sql.Tx](s), append(opts, more...)...)
	}
	if s.has(withSQL) {
		return NewSQL(stdlib.OpenDB(*db.ConnConfig), configOf[*sql.Tx](s), append(opts, more...)...)
	}
	return New(db, configOf[pgx.Tx](s), append(opts, more...)...)
}

func child() {
	check := func(err error) {
		if err != nil {
			log.Fatal(err)
		}
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	db, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	check(err)
	sink, err := service{settings: os.Environ(), apply: applyPayments}.newSink(db, os.Getenv("TOPIC"), kgo.SeedBrokers(strings.Split(os.Getenv("BROKER"), ",")...))
	check(err)
	http.Handle("/healthz", sink.Healthz())
	http.HandleFunc("/stats", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, "%+v %v", sink.Stats(), sink.Metrics().LossEvents)
	})
	log.Print(httptest.NewServer(http.DefaultServeMux).URL)
	check(sink.Run(ctx))
}

func poolConfig(t testing.TB, url string) *pgxpool.Config {
	db, err := pgxpool.ParseConfig(url)
	require.NoError(t, err)
	return db
}

// run runs a sink in the test's process.
func (b *bank) run(s service, db *pgxpool.Config) *Sink {
	sink, err := s.newSink(db, b.topic, append(b.kafka.Options(), rcconsumer.WithSlog(slog.New(slog.NewTextHandler(b.t.Output(), nil))))...)
	require.NoError(b.t, err)
	result := make(chan error, 1)
	go func() { result <- sink.Run(b.t.Context()) }()
	b.t.Cleanup(func() { require.NoError(b.t, <-result) })
	return sink
}
