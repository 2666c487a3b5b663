package programs

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/kafkatest"
)

// A group can switch between kgo and rckgo at any time. Each resumes at the
// other's committed offsets, and kgo does not rewind offsets that rckgo
// committed past markers and aborted records.
func TestGroupSwitchesBackAndForth(t *testing.T) {
	service := program{name: "service", group: true}
	built := build(t, service)
	kafkatest.Each(t, kafkatest.Config{}, func(t *testing.T, cluster *kafkatest.Cluster) {
		log := fill(t, cluster)
		group := kafkatest.Name(t)
		turn := func(f form, records int, quiet string) output {
			args := append(service.args(log, group, ""), "-records", strconv.Itoa(records), "-quiet", quiet)
			return run(t, built.path(f, service.name), args...)
		}
		whole := output{records: map[string][]string{}}
		for _, f := range []form{formKgo, formRckgo, formKgo, formRckgo} {
			part := turn(f, 30, "0s")
			t.Logf("%s consumed %d records", f, part.count())
			require.GreaterOrEqual(t, part.count(), 30)
			whole.add(part)
		}
		whole.add(turn(formKgo, log.count()-whole.count(), "400ms"))
		require.Equal(t, log.lines(), whole.records, "combined records of all runs")
		require.Positive(t, log.lag(t, group), "lag after kgo read the rest")

		require.Zero(t, turn(formRckgo, 0, "400ms").count(), "records left to consume")
		require.Zero(t, log.lag(t, group), "lag after switching to rckgo")
		require.Zero(t, turn(formKgo, 0, "400ms").count(), "records left to consume")
		require.Zero(t, log.lag(t, group), "lag after switching back to kgo")
	})
}

// add appends the records of a later run.
func (o output) add(later output) {
	for key, lines := range later.records {
		o.records[key] = append(o.records[key], lines...)
	}
}
