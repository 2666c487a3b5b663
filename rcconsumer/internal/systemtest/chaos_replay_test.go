package systemtest

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/neighbour"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// replayOffsets is how far a replayReader seeks back: about thirty ranges.
const replayOffsets = 1500

// replayReader is a distant consumer that seeks back whenever it has caught up. So it always
// has a backlog, and the faults meet its read-ahead.
type replayReader struct {
	*directReader
	ahead rctest.AheadRuns
	// furthest has the position of each partition at its latest seek.
	furthest [chaosPartitions]atomic.Int64
}

func (x *chaos) startReplay() *replayReader {
	link := testnet.NewLink((&net.Dialer{Timeout: 10 * time.Second}).DialContext)
	link.SetShape(testnet.Shape{RoundTrip: 80 * time.Millisecond})
	r := &replayReader{directReader: x.newDirect("read-ahead")}
	logger := slog.New(slog.NewMultiHandler(slog.NewTextHandler(&r.logTail, nil), r.ahead.Handler()))
	process := &neighbour.Process{LoginInterval: time.Millisecond} // a replay lasts about two seconds
	r.connect(link.Option(), process.Option(), rcconsumer.WithSlog(logger), kgo.FetchMaxPartitionBytes(8_000), rcconsumer.ReadAheadConnections(8))
	r.start(func(ctx context.Context) {
		r.record(ctx, r.c.PollFetches(ctx))
		for p := range int32(chaosPartitions) {
			r.replayIfCaughtUp(p)
		}
	})
	return r
}

func (r *replayReader) replayIfCaughtUp(p int32) {
	pos, _ := r.c.Position(r.x.topic, p)
	if !pos.CaughtUp() || pos.Next <= r.furthest[p].Load() {
		return
	}
	r.furthest[p].Store(pos.Next)
	start := max(0, pos.Next-replayOffsets)
	r.got[p] = append(r.got[p], assignmentRun{member: r.label, start: start})
	r.c.SetOffsets(map[string]map[int32]kgo.EpochOffset{r.x.topic: {p: {Epoch: -1, Offset: start}}})
}

// next returns the furthest position, because a replay is no stall.
func (r *replayReader) next(partition int32) int64 {
	return max(r.directReader.next(partition), r.furthest[partition].Load())
}

// waitForRun waits until a run has delivered ranges, and returns the number of such runs.
func (r *replayReader) waitForRun() int64 {
	r.x.waitFor("a run of read-ahead", time.Minute, func(context.Context) (string, bool) {
		return r.recentLog(), r.ahead.Count() > 0
	})
	return r.ahead.Count()
}

// checkReadAhead requires more runs that delivered ranges than before the faults.
func (r *replayReader) checkReadAhead(before int64) {
	runs := r.ahead.Count() - before
	r.x.t.Logf("read-ahead: %d runs during the faults; %d bytes in all runs", runs, r.ahead.Bytes())
	if runs == 0 {
		r.x.errorf("read-ahead delivered no range during the faults")
	}
}
