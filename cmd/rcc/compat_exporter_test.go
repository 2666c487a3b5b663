package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// exportedSeries returns the name, type and label names of each of rcc's own series.
func exportedSeries(t *testing.T, exporter string) (series []string) {
	t.Helper()
	waitForMetric(t, exporter, "rcc_exporter_unknown_rows 0")
	page, err := httpGet(t.Context(), exporter+"/metrics")
	require.NoError(t, err)
	parser := expfmt.NewTextParser(model.LegacyValidation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(page))
	require.NoError(t, err)
	for name, family := range families {
		if !strings.HasPrefix(name, "rcc_") {
			continue // the process collector's depend on the system
		}
		for _, metric := range family.GetMetric() {
			var labels []string
			for _, label := range metric.GetLabel() {
				labels = append(labels, label.GetName())
			}
			slices.Sort(labels)
			series = append(series, fmt.Sprint(name, " ", family.GetType(), " ", labels))
		}
	}
	return series
}

// Dashboards and alerts depend on the series that the exporter of commit fed9951
// served for this cluster. Do not regenerate the files.
func TestExporterMetricsAreStable(t *testing.T) {
	t.Parallel()
	c := kafkatest.Fake(t, kafkatest.Config{})
	topic := c.Topic(t, kafkatest.TopicConfig{})
	c.Produce(t, topic, 0, kafkatest.Values("readable"))
	c.Producer(t, kafkatest.ProducerConfig{TransactionalID: "open", Timeout: 15 * time.Minute}).Produce(t, topic, 0, kafkatest.Values("held"))
	lagCommit(t, c, "billing", topic, 0)
	for file, flag := range map[string]string{
		"testdata/compat/exporter-metrics.txt":          "--no-partition-labels=false",
		"testdata/compat/exporter-metrics-by-topic.txt": "--no-partition-labels",
	} {
		current := exportedSeries(t, startExporter(t, "-b", c.Addrs()[0], flag))
		want, err := os.ReadFile(file)
		require.NoError(t, err)
		require.Subset(t, current, strings.Split(strings.TrimSpace(string(want)), "\n"), file)
	}
}
