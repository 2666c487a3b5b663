package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.yaml.in/yaml/v3"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/clitest"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// The golden files in testdata/compat hold the flags, keys and verdicts that scripts use.
// To change or remove a line, name it with its upgrade step in the changelog, unless a
// flag's type is only widened. Stored reports must always open, and they have the keys
// of keys/run.txt and keys/audit.txt.

// rcc at commit 28bb00e wrote this report with this known-failing file, against a
// kfake cluster that ignored the DescribeProducers request of D-01. Do not
// regenerate them.
const (
	storedReport       = "testdata/compat/report.json"
	storedKnownFailing = "testdata/compat/known-failing.txt"
)

// rcc at commit b127afe wrote these reports against kfake, the audit with an aborted
// transaction missing from the Fetch responses. Do not regenerate them.
const (
	kfakeReport = "testdata/compat/report-b127afe.json"
	kfakeAudit  = "testdata/compat/audit.json"
)

// rcc at commit fed9951 wrote these reports against Kafka 4.4.0, the audit with a
// missing topic. Do not regenerate them.
const (
	kafkaReport = "testdata/compat/report-fed9951.json"
	kafkaAudit  = "testdata/compat/audit-fed9951.json"
)

// requireExit runs rcc, requires the exit code, and returns stdout.
func requireExit(t *testing.T, want int, args ...string) []byte {
	t.Helper()
	var stdout, stderr bytes.Buffer
	require.Equal(t, want, run(t.Context(), args, nil, &stdout, &stderr), "%v: %s", args, &stderr)
	return stdout.Bytes()
}

func TestFlagsAreStable(t *testing.T) {
	var b strings.Builder
	var visit func(cmd *cobra.Command)
	visit = func(cmd *cobra.Command) {
		fmt.Fprintln(&b, cmd.CommandPath())
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			fmt.Fprintf(&b, "  --%s shorthand=%q type=%s default=%q persistent=%t\n",
				f.Name, f.Shorthand, f.Value.Type(), f.DefValue, cmd.PersistentFlags().Lookup(f.Name) != nil)
		})
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	visit(newRootCommand(cli.NewApp(nil, nil, nil)))
	clitest.Golden(t, "compat/flags.txt", b.String())
}

// keySet is a set of key paths such as .results[].id.
type keySet map[string]bool

func (s keySet) String() string { return strings.Join(slices.Sorted(maps.Keys(s)), "\n") + "\n" }

// addNode adds the keys of a JSON or YAML document. It does not descend into maps
// whose keys are data.
func (s keySet) addNode(path string, node *yaml.Node) {
	if slices.Contains([]string{".skipped", ".cluster.api_versions", ".cluster.finalized_features"}, path) {
		return
	}
	for i, child := range node.Content {
		switch {
		case node.Kind == yaml.DocumentNode:
			s.addNode(path, child)
		case node.Kind == yaml.SequenceNode:
			s.addNode(path+"[]", child)
		case i%2 == 1:
			key := path + "." + node.Content[i-1].Value
			s[key] = true
			s.addNode(key, child)
		}
	}
}

// addType adds every JSON key that a value of the type can have.
func (s keySet) addType(path string, typ reflect.Type) {
	switch typ.Kind() {
	case reflect.Pointer:
		s.addType(path, typ.Elem())
	case reflect.Slice, reflect.Map:
		s.addType(path+"[]", typ.Elem())
	case reflect.Struct:
		for _, field := range reflect.VisibleFields(typ) {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if field.IsExported() && !field.Anonymous && name != "-" {
				key := path + "." + cmp.Or(name, field.Name)
				s[key] = true
				s.addType(key, field.Type)
			}
		}
	default:
	}
}

