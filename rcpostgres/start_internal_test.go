package rcpostgres

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kgovalue"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

func TestScoutLogsOnlyToTheApplicationsLogger(t *testing.T) {
	for want, opts := range map[kgo.LogLevel][]kgo.Opt{
		kgo.LogLevelNone: nil,
		kgo.LogLevelInfo: {kgo.WithLogger(kgo.BasicLogger(io.Discard, kgo.LogLevelInfo, nil))},
	} {
		values, err := rcconsumer.ReadOpts(opts...)
		require.NoError(t, err)
		sink := &Sink{settings: settings{opts: opts, values: values}}
		scout, err := rcconsumer.ReadOpts(sink.scoutOptions()...)
		require.NoError(t, err)
		logger := kgovalue.WithLogger.Of(scout)
		require.NotNil(t, logger, "without one, it would use slog.Default")
		require.Equal(t, want, logger.Level())
	}
}

func TestCountersOutlastAWorker(t *testing.T) {
	earlier := rcworker.Stats{Failures: 1, Calls: 3, Seconds: 1.5}
	s := &Sink{status: status{stats: earlier}}
	s.status.retireWorker()
	require.Equal(t, earlier, s.Stats())
}
