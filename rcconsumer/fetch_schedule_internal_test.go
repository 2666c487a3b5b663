package rcconsumer

import (
	"io"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/partition"
)

func TestScheduleAllocatesNothingWithoutTheDebugLog(t *testing.T) {
	for _, logger := range []kgo.Opt{
		kgo.WithLogger(kgo.BasicLogger(io.Discard, kgo.LogLevelInfo, nil)), WithSlog(slog.New(slog.NewTextHandler(io.Discard, nil))),
	} {
		cfg, err := readConfig([]kgo.Opt{logger})
		require.NoError(t, err)
		f := newFetcher(newConsumer(cfg), 1000)
		require.Zero(t, testing.AllocsPerRun(100, func() {
			f.schedule.Observe(f.snapshot(time.Now()))
			req := f.schedule.Shape(1 << 20)
			f.reasonLog.request(f.c.report, f.id, &req)
			f.reasonLog.wait(f.c.report, f.id, fetchsched.AwaitBudget())
		}))
	}
}

// On a real clock, handling a response takes time. The turns are assigned when the schedule's delay ends.
func TestLinkIsUpOnceTheScheduleHasWaitedOutAThrottle(t *testing.T) {
	cfg, err := readConfig(nil)
	require.NoError(t, err)
	f := newFetcher(newConsumer(cfg), 1)
	const throttle = 50 * time.Millisecond
	receivedAt := time.Now().Add(-5 * time.Millisecond)
	f.handleThrottle(throttle, receivedAt)
	require.Equal(t, partition.LinkThrottled, f.Link(receivedAt.Add(throttle-1)))
	require.Equal(t, partition.LinkUp, f.Link(receivedAt.Add(throttle)))
}
