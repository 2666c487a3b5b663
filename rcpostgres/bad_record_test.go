//go:build linux

package rcpostgres

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// violateConstraintAt617 fills one batch of partition 0.
func (b *bank) violateConstraintAt617() {
	b.db.Exec("ALTER TABLE payments ADD CHECK (id <> 618)")
	b.wellFormed = true
	b.kafka.Produce(b.t, b.topic, 0, kafkatest.Batch{Records: slices.Concat(b.batch(617, true).Records, b.batch(1, false).Records, b.batch(382, true).Records)})
}

func TestRealFailingRecordIsNamedAndSkipped(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.violateConstraintAt617()
		m := b.start(driver, largeBatches)
		m.AwaitPage("/healthz", "/0 (offset 617)")
		m.AwaitPage("/stats", "Offset:617")
		require.Equal(t, []string{"offset=617"}, slices.Compact(regexp.MustCompile(`offset=\d+`).FindAllString(m.Output(), -1)))
		require.Equal(t, "617", b.db.Exec("SELECT count(*) FROM payments"))

		skip := regexp.MustCompile(`statement="(.*)"`).FindStringSubmatch(m.Output())[1]
		b.db.Exec(skip)
		b.requireExact()
		require.Empty(t, b.db.Exec(skip+" RETURNING 1"), "the row has moved")
		m.AwaitPage("/stats", "Handled:999 Accepted:0")
	})
}

func TestRealPermanentErrorStopsRunOrIsRejected(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.violateConstraintAt617()
		skip := b.remedyOf(b.start(driver, largeBatches, allPermanent, noReject), "offset 617")
		require.Equal(t, "617\n618", b.db.Exec("SELECT count(*) FROM payments; BEGIN; "+skip+" RETURNING next_offset; ROLLBACK"))

		b.rejects++
		b.start(driver, allPermanent).AwaitPage("/stats", "Handled:382 Accepted:1")
		b.requireExact()
	})
}

func TestRealIdleAdvancePassesNoPolledRecord(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.db.Exec("ALTER TABLE payments ADD CONSTRAINT closed CHECK (id <> 10)") // the last record of partition 0
		b.pay(10)
		m := b.start(driver)
		b.db.Await(fmt.Sprint("SELECT count(*) >= ", partitions-1, " FROM kafka_offsets WHERE next_offset = 14"))
		m.Stop()
		require.Equal(t, "9", b.db.Exec("SELECT next_offset FROM kafka_offsets WHERE partition = 0"))
	})
}

func TestRealSchemaMismatchIsNamedAndRetried(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.payTen()
		const upsert = "INSERT INTO extra (id, note) VALUES (1, 2) ON CONFLICT (id) DO NOTHING"
		for code, columns := range map[string]string{
			"42P01": "",
			"42703": "id int PRIMARY KEY",
			"42P10": "id int, note int PRIMARY KEY",
			"42804": "id int PRIMARY KEY, note uuid",
			"428C9": "id int PRIMARY KEY, note int GENERATED ALWAYS AS IDENTITY",
			"55000": "id int PRIMARY KEY DEFERRABLE, note int",
		} {
			t.Run(code, func(t *testing.T) {
				b.db.Exec("DROP TABLE IF EXISTS extra")
				if columns != "" {
					b.db.Exec("CREATE TABLE extra (" + columns + ")")
				}
				r := b.runNewGroup(t, service{settings: []string{driver, allPermanent}, apply: atSix(func(exec execFunc) error { return exec(upsert) })})
				r.awaitLog("SQLSTATE " + code)
				require.Contains(t, r.log(), " offset=6 ")
				require.Equal(t, firstSix, r.rows())

				b.db.Exec("DROP TABLE IF EXISTS extra; CREATE TABLE extra (id int PRIMARY KEY, note int)")
				require.NoError(t, r.result())
				require.Equal(t, allTen, r.rows())
				require.NotContains(t, r.log(), "statement=")
			})
		}
	})
}

