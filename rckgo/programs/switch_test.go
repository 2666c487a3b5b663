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
		data := newFixture(t, cluster)
		group := kafkatest.Name(t)
		consume := func(v variant, records int, quiet string) output {
			args := append(service.args(data, group, ""), "-records", strconv.Itoa(records), "-quiet", quiet)
			return run(t, built.path(v, service.name), args...)
		}
		whole := output{records: map[string][]string{}}
		for _, v := range []variant{variantKgo, variantRckgo, variantKgo, variantRckgo} {
			part := consume(v, 30, "0s")
			t.Logf("%s consumed %d records", v, part.count())
			require.GreaterOrEqual(t, part.count(), 30)
			whole.add(part)
		}
		whole.add(consume(variantKgo, data.count()-whole.count(), "400ms"))
		require.Equal(t, data.lines(), whole.records, "combined records of all runs")
		require.Positive(t, data.lag(t, group), "lag after kgo read the rest")

		require.Zero(t, consume(variantRckgo, 0, "400ms").count(), "records left to consume")
		require.Zero(t, data.lag(t, group), "lag after switching to rckgo")
		require.Zero(t, consume(variantKgo, 0, "400ms").count(), "records left to consume")
		require.Zero(t, data.lag(t, group), "lag after switching back to kgo")
	})
}

// add appends the records of a later run.
func (o output) add(later output) {
	for key, lines := range later.records {
		o.records[key] = append(o.records[key], lines...)
	}
}
