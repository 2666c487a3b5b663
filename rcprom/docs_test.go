package rcprom

import (
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDocsAndAlertsMatchMetrics(t *testing.T) {
	docs, err := os.ReadFile("../docs/metrics.md")
	require.NoError(t, err)
	alerts, err := os.ReadFile("alerts.yml")
	require.NoError(t, err)
	var names []string
	for _, m := range append(consumerMetrics(), workerMetrics()...) {
		require.Contains(t, string(docs), "`"+m.name+"`")
		names = append(names, "rcconsumer_"+m.name)
	}
	require.Subset(t, names, regexp.MustCompile(`rcconsumer_\w+`).FindAllString(string(alerts)+string(docs), -1))
}
