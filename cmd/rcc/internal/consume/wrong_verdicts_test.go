package consume

import (
	"cmp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/clitest"
	"example.com/readcommitted/rcconsumer"
)

func anomalyAt(kind string, offset, marker int64) rcconsumer.Anomaly {
	return rcconsumer.Anomaly{Kind: kind, Topic: "orders", Offset: offset, MarkerOffset: marker}
}

// finalReport returns what finish prints, and checks that it fails only if it prints.
func finalReport(t *testing.T, w *wrongVerdicts) string {
	t.Helper()
	var stderr strings.Builder
	err := w.finish(cli.NewApp(nil, nil, &stderr))
	require.Equal(t, stderr.Len() > 0, err != nil)
	return stderr.String()
}

func TestOnlyCoveredOffsetsAreWrongOutput(t *testing.T) {
	leak, drop := anomalyAt(rcconsumer.AnomalyKindLeaked, 1, 3), anomalyAt(rcconsumer.AnomalyKindContradicted, 4, 7)
	for name, test := range map[string]struct {
		anomaly      rcconsumer.Anomaly
		until, count int64
		pipeBytes    int
		want         string
	}{
		"a leak":                  {anomaly: leak, want: "offsets 1 to 2;"},
		"a corrected one":         {anomaly: anomalyAt(rcconsumer.AnomalyKindContradicted, 1, 0)},
		"-n before a leak":        {anomaly: leak, count: 1},
		"-n inside a leak":        {anomaly: leak, count: 2, want: "offsets 1 to 1;"},
		"-n before a drop":        {anomaly: drop, count: 3},
		"--until before a leak":   {anomaly: leak, until: 1},
		"--until before a drop":   {anomaly: drop, until: 4},
		"--until inside a drop":   {anomaly: drop, until: 6, want: "offsets 4 to 5;"},
		"a write fails in a leak": {anomaly: leak, pipeBytes: 4, want: "offsets 1 to 1;"},
		"it fails before a drop":  {anomaly: drop, pipeBytes: 4},
	} {
		for _, hookFirst := range []bool{true, false} {
			src := &fakeSource{polls: []fakePoll{{offsets: []int64{0, 1, 2}, next: 8, stable: 8}}}
			ranges := []offsetRange{{topic: "orders", until: cmp.Or(test.until, 8)}}
			r := newReader(src, ranges, byOffset, &clitest.ShortPipe{Capacity: cmp.Or(test.pipeBytes, 100)}, test.count)
			r.verdicts.begin(ranges...)
			if hookFirst {
				r.verdicts.OnAnomaly(test.anomaly)
			}
			require.Equal(t, test.pipeBytes > 0, r.run(t.Context()) != nil, name)
			if !hookFirst {
				r.verdicts.OnAnomaly(test.anomaly)
			}
			require.Regexp(t, cmp.Or(test.want, "^$"), finalReport(t, r.verdicts), name)
		}
	}
}

func TestAnomalyBelongsToOneAssignment(t *testing.T) {
	var w wrongVerdicts
	w.begin(offsetRange{topic: "orders"})
	w.advance("orders", 0, 1, 1)
	w.revoke("orders", 0, 3) // the commit has passed dropped records
	w.OnAnomaly(anomalyAt(rcconsumer.AnomalyKindContradicted, 1, 5))
	w.OnAnomaly(anomalyAt(rcconsumer.AnomalyKindLeaked, 6, 8))
	w.begin(offsetRange{topic: "orders", from: 3})
	w.advance("orders", 0, 10, 10)
	require.Regexp(t, `^.*skipped .* offsets 1 to 2;.*\n.*--require-markers\n$`, finalReport(t, &w))
}

func TestManyAnomaliesAreBounded(t *testing.T) {
	var w wrongVerdicts
	w.begin(offsetRange{topic: "orders"})
	for offset := int64(2000); offset >= 0; offset -= 2 {
		w.OnAnomaly(anomalyAt(rcconsumer.AnomalyKindLeaked, offset, offset+1))
	}
	for _, read := range w.reads {
		require.Len(t, read.wrong, maxWrongVerdicts)
	}
	w.advance("orders", 0, 100, 100)
	w.OnAnomaly(anomalyAt(rcconsumer.AnomalyKindLeaked, 99, 3000))
	report := finalReport(t, &w)
	require.Equal(t, maxSummaryLines, strings.Count(report, "printed aborted"))
	require.Contains(t, report, "more such transactions are omitted")
}

func TestUnmarkedTransactionsDisplaceNoProvenOne(t *testing.T) {
	var w wrongVerdicts
	w.begin(offsetRange{topic: "orders"})
	for offset := range int64(1000) {
		w.OnAnomaly(anomalyAt(rcconsumer.AnomalyKindUnmarked, offset, 0))
	}
	w.OnAnomaly(anomalyAt(rcconsumer.AnomalyKindLeaked, 1000, 1001))
	w.advance("orders", 0, 1002, 1002)
	report := finalReport(t, &w)
	require.Contains(t, report, "printed aborted")
	require.Equal(t, maxWrongVerdicts, strings.Count(report, "output may be wrong"))
}

func TestUnmarkedTransactionWarnsOnlyIfItWasRead(t *testing.T) {
	for passed, want := range map[int64]string{5: "^$", 6: "orders/0 at offset 5"} {
		var w wrongVerdicts
		w.begin(offsetRange{topic: "orders"})
		w.OnAnomaly(anomalyAt(rcconsumer.AnomalyKindUnmarked, 5, 0))
		w.advance("orders", 0, 0, passed)
		var stderr strings.Builder
		require.NoError(t, w.finish(cli.NewApp(nil, nil, &stderr)))
		require.Regexp(t, want, stderr.String())
	}
}
