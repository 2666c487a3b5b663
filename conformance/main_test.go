package conformance

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestMain(m *testing.M) {
	kafkatest.RaiseParallelism()
	m.Run()
}

// runScenario runs one scenario of the catalogue. change, if not nil, edits the configuration.
func runScenario(t *testing.T, opts []kgo.Opt, change func(*Config), id string) *Report {
	t.Helper()
	config := Config{Options: opts, RunID: harnesstest.RunID(t), Select: []string{id}}
	if change != nil {
		change(&config)
	}
	report, err := Run(t.Context(), config)
	require.NoError(t, err)
	return report
}

// runAttempt runs a single attempt of a scenario with transaction version 1.
func runAttempt(t *testing.T, r *harness.Runner, id string, attempt int) Result {
	t.Helper()
	return r.RunAttempt(t.Context(), &Find(id).impl, harness.TV1, attempt)
}

// runWithFault runs a scenario on a fake cluster through a proxy that injects
// fault. It runs on virtual time.
func runWithFault(t *testing.T, fault mutant.Fault, change func(*Config), id string) (Result, *Report) {
	t.Helper()
	var report *Report
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		report = runScenario(t, harnesstest.NewProxy(t, c, fault).Options(), change, id)
	})
	return report.Results[0], report
}

func formatFindings(r Result) string {
	var b strings.Builder
	for _, f := range r.Findings {
		fmt.Fprintf(&b, "%s %s %s/%d@%d\n  expected %s\n  observed %s\n  log %s\n  %s\n", f.Outcome, f.Invariant, f.Topic, f.Partition, f.Offset,
			f.Expected, f.Observed, f.Log, strings.Join(f.Exchanges, "\n  "))
	}
	return b.String()
}

// runProxied is like runProxiedConfig on a new fake cluster, on virtual time.
func runProxied(t *testing.T, fault mutant.Fault, scenarios ...string) (report *Report) {
	t.Helper()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		report = runProxiedConfig(t, c, fault, Config{Select: scenarios})
	})
	return report
}

// runProxiedConfig runs scenarios through a proxy that injects fault. It disables
// the invariants, which would detect most faults in any scenario, to test the
// scenarios' assertions alone.
func runProxiedConfig(t *testing.T, c *kafkatest.Cluster, fault mutant.Fault, config Config) *Report {
	t.Helper()
	proxy := harnesstest.NewProxy(t, c, fault)
	return runWithOptions(t, proxy.Options(), proxy.Options(), config)
}

// runProxiedConsumer is like runProxiedConfig but injects the fault only into the
// consumer's connections.
func runProxiedConsumer(t *testing.T, c *kafkatest.Cluster, fault mutant.Fault, config Config) *Report {
	t.Helper()
	proxy := harnesstest.NewProxy(t, c, fault)
	return runWithOptions(t, c.Options(), proxy.Options(), config)
}

// runWithOptions runs scenarios with separate client options for the checker and
// for a correct consumer.
func runWithOptions(t *testing.T, checker, consumer []kgo.Opt, config Config) *Report {
	t.Helper()
	config.Options = checker
	config.RunID = harnesstest.RunID(t)
	config.Clients = []Client{&fakeConsumer{opts: consumer}}
	config.assertionsOnly = true
	config.failFast = true
	config.AllowAdmin = true
	report, err := Run(t.Context(), config)
	require.NoError(t, err)
	return report
}

// mutantFault returns the fault of the mutant with the given number.
func mutantFault(t *testing.T, number int) mutant.Fault {
	t.Helper()
	for _, m := range mutant.All() {
		if m.Number == number {
			return m.NewFault()
		}
	}
	require.Fail(t, "no such mutant", "%d", number)
	return mutant.Fault{}
}

// resultIn returns the scenario's result in report.
func (s *Scenario) resultIn(report *Report) *Result {
	i := slices.IndexFunc(report.Results, func(r Result) bool { return r.ID == s.ID })
	return &report.Results[i]
}
