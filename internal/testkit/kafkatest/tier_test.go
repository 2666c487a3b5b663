package kafkatest_test

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestRebuildWithSynctestsReportsAFailure(t *testing.T) {
	kafkatest.SkipIfSampling(t, "runs the go command to test only the test kit")
	output, err := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-tags=", "./testdata/tagged").CombinedOutput()
	require.Error(t, err, "%s", output)
	require.Contains(t, string(output), "the test has run")
}

func TestPackageWithoutBrokersReportsNoTests(t *testing.T) {
	kafkatest.SkipIfSampling(t, "runs the go command to test only the test kit")
	for _, test := range []struct{ variable, flag, want string }{
		{"KAFKA_TEST=", "-short", "[no tests to run]"},
		{"KAFKA_TEST=local", "-short", "the test has run"}, // not the cached result of the first row
		{"KAFKA_BROKERS=unused", "-short", "the test has run"},
		{"KAFKA_TEST=", "-run=Fails", "the test has run"},
	} {
		tests := exec.CommandContext(t.Context(), "go", "test", "-vet=off", test.flag, "./testdata/brokers")
		tests.Env = append(os.Environ(), "KAFKA_TEST=", "KAFKA_BROKERS=", test.variable)
		output, err := tests.CombinedOutput()
		require.Contains(t, string(output), test.want, "%+v: %v", test, err)
	}
}

func TestSlowCaseLeavesASampleToTheShortTier(t *testing.T) {
	const cases = 100
	ran := 0
	for i := range cases {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			kafkatest.SlowCase(t, 5)
			ran++
		})
	}
	if testing.Short() {
		require.InDelta(t, cases/5, ran, cases/10)
	} else {
		require.Equal(t, cases, ran)
	}
}
