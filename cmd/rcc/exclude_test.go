package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// exclusionBroker has the groups billing and test-1, with a commit on orders and on orders.dlq.
// Only orders.dlq has lag.
func exclusionBroker(t *testing.T) string {
	t.Helper()
	c := kafkatest.Fake(t, kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(1, "orders", "orders.dlq")}})
	c.Produce(t, "orders.dlq", 0, kafkatest.Values("a"))
	for _, group := range []string{"billing", "test-1"} {
		lagCommit(t, c, group, "orders", 0)
		lagCommit(t, c, group, "orders.dlq", 0)
	}
	return c.Addrs()[0]
}

func TestLagExcludesGroupsAndTopics(t *testing.T) {
	t.Parallel()
	address := exclusionBroker(t)
	for _, tt := range []struct {
		args string
		code int
		rows string
	}{
		{"--all-groups --exclude-group test-.*", cli.ExitFindings, "billing/orders billing/orders.dlq"},
		{"--all-groups --exclude-group test --exclude-topic orders", cli.ExitFindings, "billing/orders.dlq test-1/orders.dlq"},
		{"orders --exclude-group billing", cli.ExitOK, "test-1/orders"},
		{"-g billing --exclude-group test-.* --exclude-topic .*dlq", cli.ExitOK, "billing/orders"},
		{"-g billing --exclude-topic orders --exclude-topic orders.dlq", cli.ExitUndecided, "/"},
	} {
		var report struct {
			Partitions []struct{ Group, Topic string }
		}
		output := requireExit(t, tt.code, strings.Fields("lag -J --max-readable 0 -b "+address+" "+tt.args)...)
		require.NoError(t, json.Unmarshal(output, &report))
		var rows []string
		for _, p := range report.Partitions {
			rows = append(rows, p.Group+"/"+p.Topic)
		}
		require.Equal(t, tt.rows, strings.Join(rows, " "), tt.args)
	}
}

func TestExporterExcludesGroupsAndTopics(t *testing.T) {
	t.Parallel()
	address := exclusionBroker(t)
	for _, selection := range []string{"", "--group .* --topic orders.*", "--group billing", "--topic orders"} {
		exporter := startExporter(t, strings.Fields("--exclude-group test-.* --exclude-topic .*dlq -b "+address+" "+selection)...)
		waitForMetric(t, exporter, `rcc_group_readable_lag_records{group="billing",topic="orders",partition="0"} 0`)
		page, err := httpGet(t.Context(), exporter+"/metrics")
		require.NoError(t, err)
		require.NotContains(t, page, "test-1", selection)
		require.NotContains(t, page, "orders.dlq", selection)
	}
}

func TestInvalidExclusions(t *testing.T) {
	t.Setenv("RCC_BROKERS", "")
	for _, command := range []string{"lag", "exporter"} {
		for args, want := range map[string]string{
			"-g billing --exclude-group b.*":   `--exclude-group excludes "billing"`,
			"-t orders --exclude-topic orders": `--exclude-topic excludes "orders"`,
			"-g billing --exclude-topic (":     "--exclude-topic: error parsing regexp",
			"-g billing --exclude-group=":      "--exclude-group must have",
		} {
			var stderr strings.Builder
			require.Equal(t, cli.ExitUsage, run(t.Context(), strings.Fields(command+" "+args), nil, &stderr, &stderr), args)
			require.Contains(t, stderr.String(), want)
		}
	}
}
