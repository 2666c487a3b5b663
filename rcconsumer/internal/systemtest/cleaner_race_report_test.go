package systemtest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// Unlike the other reproducers, this one needs brokers with sleeps. It shows that a new replica can lose records.
func TestRealCleanerRaceReproducerPrintsItsReportedOutput(t *testing.T) {
	c := kafkatest.RacingCleaner(t, 2)
	program, err := filepath.Abs("../../../docs/reproducers/cleaner-race/CleanerRace.java")
	require.NoError(t, err)
	report, err := os.ReadFile("../../../docs/reproducers/cleaner-race/CleanerRace.md")
	require.NoError(t, err)
	runs := regexp.MustCompile("CleanerRace.java localhost:9092 (\\w+)\n([^`]*)").FindAllStringSubmatch(string(report), -1)
	require.NotEmpty(t, runs)
	for _, run := range runs {
		reader, reported := run[1], run[2]
		output, err := c.Local().Tool(t.Context(), program, c.Addrs()[0], reader)
		require.NoError(t, err)
		t.Log(output)
		require.Subset(t, strings.Split(output, "\n"), strings.Split(reported, "\n"))
	}
}
