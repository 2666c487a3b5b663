package matrix_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/testkit/kgotest"
)

const (
	exitPassed = 0
	exitFailed = 3
)

// TestGoPrograms requires the verdicts that docs/client-matrix.md shows for the Go clients.
func TestGoPrograms(t *testing.T) {
	bin := t.TempDir()
	build(t, "../..", bin, "./cmd/rcc")
	build(t, ".", bin, "./cmd/...")

	for _, program := range []struct {
		command   string
		exit      int
		notPassed map[string]string // by case
	}{
		{"kafkago", exitFailed, kafkaGoResults()},
		{"sarama", exitFailed, map[string]string{"latest": "FAIL LOST", "tail": "WARN LAG", "omitted": "WARN LEAK"}},
		{"kgo", exitPassed, map[string]string{"tail": "WARN LAG", "omitted": "WARN LEAK"}},
		{"rcconsumer", exitPassed, map[string]string{}},
		{"rckafkago", exitPassed, map[string]string{}},
		{"rcc consume {topic} -b {bootstrap} -g {group} --offset {reset} -J", exitPassed, map[string]string{}},
	} {
		argv := strings.Fields(program.command)
		t.Run(argv[0], func(t *testing.T) {
			kgotest.SkipControl(t, argv[0])
			t.Parallel()
			report := filepath.Join(t.TempDir(), "report.json")
			args := []string{"check", "client", "--report", report, "--", filepath.Join(bin, argv[0])}
			check := exec.Command(filepath.Join(bin, "rcc"), append(args, argv[1:]...)...)

			output, err := check.CombinedOutput()

			t.Logf("%s", output)
			assert.Equal(t, program.exit, check.ProcessState.ExitCode(), err)
			assert.Equal(t, program.notPassed, notPassed(t, report))
		})
	}
}

func kafkaGoResults() map[string]string {
	results := map[string]string{
		"markers":       "FAIL MARKER",
		"latest":        "FAIL LOST",
		"emptied":       "FAIL CRASH",
		"emptied-split": "FAIL REPEAT+STALL",
		"omitted":       "WARN LEAK",
	}
	for _, name := range []string{
		"abort", "gzip", "sandwich", "two-aborts", "nested", "tiered", "fenced", "empty-abort",
		"zero-key", "in-abort", "at-marker", "split", "cut", "open", "tail", "partitions",
	} {
		results[name] = "FAIL LEAK"
	}
	return results
}

func build(t *testing.T, dir, bin, packages string) {
	t.Helper()
	output, err := exec.CommandContext(t.Context(), "go", "-C", dir, "build", "-o", bin, packages).CombinedOutput()
	require.NoError(t, err, "%s", output)
}

// notPassed returns the outcome and reason of each case that a report does not pass.
func notPassed(t *testing.T, file string) map[string]string {
	t.Helper()
	data, err := os.ReadFile(file)
	require.NoError(t, err)
	var report conformance.Report
	require.NoError(t, json.Unmarshal(data, &report))
	require.NotEmpty(t, report.Results)

	results := map[string]string{}
	for _, r := range report.Results {
		if r.Outcome != conformance.Pass {
			results[r.Name] = string(r.Outcome) + " " + r.Reason
		}
	}
	return results
}
