package kgoopt_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"example.com/readcommitted/internal/kgovalue"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// copiedOptions has a value other than the default for each option that an extra connection
// takes over unchanged.
var copiedOptions = map[string]kgo.Opt{
	"AlwaysRetryEOF":         kgo.AlwaysRetryEOF(),
	"BrokerMaxReadBytes":     kgo.BrokerMaxReadBytes(333 << 20),
	"BrokerMaxWriteBytes":    kgo.BrokerMaxWriteBytes(3 << 20),
	"ClientID":               kgo.ClientID("c"),
	"Dialer":                 kgo.Dialer(refuse),
	"MaxVersions":            kgo.MaxVersions(kversion.V3_0_0()),
	"MinVersions":            kgo.MinVersions(kversion.V2_0_0()),
	"RequestTimeoutOverhead": kgo.RequestTimeoutOverhead(3 * time.Second),
	"SoftwareNameAndVersion": kgo.SoftwareNameAndVersion("name", "3"),
}

// otherOptions says what becomes of the rest.
var otherOptions = map[string][]string{
	"adapted; see TestConnectionOptionsAreAdapted": {"DialTLS", "DialTLSConfig", "DialTimeout", "SASL", "WithContext", "WithHooks"},
	"applied by the caller":                        {"ConnIdleTimeout", "SeedBrokers"},
	"the caller logs, and a failure is no warning": {"WithLogger"},
	"a request to a seed is never retried":         {"RequestRetries", "RetryBackoffFn", "RetryTimeout", "RetryTimeoutFn"},
	"the client loads no metadata": {
		"AllowAutoTopicCreation", "ConsiderMissingTopicDeletedAfter", "MetadataMaxAge", "MetadataMinAge", "OnRebootstrapRequired",
	},
	"the client pushes no metrics":            {"DisableClientMetrics", "UserMetricsFn"},
	"the client neither decodes nor produces": {"ConcurrentTransactionsBackoff", "MaxDecompressBatchBytes", "WithPools"},
}

func refuse(context.Context, string, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED }

// clientOptionNames returns kgo's options that are not only for producing, consuming or groups.
func clientOptionNames(t *testing.T) (names []string) {
	t.Helper()
	dir, err := exec.CommandContext(t.Context(), "go", "list", "-f", "{{.Dir}}", "github.com/twmb/franz-go/pkg/kgo").Output()
	require.NoError(t, err)
	files, err := filepath.Glob(filepath.Join(strings.TrimSpace(string(dir)), "*.go"))
	require.NoError(t, err)
	for _, name := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		for _, decl := range file.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if ok && fn.Recv == nil && fn.Name.IsExported() && fn.Type.Results.NumFields() == 1 && fmt.Sprint(fn.Type.Results.List[0].Type) == "Opt" {
				names = append(names, fn.Name.Name)
			}
		}
	}
	return names
}

// inspect returns a client that has opts applied, but never starts.
func inspect(t *testing.T, opts ...kgo.Opt) (client *kgo.Client) {
	t.Helper()
	require.NoError(t, kgoopt.Inspect(func(cl *kgo.Client) { client = cl }, opts...))
	return client
}

func TestConnectionOptionsCoverEveryOptionOfKgo(t *testing.T) {
	classified := slices.AppendSeq(slices.Concat(slices.Collect(maps.Values(otherOptions))...), maps.Keys(copiedOptions))
	require.ElementsMatch(t, clientOptionNames(t), classified, "if a new option affects connections, add it to ConnectionOptions")

	for name, opt := range copiedOptions {
		source := inspect(t, opt)
		extra := inspect(t, kgoopt.ConnectionOptions(t.Context(), source, nil, kgo.BrokerMetadata{})...)
		want := fmt.Sprint(source.OptValues(name))
		require.NotEqual(t, fmt.Sprint(inspect(t).OptValues(name)), want, name)
		require.Equal(t, want, fmt.Sprint(extra.OptValues(name)), name)
	}
}

func TestConnectionOptionsAreAdapted(t *testing.T) {
	type key struct{}
	source := inspect(t,
		kgo.DialTLSConfig(&tls.Config{MinVersion: tls.VersionTLS13}), kgo.SASL(plain.Auth{}.AsMechanism()),
		kgo.BrokerMaxWriteBytes(4096), kgo.ProducerBatchMaxBytes(1024), kgo.BrokerMaxReadBytes(4096), kgo.FetchMaxBytes(1024))
	ctx := context.WithValue(t.Context(), key{}, true)
	extra, err := kgo.NewClient(kgoopt.ConnectionOptions(ctx, source, []kgo.Hook{struct{}{}}, kgo.BrokerMetadata{})...)
	require.NoError(t, err)
	defer extra.Close()
	require.NotNil(t, extra.Context().Value(key{}))
	require.Equal(t, fmt.Sprint(source.OptValues(kgo.Dialer)), fmt.Sprint(extra.OptValues(kgo.Dialer)), "kgo's own, with TLS and its timeout")
	require.Equal(t, "PLAIN", kgovalue.SASL.Of(extra)[0].Name())
	require.Len(t, extra.OptValue(kgo.WithHooks), 1)
}

func TestDialLoggerReportsEachDial(t *testing.T) {
	for _, enabled := range []bool{true, false} {
		var (
			log    strings.Builder
			dialed []string
		)
		logger := kgoopt.DialLogger{
			Next:    kgo.BasicLogger(&log, kgo.LogLevelWarn, nil),
			Enabled: func() bool { return enabled },
			OnDial:  func(address string) { dialed = append(dialed, address) },
		}
		cl, err := kgo.NewClient(kgo.SeedBrokers("[::1]:3"), kgo.Dialer(refuse), kgo.WithLogger(logger), kgo.DisableClientMetrics())
		require.NoError(t, err)
		require.ErrorIs(t, cl.Ping(t.Context()), syscall.ECONNREFUSED)
		cl.Close()
		require.Equal(t, enabled, slices.Contains(dialed, "[::1]:3"))
		require.Contains(t, log.String(), "[WARN]")
		require.NotContains(t, log.String(), "[DEBUG]")
	}
}
