package main

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// part is a partition of the cluster that [newShop] starts.
type part string

const (
	orders0  part = "orders/0"
	orders1  part = "orders/1"
	payments part = "payments/0"
)

// brokerCommand is a command line that reads from a broker.
type brokerCommand struct {
	args string
	code int
	// results holds a pattern on stdout for each partition that the command reads, or ""
	// if it prints nothing about it. The key "" is for a result that needs no partition.
	results map[part]string
	// failCode is the exit code if a partition that it reads fails.
	failCode int
	// failMark is a pattern on stdout that says so; it may be empty.
	failMark string
	// onlyOffsets is set if the command needs no READ permission.
	onlyOffsets bool
	// oldCode is the exit code before Kafka 3.0, if the command needs that version.
	oldCode int
}

var (
	consumed = map[part]string{orders0: `orders/0 committed\n`, orders1: `orders/1 committed\n`, payments: `payments/0 committed\n`}
	lagRows  = map[part]string{orders0: `orders +0 +0 +4 +5 +4 +1 .*lagging`, orders1: `orders +1 +0 +2 +2 +2 +0 .*lagging`, payments: `payments +0 +0 +2 +2 +2 +0 .*lagging`}
)

var brokerCommands = []brokerCommand{
	{args: `consume payments orders -e stable -q -f %t/%p\x20%v\n`, results: consumed, failCode: cli.ExitError},
	{args: `consume payments orders -e stable -o @2020-01-01T00:00:00Z -f %t/%p\x20%v\n`, results: consumed, failCode: cli.ExitError},
	{args: `consume payments orders -e stable -g readers -f %t/%p\x20%v\n`, results: consumed, failCode: cli.ExitError},
	{args: "lag -g billing payments orders", results: lagRows, failCode: cli.ExitUndecided},
	{args: "lag payments orders --max-age 1h", results: lagRows, failCode: cli.ExitUndecided},
	{args: "lag -g nobody -J", code: cli.ExitUndecided, results: map[part]string{"": "the group does not exist"}},
	{args: "exporter --listen 0 --topic payments --topic orders", results: map[part]string{
		orders0:  `readable_lag_records{group="billing",topic="orders",partition="0"} 4\n`,
		orders1:  `readable_lag_records{group="billing",topic="orders",partition="1"} 2\n`,
		payments: `readable_lag_records{group="billing",topic="payments",partition="0"} 2\n`,
	}},
	{args: "explain orders/0@2 -J", results: map[part]string{orders0: `"status":"aborted"`}},
	{args: "explain payments/0@0 -J", results: map[part]string{payments: `"status":"committed"`}, failCode: cli.ExitError},
	{args: "count orders", results: map[part]string{orders0: `\n0 +0 +4 +5 +0 +1 +1 +1 +2 +0\n`, orders1: `\n1 +0 +2 +2 +0 +1 +0 +0 +1 +0\n`}, failCode: cli.ExitError},
	{args: "timeline orders", results: map[part]string{orders0: `orders/0`, orders1: `orders/1`}, failCode: cli.ExitError},
	{
		args: "timeline orders -J", failCode: cli.ExitError, failMark: `"failed_partitions": ?\[\s*\d`,
		results: map[part]string{orders0: `orders/0|"partition": ?0`, orders1: `orders/1|"partition": ?1`},
	},
	{args: "check audit payments orders -e stable -J", results: map[part]string{
		orders0:  `"orders",\s*"partition": ?0,[^}]*"verdict": ?"pass"`,
		orders1:  `"orders",\s*"partition": ?1,[^}]*"verdict": ?"pass"`,
		payments: `"payments",\s*"partition": ?0,[^}]*"verdict": ?"pass"`,
	}, failCode: cli.ExitUndecided},
	{
		args: "txn blocked payments orders", code: cli.ExitFindings, failCode: cli.ExitFindings, oldCode: cli.ExitFindings, onlyOffsets: true,
		results: map[part]string{orders0: `running: transactional ID "app"`, orders1: "", payments: ""},
	},
	{args: "txn hanging payments orders", results: map[part]string{orders0: "", orders1: "", payments: ""}, failCode: cli.ExitUndecided, oldCode: cli.ExitUndecided, onlyOffsets: true},
	{
		args: "txn producers payments orders", failCode: cli.ExitUndecided, oldCode: cli.ExitUndecided,
		results: map[part]string{orders0: `orders/0 .* 4\n`, orders1: "", payments: ""},
	},
	{args: "txn list", results: map[part]string{"": `app .* Ongoing`}, oldCode: cli.ExitUndecided},
	{args: "txn describe app", results: map[part]string{"": `app .* Ongoing .* orders/0`}, oldCode: cli.ExitUndecided},
	{args: "txn abort orders/0@4", code: cli.ExitError, results: map[part]string{orders0: `running: transactional ID "app"`}, oldCode: cli.ExitUndecided},
	{args: "txn commit orders/0@4", code: cli.ExitError, results: map[part]string{orders0: `running: transactional ID "app"`}, oldCode: cli.ExitUndecided},
	{args: "txn terminate app", results: map[part]string{"": `ongoing in 1 partition: orders/0`}, oldCode: cli.ExitError},
}

