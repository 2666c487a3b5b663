package rcconsumer

import (
	"io"
	"log"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/rcconsumer/internal/partition"
)

// The test is not parallel, because it takes the default logger's output.
func TestDefaultLogLimitsEachSubjectApart(t *testing.T) {
	defer log.SetOutput(log.Writer())
	var output strings.Builder
	log.SetOutput(&output)
	report := func(r *reporter) {
		for id := range int32(500) {
			r.anomaly(Anomaly{Kind: AnomalyKindLeaked, MarkerOffset: 1})
			r.anomaly(Anomaly{Kind: AnomalyKindUnmarked})
			r.missingMarker(Anomaly{Detail: "gone"})
			r.loss(partition.Key{Topic: "t", Partition: id}, partition.Loss{Cause: partition.LossDeleted, First: 3, End: 50})
		}
		r.losses.swapClusterID("primary")
		r.observeCluster(&kmsg.MetadataResponse{ClusterID: new("mirror")})
	}
	bubble.Test(t, func(t *testing.T) {
		report(&reporter{cfg: &config{logger: kgo.BasicLogger(io.Discard, kgo.LogLevelNone, nil)}})
		report(&reporter{cfg: &config{ownOptions: ownOptions{slog: slog.New(slog.DiscardHandler)}}})
		require.Empty(t, output.String())

		r := &reporter{cfg: &config{}}
		for range 2 {
			output.Reset()
			report(r)
			for text, lines := range map[string]int{"kind=leaked": 1, "kind=unmarked": 100, "loss=deleted": 100, "loss=cluster_changed": 1, "detail=gone": 10, "lines are dropped": 4} {
				require.Equal(t, lines, strings.Count(output.String(), text), text)
			}
			time.Sleep(defaultLogInterval)
		}
		events, _ := r.losses.snapshot()
		require.EqualValues(t, 1000, events[LossDeleted])
	})
}
