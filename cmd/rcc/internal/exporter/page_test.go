package exporter

import (
	"bufio"
	"math"
	"strings"
	"testing"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/stretchr/testify/require"
)

func TestFamilyIsWrittenAsByExpfmt(t *testing.T) {
	const name, help = "rcc_test", "A \\ \"help\"\ntext."
	labelNames := []string{"group", "topic"}
	var series merger
	text := func() string {
		var b strings.Builder
		w := bufio.NewWriter(&b)
		family{name, help, labelNames, series.all}.write(w, escapedLabels{})
		require.NoError(t, w.Flush())
		return b.String()
	}
	require.Empty(t, text())

	encoded := &dto.MetricFamily{Name: new(name), Help: new(help), Type: dto.MetricType_GAUGE.Enum()}
	for l, value := range map[labels]float64{
		{}: 0, {"a"}: 1, {"", "b"}: 0.001, {"a", "b"}: 1 << 53, {"\"}\\\n", "\t\u00e9"}: math.Inf(1), {"b", "a"}: 1798312345.678,
	} {
		series.add(l, reading{value: value}, sum)
		m := &dto.Metric{Gauge: &dto.Gauge{Value: &value}}
		for i := range labelNames {
			if l[i] != "" {
				m.Label = append(m.Label, &dto.LabelPair{Name: &labelNames[i], Value: &l[i]})
			}
		}
		encoded.Metric = append(encoded.Metric, m)
	}
	var want strings.Builder
	_, err := expfmt.MetricFamilyToText(&want, encoded)
	require.NoError(t, err)
	require.Equal(t, want.String(), text())
}