func TestOutputKeysAreStable(t *testing.T) {
	cluster := kafkatest.Fake(t, kafkatest.Config{Nodes: 3, Fake: []kfake.Opt{kfake.SeedTopics(1, "orders", "rcconf-6955b90012ab-a-01-tv1-0")}})
	client := cluster.Client(t, kgo.TransactionalID("compat"))
	require.NoError(t, client.BeginTransaction())
	record := &kgo.Record{Topic: "orders", Headers: []kgo.RecordHeader{{Key: "\xff", Value: []byte{0xff}}}}
	require.NoError(t, client.ProduceSync(t.Context(), record).FirstErr())
	require.NoError(t, client.EndTransaction(t.Context(), kgo.TryCommit))
	var offsets kadm.Offsets
	offsets.AddOffset("orders", 0, 0, -1)
	require.NoError(t, cluster.Admin().CommitAllOffsets(t.Context(), "billing", offsets))
	brokers := " -b " + cluster.Addrs()[0]
	held := cluster.Topic(t, kafkatest.TopicConfig{})
	cluster.Producer(t, kafkatest.ProducerConfig{TransactionalID: "open", Timeout: 15 * time.Minute}).Produce(t, held, 0, kafkatest.Values("v"))
	segments := filepath.Join(t.TempDir(), "orders-2")
	require.NoError(t, writeSegments(segments))

	// The arguments make every optional key appear.
	for name, tt := range map[string]struct {
		args string
		code int
	}{
		"consume":   {"consume orders -J --until hw --markers" + brokers, 0},
		"demo":      {"demo -J", 0},
		"plan":      {"check plan A-01 M-05 R-04 -J --allow-admin --rate 1 --max-time 1m --hook {action}{broker}" + brokers, 0},
		"list":      {"check list -J" + brokers, 0},
		"about":     {"check about A L U3 -J", 0},
		"cleanup":   {"check cleanup -J" + brokers, 0},
		"replay":    {"check replay -J " + storedReport, 3},
		"matrix":    {"check matrix -J " + storedReport, 0},
		"statement": {"check statement --name n --version v --organization o --url u --contact c " + storedReport, 3},

		"explain":  {"explain orders/0@0 -J" + brokers, 0},
		"count":    {"count orders -J" + brokers, 0},
		"timeline": {"timeline orders -J" + brokers, 0},

		"lag": {"lag orders -J" + brokers, 0},

		"segment-dump":   {"segment dump -J " + segments, 0},
		"segment-read":   {"segment read -J " + segments, 0},
		"segment-txns":   {"segment txns -J " + segments, 0},
		"segment-verify": {"segment verify -J " + segments, 0},

		"txn-blocked":   {"txn blocked -J" + brokers, 3},
		"txn-hanging":   {"txn hanging -J" + brokers, 0},
		"txn-list":      {"txn list -J" + brokers, 0},
		"txn-describe":  {"txn describe open nobody -J" + brokers, 1},
		"txn-producers": {"txn producers -J " + held + brokers, 0},
		"txn-abort":     {"txn abort -J " + held + "/0@0" + brokers, 1},
		"txn-commit":    {"txn commit -J " + held + "/0@0" + brokers, 1},
		"txn-terminate": {"txn terminate open -J" + brokers, 0},
	} {
		t.Run(name, func(t *testing.T) {
			out := requireExit(t, tt.code, strings.Fields(tt.args)...)
			keys := keySet{}
			for document := range bytes.SplitAfterSeq(out, []byte("}\n")) { // consume prints one object per line
				var node yaml.Node
				require.NoError(t, yaml.Unmarshal(document, &node))
				keys.addNode("", &node)
			}
			clitest.Golden(t, "compat/keys/"+name+".txt", keys.String())
		})
	}
	// No single run produces every optional key.
	for name, typ := range map[string]reflect.Type{"run": reflect.TypeFor[checkreport.Report](), "audit": reflect.TypeFor[checkreport.Audit]()} {
		keys := keySet{}
		keys.addType("", typ)
		clitest.Golden(t, "compat/keys/"+name+".txt", keys.String())
	}
}

