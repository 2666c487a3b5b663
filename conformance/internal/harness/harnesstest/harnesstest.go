// Package harnesstest runs scenarios against fake clusters in tests. The helpers
// that start their own cluster run on virtual time; see [kafkatest.Virtual].
package harnesstest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// NamePrefix starts the names of the resources that [Run] creates.
const NamePrefix = "rcconf-"

// Report is the outcome of [Run].
type Report struct {
	Results []harness.Result
	Left    []string // resources that could not be removed or restored
}

func options(t *testing.T, c *kafkatest.Cluster) harness.Options {
	t.Helper()
	return harness.Options{
		ClientOpts: c.Options(), Prefix: NamePrefix + RunID(t) + "-",
		Profile: harness.Standard, TimeoutScale: 1, Parallel: 8,
	}
}

// Find returns a copy of the case with the given ID.
func Find(t *testing.T, cases []*harness.Case, id string) *harness.Case {
	t.Helper()
	i := slices.IndexFunc(cases, func(c *harness.Case) bool { return c.ID == id })
	require.GreaterOrEqual(t, i, 0, "no case %s", id)
	return new(*cases[i])
}

// Run runs the given scenarios on a cluster, including cleanup. If configure is
// not nil, it modifies the default options.
func Run(ctx context.Context, t *testing.T, c *kafkatest.Cluster, configure func(*harness.Options), scenarios ...*harness.Case) *Report {
	t.Helper()
	config := options(t, c)
	if configure != nil {
		configure(&config)
	}
	r, err := harness.NewRunner(t.Context(), config)
	require.NoError(t, err)
	defer r.Close()
	report := &Report{Results: make([]harness.Result, len(scenarios))}
	report.Left = r.Run(ctx, scenarios, func(i int, result *harness.Result) {
		if result != nil {
			report.Results[i] = *result
		}
	})
	for _, result := range report.Results {
		require.Equal(t, result.Outcome == harness.Inconclusive, result.Cause != "", "%s is %s with cause %q", result.ID, result.Outcome, result.Cause)
	}
	return report
}

// RunOnFake is like [Run] on a new one-broker fake cluster.
func RunOnFake(t *testing.T, configure func(*harness.Options), scenarios ...*harness.Case) (report *Report) {
	t.Helper()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		report = Run(t.Context(), t, c, configure, scenarios...)
	})
	return report
}

// RunCase is like [RunCaseOn] on a new one-broker fake cluster.
func RunCase(t *testing.T, s *harness.Case) (result harness.Result) {
	t.Helper()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		result = RunCaseOn(t, c, s)
	})
	return result
}

// RunCaseOn runs one scenario on a cluster and returns its result.
func RunCaseOn(t *testing.T, c *kafkatest.Cluster, s *harness.Case) harness.Result {
	t.Helper()
	report := Run(t.Context(), t, c, nil, s)
	require.Empty(t, report.Left)
	return report.Results[0]
}

// RunWithFault runs a scenario on a one-broker fake cluster, through a proxy
// that injects the fault.
func RunWithFault(t *testing.T, fault mutant.Fault, configure func(*harness.Options), s *harness.Case) (harness.Result, *Report) {
	t.Helper()
	return RunWithFaultOnBrokers(t, 1, fault, configure, s)
}

// RunWithFaultOnBrokers is like [RunWithFault] with the given number of brokers.
func RunWithFaultOnBrokers(t *testing.T, brokers int, fault mutant.Fault, configure func(*harness.Options), s *harness.Case) (harness.Result, *Report) {
	t.Helper()
	var report *Report
	kafkatest.Virtual(t, kafkatest.Config{Nodes: brokers}, func(t *testing.T, c *kafkatest.Cluster) {
		proxy := NewProxy(t, c, fault)
		report = Run(t.Context(), t, c, func(config *harness.Options) {
			config.ClientOpts = proxy.Options()
			if configure != nil {
				configure(config)
			}
		}, s)
	})
	return report.Results[0], report
}

// RunOnce runs a scenario body on a fake broker, without retrying it.
func RunOnce(t *testing.T, version harness.TxnVersion, body func(*harness.T)) (result harness.Result) {
	t.Helper()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		r, err := harness.NewRunner(t.Context(), options(t, c))
		require.NoError(t, err)
		defer r.Close()
		s := &harness.Case{ID: "Z-00", Class: harness.Must, Run: func(t *harness.T) {
			t.PreconditionMet()
			body(t)
		}}
		result = r.RunAttempt(t.Context(), s, version, 1)
	})
	return result
}

// NewCase returns a MUST scenario that runs body with transaction version 1 only.
func NewCase(body func(*harness.T)) *harness.Case {
	return &harness.Case{ID: "T-01", Name: "test", Class: harness.Must, Requirement: "r", Consequence: "c", TxnVersions: harness.OnlyTV1, Run: body}
}

// NewProxy starts a proxy that injects the fault. It is closed when the test ends.
func NewProxy(t *testing.T, c mutant.Cluster, fault mutant.Fault) *mutant.Proxy {
	t.Helper()
	proxy, err := mutant.New(t.Context(), c, fault)
	require.NoError(t, err)
	t.Cleanup(proxy.Close)
	return proxy
}

// RunID returns a unique run ID.
func RunID(t *testing.T) string {
	t.Helper()
	name := kafkatest.Name(t)
	return "mutants" + strings.ToLower(name[len(name)-8:])
}

// FormatFindings formats the findings of a result for an assertion message.
func FormatFindings(r harness.Result) string {
	var b strings.Builder
	for _, f := range r.Findings {
		fmt.Fprintf(&b, "%s %s %s/%d@%d\n  expected %s\n  observed %s\n  log %s\n  %s\n", f.Outcome, f.Invariant, f.Topic, f.Partition, f.Offset,
			f.Expected, f.Observed, f.Log, strings.Join(f.Exchanges, "\n  "))
	}
	return b.String()
}