// withoutRow holds the reason for each command that brokerCommands lacks.
var withoutRow = map[string]string{
	"demo":            "writes topics of its own",
	"check run":       "has the checker's own client, which the mutants test",
	"check plan":      "has the checker's own client",
	"check cleanup":   "has the checker's own client",
	"check about":     "needs no broker",
	"check client":    "needs no broker",
	"check list":      "needs no broker",
	"check matrix":    "needs no broker",
	"check replay":    "needs no broker",
	"check statement": "needs no broker",
	"segment dump":    "needs no broker",
	"segment read":    "needs no broker",
	"segment txns":    "needs no broker",
	"segment verify":  "needs no broker",
}

func TestEveryCommandHasABrokerFaultRow(t *testing.T) {
	for _, cmd := range allCommands(newRootCommand(cli.NewApp(nil, nil, nil))) {
		name := strings.Join(commandWords(cmd), " ")
		hasRow := slices.ContainsFunc(brokerCommands, func(c brokerCommand) bool { return strings.HasPrefix(c.args, name+" ") || c.args == name })
		if !cmd.HasSubCommands() && hasRow == (withoutRow[name] != "") {
			t.Errorf("rcc %s must be in either brokerCommands or withoutRow", name)
		}
	}
}

// Every command gives each result that a fault leaves possible, and reports the others as failed.
func TestCommandsUnderBrokerFaults(t *testing.T) {
	t.Parallel()
	for _, fault := range brokerFaults {
		t.Run(fault.name, func(t *testing.T) {
			kafkatest.SlowCase(t, 3)
			t.Parallel()
			var running sync.WaitGroup // the commands mostly wait, so -parallel must not limit them
			for _, command := range brokerCommands {
				running.Go(func() {
					t.Run(command.args, func(t *testing.T) { command.check(t, fault) })
				})
			}
			running.Wait()
		})
	}
}

// Every command reports a timeout as such, and says how to raise it.
func TestCommandsReportTimeouts(t *testing.T) {
	t.Parallel()
	var running sync.WaitGroup
	for _, command := range brokerCommands {
		running.Go(func() {
			t.Run(command.args, func(t *testing.T) {
				s := newShop(t)
				s.Fake().ControlKey(kmsg.Metadata.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
					s.Fake().KeepControl()
					return nil, nil, true // no response
				})
				s.connection = append(s.connection, properties("request.timeout.ms=1000", "socket.connection.setup.timeout.ms=1000")...)
				_, _, stderr := command.run(t, s)
				require.Contains(t, stderr, cli.TimeoutHint)
			})
		})
	}
	running.Wait()
}

func (c brokerCommand) check(t *testing.T, fault brokerFault) {
	s := newShop(t, fault.acls...)
	fault.start(t, s)
	code, stdout, stderr := c.run(t, s)
	output := stdout + stderr

	if fault.before30 && c.oldCode != 0 {
		require.Equal(t, c.oldCode, code, output)
		require.Regexp(t, `does not support|too old`, unwrap(output))
		return
	}
	_, failed := c.results[fault.broken]
	failed = failed && fault.broken != "" && (!fault.onlyReads || !c.onlyOffsets)
	if failed {
		require.Equal(t, c.failCode, code, output)
		require.Contains(t, output, fault.err)
		require.Regexp(t, c.failMark, stdout)
	} else {
		require.Equal(t, c.code, code, output)
		require.NotRegexp(t, `retrying|waiting: orders|unknown row|unknown:`, output)
	}
	for p, pattern := range c.results {
		switch {
		case failed && p == fault.broken && pattern != "":
			require.NotRegexp(t, pattern, stdout)
		case failed && strings.Contains(c.args, "-g readers"): // a member stops, so that the group reassigns its partitions
		default:
			require.Regexp(t, pattern, stdout, stderr)
		}
	}

	notes := 0
	if fault.throttles && !strings.Contains(c.args, " -q") {
		notes = 1
	}
	require.Equal(t, notes, strings.Count(stderr, "a quota"), stderr)
	if strings.HasPrefix(c.args, "consume") && notes > 0 {
		require.Regexp(t, `^rcc: reading at read_committed`, stderr)
	}
}

// run returns the metrics of the first collection as the exporter's stdout.
func (c brokerCommand) run(t *testing.T, s *shop) (code int, stdout, stderr string) {
	command := startCommand(t, slices.Concat(strings.Fields(c.args), s.connection)...)
	var metrics string
	if strings.HasPrefix(c.args, "exporter") {
		command.waitForStderr(t, "/metrics")
		address := regexp.MustCompile(`127\.0\.0\.1:\d+/metrics`).FindString(command.errs.String())
		kafkatest.Wait(t, "a collection", func(ctx context.Context) (string, bool) {
			metrics, _ = httpGet(ctx, address)
			return metrics, strings.Contains(metrics, "\nrcc_exporter_collections_total 1\n")
		})
		command.stop()
	}
	return command.exitCode(t), command.out.String() + metrics, command.errs.String()
}
