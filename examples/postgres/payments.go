package main

import (
	"context"
	"encoding/json"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker"
)

// A balance is numeric, so that no payment can overflow it.
const paymentTables = `
CREATE TABLE IF NOT EXISTS payments (id bigint NOT NULL, account text NOT NULL, cents bigint NOT NULL);
CREATE TABLE IF NOT EXISTS balances (account text PRIMARY KEY, cents numeric NOT NULL);
CREATE TABLE IF NOT EXISTS rejects (topic text, partition integer, record_offset bigint, key bytea, value bytea, reason text);`

// The batches of two partitions can share accounts. They lock those in one order, and so cannot deadlock.
const addPayments = `
WITH added AS (INSERT INTO payments SELECT * FROM unnest($1::bigint[], $2::text[], $3::bigint[]) RETURNING *)
INSERT INTO balances SELECT account, sum(cents) FROM added GROUP BY account ORDER BY account
ON CONFLICT (account) DO UPDATE SET cents = balances.cents + excluded.cents`

// payment is a record's value, such as {"id":7,"account":"acct-3","cents":1250}.
type payment struct {
	ID, Cents *int64
	Account   string
}

// parsePayment rejects all values that PostgreSQL would, because a record that is retried holds up its partition.
func parsePayment(value []byte) (p payment, err error) {
	switch err := json.Unmarshal(value, &p); {
	case err != nil:
		return p, err
	case p.ID == nil || p.Cents == nil || p.Account == "":
		return p, errors.New("a payment needs id, account and cents")
	case len(p.Account) > 256 || strings.ContainsAny(p.Account, "\x00\uFFFD"):
		return p, errors.New("an account is at most 256 bytes of UTF-8, without NUL")
	default:
		return p, nil
	}
}

// applyPayments passes whole columns, so that a batch needs one statement.
func applyPayments(ctx context.Context, tx pgx.Tx, records []*kgo.Record) error {
	var ids, cents []int64
	var accounts []string
	for _, r := range records {
		p, err := parsePayment(r.Value)
		if err != nil {
			return rcworker.BadRecords{r: err}
		}
		ids = append(ids, *p.ID)
		accounts = append(accounts, p.Account)
		cents = append(cents, *p.Cents)
	}
	_, err := tx.Exec(ctx, addPayments, ids, accounts, cents)
	return err
}

func rejectPayment(ctx context.Context, tx pgx.Tx, r *kgo.Record, cause error) error {
	_, err := tx.Exec(ctx, "INSERT INTO rejects VALUES ($1, $2, $3, $4, $5, $6)", r.Topic, r.Partition, r.Offset, r.Key, r.Value, cause.Error())
	return err
}
