//go:build linux

package rcpostgres

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"example.com/readcommitted/internal/testkit/servicetest"
)

// commitAsOther commits like another consumer, or like a sink whose commits have no tag. It waits until the group is empty.
func (b *bank) commitAsOther(partition int32, at int64) {
	b.commit(kadm.Offset{Topic: b.topic, Partition: partition, At: at, LeaderEpoch: -1, Metadata: "kgo-1234"})
}

func (b *bank) commit(offset kadm.Offset) {
	var commits kadm.Offsets
	commits.Add(offset)
	servicetest.Await(b.t, "the commit", func() bool { return b.kafka.Admin().CommitAllOffsets(b.t.Context(), b.topic, commits) == nil })
}

func (b *bank) commitOf(partition int32) kadm.OffsetResponse {
	commits, err := b.kafka.Admin().FetchOffsets(b.t.Context(), b.topic)
	require.NoError(b.t, err)
	return commits[b.topic][partition]
}

func (b *bank) awaitTag() {
	servicetest.Await(b.t, "the tag", func() bool { return strings.HasPrefix(b.commitOf(0).Metadata, commitTag) })
}

// afterTenRecords returns a stopped group. Its partition 0 is at offset 10, and the others have had no record.
func afterTenRecords(t *testing.T) *bank {
	t.Parallel()
	b := newBank(t)
	m := b.start()
	b.payPlain(0, 10)
	b.awaitRows()
	m.Stop()
	return b
}

// Releases have stored these values.
func TestRealTagAndEpochAreStable(t *testing.T) {
	b := afterTenRecords(t)
	require.Regexp(t, "^rcpostgres;kgo-[^;]+$", b.commitOf(0).Metadata)
	require.Equal(t, "0\n-2", b.db.Exec("SELECT leader_epoch FROM kafka_offsets WHERE partition < 2 ORDER BY partition"))
}

func TestRealReturnStopsUntilAChoice(t *testing.T) {
	t.Parallel()
	for choice, applies := range map[string]bool{"continue at the commits": false, "apply them": true} {
		t.Run(choice, func(t *testing.T) {
			b := afterTenRecords(t)
			b.db.Exec("DELETE FROM kafka_offsets WHERE partition = 2") // as if it had been added since
			for p, end := range []int64{50, 40, 40} {
				b.kafka.Produce(t, b.topic, int32(p), b.batch(40, applies))
				b.commitAsOther(int32(p), end)
			}
			remedy := b.remedyOf(b.start(), choice)
			restarted := b.start()
			require.Equal(t, remedy, b.remedyOf(restarted, choice), "a restart")
			require.Regexp(t, `/\d has the commit [45]0, with the metadata "kgo-1234"`, restarted.Output())
			require.Equal(t, "10", b.db.Exec("SELECT count(*) FROM payments"))

			b.db.Exec(remedy)
			m := b.start(neverCommits)
			b.payPlain(0, 1)
			b.awaitRows()
			m.Kill()
			b.payPlain(0, 1)
			b.start()
			b.requireExact()
			b.db.Await("SELECT count(*) = 3 FROM kafka_offsets WHERE next_offset >= 40")
			require.Empty(t, b.db.Exec(remedy+" RETURNING 1"), "a second run")
		})
	}
}

// A script seeds the row from a commit, and the other consumer then goes on.
func TestRealSeededRowOverrulesNoCommit(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	b.db.Exec("DROP TABLE kafka_offsets; " + Schema)
	b.db.Exec(fmt.Sprintf("INSERT INTO kafka_offsets (group_id, topic, partition, next_offset) VALUES ('%s', '%[1]s', 0, 10)", b.topic))
	b.kafka.Produce(t, b.topic, 0, b.batch(50, false))
	b.commitAsOther(0, 50)
	r := b.runGroup(t, service{apply: applyPayments}, b.topic)
	servicetest.Await(t, "the stop", func() bool { return !r.Health().Live || r.Stats().Handled > 0 })
	require.ErrorIs(t, r.stop(), ErrOtherConsumer)
	require.Empty(t, r.rows())
}

// The sink cannot write, which is why it is rolled back.
func TestRealChoiceExcusesNoLaterRollback(t *testing.T) {
	b := afterTenRecords(t)
	b.commitAsOther(0, 10)
	b.kafka.Produce(t, b.topic, 0, b.batch(5, false))
	b.db.Exec("UPDATE kafka_offsets SET leader_epoch = -1; DROP TABLE payments")
	m := b.start()
	b.db.Await("SELECT count(*) = 0 FROM kafka_offsets WHERE leader_epoch = -1")
	m.Kill()

	b.commitAsOther(0, 15)
	b.remedyOf(b.start(), "continue at the commits")
}

// An open transaction lets the sink pass aborted records, and keeps it from the first committed one.
func TestRealAbortedRecordsKeepTheOthersCommit(t *testing.T) {
	b := afterTenRecords(t)
	b.abort()
	b.producer.Produce(t, b.topic, 0, b.batch(5, false))
	b.commitAsOther(0, 18)
	m := b.start()
	b.db.Await("SELECT next_offset = 13 FROM kafka_offsets WHERE partition = 0")
	m.Stop()
	require.EqualValues(t, 18, b.commitOf(0).At)
	b.producer.Commit(t)
	b.remedyOf(b.start(), "continue at the commits")
}

// Retention has deleted the first records that the other consumer has applied.
func TestRealResetKeepsTheOthersCommit(t *testing.T) {
	b := afterTenRecords(t)
	b.kafka.Produce(t, b.topic, 0, b.batch(40, false))
	b.commitAsOther(0, 50)
	var starts kadm.Offsets
	starts.Add(kadm.Offset{Topic: b.topic, At: 30})
	deleted, err := b.kafka.Admin().DeleteRecords(t.Context(), starts)
	require.NoError(t, err)
	require.NoError(t, deleted.Error())
	for range 2 {
		b.remedyOf(b.start(), "continue at the commits")
	}
}

func TestRealOwnCommitsNeverStop(t *testing.T) {
	t.Parallel()
	goBack := func(b *bank, epoch int) {
		b.db.Exec(fmt.Sprintf("TRUNCATE payments, balances; UPDATE kafka_offsets SET next_offset = 0, leader_epoch = %d", epoch))
	}
	for name, change := range map[string]func(*bank){
		"a restore": func(b *bank) { goBack(b, 0) },
		"an upgrade with a rewind": func(b *bank) {
			b.commitAsOther(0, 10)
			goBack(b, -1)
		},
		"an upgrade after aborted data": func(b *bank) {
			b.abort()
			b.kafka.WaitLSO(b.t, b.topic, 0, 13) // a record that overtook the marker would be below the commit
			b.commitAsOther(0, 13)
		},
		"a restore after an upgrade": func(b *bank) {
			b.commitAsOther(0, 10)
			m := b.start()
			b.awaitTag()
			m.Stop()
			goBack(b, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := afterTenRecords(t)
			change(b)
			b.payPlain(0, 10)
			b.start()
			b.requireExact()
			b.awaitTag()
		})
	}
}