func TestRealValueCausesTheCodeOfAnOutageOrOfASchema(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.payTen()
		for code, value := range map[string]string{protocolViolation: "a\x00b", "42601": "a & &"} {
			r := b.runNewGroup(t, service{settings: []string{driver, simpleProtocol, allPermanent}, apply: atSix(func(exec execFunc) error {
				return exec("SELECT to_tsquery($1)", value)
			})})
			require.NoError(t, r.result())
			require.Equal(t, firstSix+" 7 8 9 rejected 6", r.rows())
			require.Contains(t, r.log(), "SQLSTATE "+code)
			require.NotContains(t, r.log(), "smaller transactions")
		}

		var sizes []int
		r := b.runNewGroup(t, service{settings: []string{driver, allPermanent}, apply: func(exec execFunc, records []*kgo.Record) error {
			sizes = append(sizes, len(records))
			if len(sizes) > 2 {
				return insertOffsets(exec, records)
			}
			defer func() { _ = exec("ROLLBACK TO s; " + disconnect) }() // as PgBouncer does after that code
			return exec("SAVEPOINT s; " + raise(protocolViolation))
		}})
		require.NoError(t, r.result())
		require.IsNonDecreasing(t, sizes[:3])
		require.Equal(t, allTen, r.rows())
	})
}

func TestRealRecordThatAlwaysTimesOutCanBeSkipped(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.payTen()
		r := b.runNewGroup(t, service{settings: []string{driver, allPermanent}, timeout: time.Second, apply: atSix(func(exec execFunc) error { return exec(hang) })})
		r.awaitLog("SET next_offset = 7")
		b.db.Exec(regexp.MustCompile(`rule out locks, migrations.* offset=6 .*statement="(.*)"`).FindStringSubmatch(r.log())[1])
		require.NoError(t, r.result())
		require.Equal(t, firstSix+" 7 8 9", r.rows())
	})
}

func TestRealBatchThatSucceedsInPartsIsLogged(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.payTen()
		r := b.runNewGroup(t, service{settings: []string{driver}, apply: func(exec execFunc, records []*kgo.Record) error {
			if len(records) > 1 {
				return errors.New("a key occurs twice")
			}
			return insertOffsets(exec, records)
		}})
		require.NoError(t, r.result())
		require.Equal(t, allTen, r.rows())
		require.Equal(t, 1, strings.Count(r.log(), "a key occurs twice"))
	})
}

func TestRealMissingPartitionRejectsNoRecord(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.payTen()
		b.db.Exec("CREATE TABLE months (k int) PARTITION BY LIST (k)")
		r := b.runNewGroup(t, service{settings: []string{driver, allPermanent}, apply: func(exec execFunc, records []*kgo.Record) error {
			wild := func(r *kgo.Record) bool { return r.Offset == 6 }
			if err := exec("INSERT INTO months VALUES ($1::bool::int)", slices.ContainsFunc(records, wild)); err != nil {
				return err
			}
			return insertOffsets(exec, records)
		}})
		r.awaitLog("no partition of relation")
		require.Empty(t, r.rows())

		b.db.Exec("CREATE TABLE usual PARTITION OF months FOR VALUES IN (0)")
		r.awaitLog("SET next_offset = 7")
		require.Equal(t, firstSix, r.rows())
		b.db.Exec(regexp.MustCompile(`create that partition.* offset=6 .*statement="(.*)"`).FindStringSubmatch(r.log())[1])
		require.NoError(t, r.result())
		require.Equal(t, firstSix+" 7 8 9", r.rows())
	})
}

func TestRealCauseQuotesBytesThatAreNoText(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.payTen()
		r := b.runNewGroup(t, service{settings: []string{driver, allPermanent}, apply: atSix(func(execFunc) error {
			return errors.New("no amount: caf\xe9\x00 € \ufffd")
		})})
		require.NoError(t, r.result())
		require.Equal(t, "6 no amount: caf\\xe9\\x00 € \ufffd", b.db.Exec("TABLE rejects"))
	})
}

func TestStorableCauseUnwraps(t *testing.T) {
	require.ErrorIs(t, storable(fmt.Errorf("\x00: %w", io.EOF)), io.EOF)
	require.Same(t, io.EOF, storable(io.EOF))
}
