package programs

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"

	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/kgotest"
)

// program describes a test program and its expected behaviour.
type program struct {
	name         string // directory
	style        string // value of the -style flag
	group        bool   // commits group offsets
	subset       int    // number of records consumed, if not all
	keepsMarkers bool   // keeps control records, so kgo also commits past markers
	exactOffsets bool   // commits the last record's offset plus one in both variants

	output     bool // produces to an output topic
	writesOnly bool // does not consume

	// edits lists the changes needed in addition to the import.
	edits []edit
}

func (p program) String() string {
	if p.style == "" {
		return p.name
	}
	return p.name + "-" + p.style
}

func programs() []program {
	return []program{
		{name: "polling"},
		{name: "runtimecontrol"},
		{name: "clienthooks"},
		{name: "offsets", subset: 221},
		{name: "patterns", group: true, keepsMarkers: true},
		{name: "service", group: true},
		{name: "shared", group: true},
		{name: "dlq", group: true, output: true},
		{name: "workers", style: "auto", group: true},
		{name: "workers", style: "marks", group: true},
		{name: "workers", style: "manual", group: true},
		{name: "handover", style: "cooperative", group: true},
		{name: "handover", style: "eager", group: true},
		{name: "handover", style: "server", group: true},
		{name: "callbacks", group: true},
		{name: "kotelhooks", group: true},
		commitStyle("auto"),
		commitStyle("greedy"),
		commitStyle("marks"),
		commitStyle("records"),
		commitStyle("uncommitted"),
		withExactOffsets(commitStyle("kadm")),
		{name: "producer", output: true, writesOnly: true},
		{name: "copier", group: true, output: true},
	}
}

// commitStyle returns a commitstyles program. It needs one edit, because
// kadm.NewClient takes a *kgo.Client.
func commitStyle(style string) program {
	return program{
		name: "commitstyles", style: style, group: true,
		edits: []edit{{"main.go", "kadm.NewClient(client)", "kadm.NewClient(client.Kgo())"}},
	}
}

// withExactOffsets flags a program that commits explicit offsets.
func withExactOffsets(p program) program {
	p.exactOffsets = true
	return p
}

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
		compareVariants(t, cluster, built)
	})
}

// Kafka 2.8 has no topic IDs in Fetch, and only the classic group protocol.
func TestRealProgramsRunOnKafkaWithZooKeeper(t *testing.T) {
	cluster := kafkatest.Real(t, kafkatest.Config{Version: localkafka.ZooKeeperVersion, Private: true})
	compareVariants(t, cluster, build(t, programs()...))
}

func compareVariants(t *testing.T, cluster *kafkatest.Cluster, built binaries) {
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
}

// run runs both variants with separate groups and output topics, and requires
// equal results.
func (r *result) run(t *testing.T, data *fixture, built binaries) {
	r.got = map[variant]output{}
	r.lag = map[variant]int64{}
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
	if kgotest.IsTested() {
		kgo, rckgo := r.got[variantKgo], r.got[variantRckgo]
		require.Equal(t, kgo.records, rckgo.records, "printed records differ between kgo and rckgo")
		require.Equal(t, kgo.notes, rckgo.notes, "notes differ between kgo and rckgo")
		require.Equal(t, kgo.written, rckgo.written, "produced records differ between kgo and rckgo")
	}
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
		if v == variantKgo && !kgotest.IsTested() {
			continue
		}
		if r.program.subset > 0 {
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
	if kgotest.IsTested() {
		require.Equal(t, r.program.keepsMarkers, r.lag[variantKgo] == 0, "kgo's lag is %d; it must be zero only with KeepControlRecords", r.lag[variantKgo])
	}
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
		"-records", strconv.Itoa(cmp.Or(p.subset, data.count())),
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
		// rckgo may have finished every partition that ends in a marker. Give kgo new ones.
		data.writeTails(t,
			cluster.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)}),
			cluster.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)}))
		whole.add(consume(variantKgo, data.count()-whole.count(), "400ms"))
		require.Equal(t, data.lines(), whole.records, "combined records of all runs")
		if kgotest.IsTested() {
			require.Positive(t, data.lag(t, group), "lag after kgo read the rest")
		}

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
