package main

import (
	"context"
	"net"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// startServing runs rcc demo --serve on a free port until the test ends.
func startServing(t *testing.T, args ...string) (server *consumeRun, address string) {
	server = startCommand(t, append([]string{"demo", "--serve", "--port", "0"}, args...)...)
	kafkatest.Wait(t, "the broker's address", func(context.Context) (string, bool) {
		address = regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(server.out.String())
		return server.errs.String(), address != ""
	})
	t.Cleanup(func() { require.Equal(t, cli.ExitOK, <-server.code, &server.errs) })
	return server, address
}

func TestServedDemoRunsItsSuggestedCommands(t *testing.T) {
	t.Parallel()
	server, _ := startServing(t)
	want := map[string]string{"consume": `"account"`, "lag": `orders +2 `, "txn": ``, "explain": `aborted`, "exporter": `lag_records{group="my-export"`}
	lines := regexp.MustCompile(`(?m)^  rcc ((\w+) .*)$`).FindAllStringSubmatch(server.out.String(), -1)
	require.Len(t, lines, len(want))
	for _, line := range lines {
		command := brokerCommand{args: strings.Replace(line[1], "exporter", "exporter --listen 0", 1)}
		code, stdout, stderr := command.run(t, &shop{})
		require.Contains(t, []int{cli.ExitOK, cli.ExitFindings}, code, stdout+stderr) // a transaction may be open
		require.Regexp(t, want[line[2]], stdout)
		require.NotContains(t, stdout, `"aborted":true`)
	}
}

func TestServedDemoKeepsWritingToItsOwnBroker(t *testing.T) {
	other := newKfake(t)
	t.Setenv("RCC_BROKERS", other.ListenAddrs()[0])
	server, address := startServing(t, "-J")
	require.JSONEq(t, `{"schema":"readcommitted.demo-serve/1","broker":"`+address+`","topics":["orders","orders.dead","enriched"]}`, server.out.String())
	requireExit(t, cli.ExitOK, "consume", "orders", "--from", "end", "-n", "2", "-b", address)
	require.Empty(t, topicNames(t, other))
}

func TestServedDemoNeedsAFreePort(t *testing.T) {
	for _, address := range []string{"127.0.0.1:0", "[::1]:0"} {
		listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", address)
		if err != nil {
			t.Log(err) // not every machine has IPv6
			continue
		}
		server := startCommand(t, "demo", "--serve", "--port", strconv.Itoa(listener.Addr().(*net.TCPAddr).Port))
		require.Equal(t, cli.ExitError, server.exitCode(t))
		require.Regexp(t, "address already in use\nrcc: choose another port with --port", server.errs.String())
		require.NoError(t, listener.Close())
	}
}
