//go:build linux

package rcpostgres

import (
	"fmt"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/kafkatest"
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
