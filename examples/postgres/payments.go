package main

import (
	"context"
	"encoding/json"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"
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

const addRejects = `INSERT INTO rejects SELECT $1, $2, * FROM unnest($3::bigint[], $4::bytea[], $5::bytea[], $6::text[])`

// payment is a record's value, such as {"id":7,"account":"acct-3","cents":1250}.
type payment struct {
	ID, Cents *int64
	Account   string
}

// parsePayment rejects all values that PostgreSQL would, because a failing batch holds up its partition.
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

// applyPayments passes whole columns, so that a batch needs at most two statements.
func applyPayments(ctx context.Context, tx pgx.Tx, records []*kgo.Record) error {
	var good struct {
		ids, cents []int64
		accounts   []string
	}
	var bad struct {
		offsets      []int64
		keys, values [][]byte
		reasons      []string
	}
	for _, r := range records {
		p, err := parsePayment(r.Value)
		if err != nil {
			bad.offsets = append(bad.offsets, r.Offset)
			bad.keys = append(bad.keys, r.Key)
			bad.values = append(bad.values, r.Value)
			bad.reasons = append(bad.reasons, err.Error())
			continue
		}
		good.ids = append(good.ids, *p.ID)
		good.accounts = append(good.accounts, p.Account)
		good.cents = append(good.cents, *p.Cents)
	}
	if len(bad.offsets) > 0 {
		if _, err := tx.Exec(ctx, addRejects, records[0].Topic, records[0].Partition, bad.offsets, bad.keys, bad.values, bad.reasons); err != nil {
			return err
		}
	}
	_, err := tx.Exec(ctx, addPayments, good.ids, good.accounts, good.cents)
	return err
}
