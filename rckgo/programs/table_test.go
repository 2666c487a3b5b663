package programs

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"

	"example.com/readcommitted/internal/kafkatest"
)

// result holds the outcome of running one program in both variants.
type result struct {
	program program
	edited  changes
	got     map[variant]output
	lag     map[variant]int64
	equal   bool
}

// TestProgramsRunUnchanged runs both variants of every program on the same
// topics, compares them and logs a summary table.
func TestProgramsRunUnchanged(t *testing.T) {
	built := build(t, programs()...)
	// With KIP-848 the broker sets the heartbeat interval, which determines how
	// quickly a rebalance completes.
	fake := kfake.BrokerConfigs(map[string]string{"group.consumer.heartbeat.interval.ms": "200"})
	kafkatest.Each(t, kafkatest.Config{Fake: []kfake.Opt{fake}}, func(t *testing.T, cluster *kafkatest.Cluster) {
		data := newFixture(t, cluster)
		rows := make([]result, len(programs()))
		t.Run("programs", func(t *testing.T) {
			for i, p := range programs() {
				t.Run(p.String(), func(t *testing.T) {
					t.Parallel()
					rows[i] = result{program: p, edited: built.edited[p.name]}
					require.Positive(t, rows[i].edited.imports, "imports of kgo")
					rows[i].run(t, data, built)
				})
			}
		})
		t.Log("\n" + table(rows))
	})
}

// run runs both variants with separate groups and output topics, and requires
// equal results.
func (r *result) run(t *testing.T, data *fixture, built binaries) {
	r.got, r.lag = map[variant]output{}, map[variant]int64{}
	for _, v := range []variant{variantKgo, variantRckgo} {
		group, target := kafkatest.Name(t), ""
		if r.program.output {
			target = data.cluster.Topic(t, kafkatest.TopicConfig{Partitions: partitionCount})
		}
		began := time.Now()
		out := run(t, built.path(v, r.program.name), r.program.args(data, group, target)...)
		if target != "" {
			out.written = readOutputTopic(t, data.cluster, target)
		}
		t.Logf("%s took %v", v, time.Since(began).Round(time.Millisecond))
		for _, line := range out.diagnostics {
			t.Logf("%s: %s", v, line)
		}
		r.got[v] = out
		if r.program.group {
			r.lag[v] = data.lag(t, group)
		}
	}
	kgo, rckgo := r.got[variantKgo], r.got[variantRckgo]
	require.Equal(t, kgo.records, rckgo.records, "printed records differ between kgo and rckgo")
	require.Equal(t, kgo.notes, rckgo.notes, "notes differ between kgo and rckgo")
	require.Equal(t, kgo.written, rckgo.written, "produced records differ between kgo and rckgo")
	r.requireCommitted(t, data)
	r.requireLag(t)
	r.equal = true
}

// requireCommitted checks that both variants printed the visible records and no
// aborted ones.
func (r *result) requireCommitted(t *testing.T, data *fixture) {
	t.Helper()
	if r.program.writesOnly {
		return
	}
	for v, out := range r.got {
		if r.program.partial {
			for key, lines := range out.deduplicated() {
				require.Subset(t, data.lines()[key], lines, "records printed by %s", v)
			}
			continue
		}
		require.Equal(t, data.lines(), out.deduplicated(), "records printed by %s", v)
	}
}

// requireLag checks that rckgo commits past markers and aborted records, whereas
// kgo commits the last record's offset plus one.
func (r *result) requireLag(t *testing.T) {
	t.Helper()
	if !r.program.group {
		return
	}
	require.Equal(t, r.program.keepsMarkers, r.lag[variantKgo] == 0, "kgo's lag is %d; it must be zero only with KeepControlRecords", r.lag[variantKgo])
	if r.program.exactOffsets {
		require.Equal(t, r.lag[variantKgo], r.lag[variantRckgo], "exact offsets must leave the same lag in both variants")
		return
	}
	require.Zero(t, r.lag[variantRckgo], "lag of rckgo's group")
}

// processed returns the number of records that a variant consumed, or produced
// if the program does not consume.
func (r *result) processed(v variant) int {
	if r.program.writesOnly {
		return len(r.got[v].written)
	}
	return r.got[v].count()
}

// args returns the program's command-line arguments.
func (p program) args(data *fixture, group, target string) []string {
	return []string{
		"-brokers", strings.Join(data.cluster.Addrs(), ","),
		"-topics", strings.Join(data.topics, ","),
		"-group", group,
		"-output", target,
		"-style", p.style,
		"-records", strconv.Itoa(data.count()),
	}
}

func table(rows []result) string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 1, ' ', 0)
	fmt.Fprintln(w, "| program\t| import lines changed\t| other lines changed\t| records with kgo\t| records with rckgo\t| equal\t| lag with kgo\t| lag with rckgo\t|")
	fmt.Fprintln(w, "|---\t|---\t|---\t|---\t|---\t|---\t|---\t|---\t|")
	for _, r := range rows {
		if r.program.name == "" {
			continue // filtered out by -run
		}
		lags := "\t|\t|"
		if r.program.group {
			lags = fmt.Sprintf(" %d\t| %d\t|", r.lag[variantKgo], r.lag[variantRckgo])
		}
		equal := map[bool]string{true: "yes", false: "NO"}[r.equal]
		fmt.Fprintf(w, "| %s\t| %d\t| %d\t| %d\t| %d\t| %s\t|%s\n",
			r.program, r.edited.imports, r.edited.others, r.processed(variantKgo), r.processed(variantRckgo), equal, lags)
	}
	_ = w.Flush() // writes to a strings.Builder cannot fail
	return text.String()
}