func TestStoredReportLoadsWithoutLoss(t *testing.T) {
	for _, file := range []string{storedReport, kfakeReport, kafkaReport} {
		want, err := os.ReadFile(file)
		require.NoError(t, err)
		report, err := checkreport.Read(file)
		require.NoError(t, err)
		got, err := json.Marshal(report)
		require.NoError(t, err)
		require.JSONEq(t, string(want), string(got))
		require.Equal(t, report.Judgement, report.Judge(conformance.Terms{KnownFailing: report.KnownReason, MayPass: report.MayPass}))
	}
}

func TestStoredAuditLoadsWithoutLoss(t *testing.T) {
	for _, file := range []string{kfakeAudit, kafkaAudit} {
		want, err := os.ReadFile(file)
		require.NoError(t, err)
		var report checkreport.Audit
		require.NoError(t, json.Unmarshal(want, &report))
		got, err := json.Marshal(report)
		require.NoError(t, err)
		require.JSONEq(t, string(want), string(got))

		again := checkreport.NewAudit(nil, report.Partitions, report.Began, report.RCCVersion, false)
		require.Equal(t, report.Schema, again.Schema)
		require.Equal(t, report.Verdict, again.Verdict)
		require.Equal(t, report.ExitCode, again.ExitCode)
	}
}

func TestStoredReportKeepsItsVerdicts(t *testing.T) {
	report, err := checkreport.Read(storedReport)
	require.NoError(t, err)
	known, mayPass, err := checkreport.ReadKnownFailing(storedKnownFailing)
	require.NoError(t, err)
	require.Equal(t, report.KnownReason, known)
	require.Equal(t, report.MayPass, mayPass)
	require.Equal(t, report.Judgement, report.Judge(conformance.Terms{KnownFailing: known, MayPass: mayPass}))

	var b strings.Builder
	for _, r := range report.Results {
		fmt.Fprintf(&b, "%s %s decided=%t unanswered=%t\n", r.ID, r.Outcome, r.Decided(), r.Unanswered())
	}
	for _, tt := range []struct {
		name  string
		terms conformance.Terms
	}{
		{"default", conformance.Terms{}},
		{"known-failing", conformance.Terms{KnownFailing: known, MayPass: mayPass}},
		{"unexpected pass", conformance.Terms{KnownFailing: known}},
		{"strict", conformance.Terms{KnownFailing: known, MayPass: mayPass, Strict: true}},
		{"require", conformance.Terms{KnownFailing: known, MayPass: mayPass, Require: []string{"S"}}},
	} {
		r := checkreport.New(report.Report, checkreport.Options{Terms: tt.terms, RepeatCommand: func(id string) string { return report.Repeat[id] }})
		fmt.Fprintf(&b, "%s: %s, exit code %d, %+v\n", tt.name, r.Verdict, r.ExitCode, r.Judgement)
	}

	var replay struct {
		Findings []struct{ ID, Invariant, Was, Verdict, Outcome, Place string }
	}
	require.NoError(t, json.Unmarshal(requireExit(t, 3, "check", "replay", "-J", storedReport), &replay))
	for _, finding := range replay.Findings {
		fmt.Fprintf(&b, "replay: %+v\n", finding)
	}
	fmt.Fprintf(&b, "matrix: %s", requireExit(t, 0, "check", "matrix", "-J", storedReport))

	var stated struct {
		Conformant      bool
		Date            string
		Core, Extended  map[string]int
		Failed, Skipped []string
		NotDecided      []string `yaml:"not_decided"`
		KnownFailing    []string `yaml:"known_failing"`
	}
	require.NoError(t, yaml.Unmarshal(requireExit(t, 3, "check", "statement", "--name", "n", "--version", "v", storedReport), &stated))
	fmt.Fprintf(&b, "statement: conformant=%t date=%s core=%v extended=%v failed=%d skipped=%d not_decided=%d known_failing=%q\n",
		stated.Conformant, stated.Date, stated.Core, stated.Extended, len(stated.Failed), len(stated.Skipped), len(stated.NotDecided), stated.KnownFailing)
	clitest.Golden(t, "compat/verdicts.txt", b.String())
}
