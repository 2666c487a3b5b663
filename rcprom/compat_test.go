package rcprom

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Dashboards depend on the names, types and labels in this file, which is from
// commits b127afe and fed9951. Do not regenerate it.
func TestReleasedMetricsAreStable(t *testing.T) {
	released, err := os.ReadFile("testdata/released-metrics.txt")
	require.NoError(t, err)
	var current []string
	for _, m := range consumerMetrics() {
		current = append(current, fmt.Sprint(m.name, " ", m.valueType.ToDTO(), " ", m.labels))
	}
	require.Subset(t, current, strings.Split(strings.TrimSpace(string(released)), "\n"))
}
