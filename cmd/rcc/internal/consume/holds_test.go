package consume

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/rcconsumer"
)

var errHeld = &rcconsumer.AnomalyError{Anomaly: rcconsumer.Anomaly{
	Kind: rcconsumer.AnomalyKindUndecidable, Topic: "orders", Partition: 1, Offset: 2, ProducerID: 7, Detail: "TrustAbortedList skips this check",
}}

// heldSource holds partition 1 from its first poll on. Its script is that of partition 0.
type heldSource struct {
	fakeSource
	polled bool
}

func (s *heldSource) PollRecords(ctx context.Context, limit int) kgo.Fetches {
	if s.polled {
		return s.fakeSource.PollRecords(ctx, limit)
	}
	s.polled = true
	return kgo.Fetches{{Topics: []kgo.FetchTopic{{Topic: "orders", Partitions: []kgo.FetchPartition{{Partition: 1, Err: errHeld}}}}}}
}

func (s *heldSource) Position(topic string, partition int32) (rcconsumer.Position, bool) {
	if partition == 1 {
		return rcconsumer.Position{Next: 2, LastStableOffset: 9, HighWatermark: 9, Hold: errHeld}, true
	}
	return s.fakeSource.Position(topic, partition)
}

// readBesideAHold reads both partitions, of which partition 0 has three records, and interrupts that after d.
func readBesideAHold(t *testing.T, until int64, d time.Duration, quiet bool) (stdout, stderr string, code int) {
	var out, errs strings.Builder
	bubble.Test(t, func(t *testing.T) {
		src := &heldSource{fakeSource: fakeSource{polls: []fakePoll{{offsets: []int64{0}, next: 1, stable: 3}, {offsets: []int64{1, 2}, next: 3, stable: 3}}}}
		ranges := []offsetRange{{topic: "orders", until: until}, {topic: "orders", partition: 1, until: until}}
		a := cli.NewApp(nil, io.Discard, &errs)
		a.Quiet = quiet
		ctx, cancel := context.WithCancel(t.Context())
		defer time.AfterFunc(d, cancel).Stop()
		code = a.Exit(ctx, readAll(ctx, a, newReader(src, ranges, byOffset, &out, 0), nil))
	})
	return out.String(), errs.String(), code
}

const holdReport = "rcc: orders/1 is held at offset 2, where a transaction of producer 7 has no marker: --trust-aborted-list skips this check\n"

func TestTailReportsAHoldAtOnceAndEachMinute(t *testing.T) {
	for d, reports := range map[time.Duration]int{time.Millisecond: 1, 59 * time.Second: 1, 61 * time.Second: 2, 181 * time.Second: 4} {
		stdout, stderr, code := readBesideAHold(t, noEnd, d, true)
		require.Equal(t, cli.ExitInterrupted, code)
		require.Equal(t, "0 1 2 ", stdout)
		require.Equal(t, reports, strings.Count(stderr, holdReport), "after %s: %s", d, stderr)
	}
}

func TestBoundedReadFinishesThePartitionsBesideAHold(t *testing.T) {
	stdout, stderr, code := readBesideAHold(t, 3, time.Hour, false)
	require.Equal(t, cli.ExitUndecided, code)
	require.Equal(t, "0 1 2 ", stdout)
	require.Equal(t, 1, strings.Count(stderr, holdReport), stderr)
	require.Regexp(t, `orders/1: .*1 partition HELD`, stderr)
	require.Contains(t, stderr, "orders/1 was not read to its end, because it is held at offset 2")
}

func TestHoldAtTheEndOfARangeIsNoFailure(t *testing.T) {
	stdout, stderr, code := readBesideAHold(t, 2, time.Hour, true)
	require.Equal(t, cli.ExitOK, code)
	require.Equal(t, "0 1 ", stdout)
	require.Empty(t, stderr)
}
