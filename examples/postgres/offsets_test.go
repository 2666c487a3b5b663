//go:build linux

package main

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/examples/internal/exampletest"
)

// These cases depend on timing in a whole service, where the periodic check or the hook usually comes first.
func TestWrite(t *testing.T) {
	t.Parallel()
	server := exampletest.StartPostgres(t)
	db, err := connect(t.Context(), exampletest.URL(server))
	require.NoError(t, err)
	defer db.Close()
	var records []*kgo.Record
	for _, offset := range []int64{12, 13, 17} {
		records = append(records, &kgo.Record{Topic: "orders", Offset: offset, LeaderEpoch: 1, Value: fmt.Appendf(nil, `{"id":%d,"account":"a","cents":1}`, offset)})
	}

	t.Run("too slow for one transaction", func(t *testing.T) {
		m := &member{Sink: balances(db), valid: t.Context()}
		m.owned.Store(partition{"orders", 0}, new(assignment))
		m.Apply = func(ctx context.Context, tx pgx.Tx, records []*kgo.Record) error {
			if len(records) > 2 {
				return context.DeadlineExceeded
			}
			return applyPayments(ctx, tx, records)
		}
		require.ErrorContains(t, m.write(t.Context(), records), "3 records within 5s")
		require.NoError(t, m.write(t.Context(), records))
		require.Equal(t, "12\n13\n17", server.Exec("SELECT id FROM payments ORDER BY id"))
	})

	for name, test := range map[string]struct {
		expected, stored, epoch int64
		truncatedAt             int64
		want                    string // the applied offsets, and then the stored one
		restarts                bool
	}{
		"after a gap":                  {expected: 10, stored: 10, epoch: 1, want: "12\n13\n17\n18"},
		"partly written":               {expected: 10, stored: 13, epoch: 1, want: "13\n17\n18"},
		"overtaken":                    {expected: 10, stored: 30, epoch: 1, want: "30"},
		"overtaken in an earlier log":  {expected: 10, stored: 14, epoch: 0, want: "14", restarts: true},
		"the database has gone back":   {expected: 10, stored: 9, epoch: 1, want: "9", restarts: true},
		"the consumer has gone back":   {expected: 13, stored: 13, epoch: 1, want: "13", restarts: true},
		"polled records are truncated": {expected: 10, stored: 10, epoch: 1, truncatedAt: 13, want: "10", restarts: true},
	} {
		t.Run(name, func(t *testing.T) {
			server.Exec(fmt.Sprintf("TRUNCATE kafka_offsets, payments; INSERT INTO kafka_offsets VALUES ('balances', 'orders', 0, %d, %d)", test.stored, test.epoch))
			m, a := &member{Sink: balances(db)}, new(assignment)
			m.valid, m.invalidate = context.WithCancelCause(t.Context())
			a.expected.Store(test.expected)
			m.owned.Store(partition{"orders", 0}, a)
			if test.truncatedAt > 0 {
				m.OnOffsetReset("orders", 0, 18, test.truncatedAt)
			}

			err := m.write(t.Context(), records)
			require.Equal(t, test.restarts, err != nil, err)
			require.Equal(t, test.restarts, m.valid.Err() != nil)
			require.NotErrorIs(t, context.Cause(m.valid), ErrLogChanged)
			require.Equal(t, test.want, server.Exec("SELECT id FROM payments ORDER BY id; SELECT next_offset FROM kafka_offsets"))
		})
	}
}
