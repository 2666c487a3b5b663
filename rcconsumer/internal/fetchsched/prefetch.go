package fetchsched

import "time"

// A small PrefetchBytes saves memory, but a fast application beside a nearby broker then spends much of its time
// waiting for small responses. It earns larger ones with that wait. They would only cost memory if the application
// is slow, idle, or fast only in bursts. And they would delay live partitions, or all others on a slow link.

const (
	// An application earns the time that it waits beyond one part in waitDivisor of all time.
	waitDivisor = 32
	// The prefetch grows once it has earned earnedToGrow. maxEarned bounds both credit and debt.
	earnedToGrow = 25 * time.Millisecond
	maxEarned    = 50 * time.Millisecond
	// maxGrownResponse is how long a larger response may take.
	maxGrownResponse = 20 * time.Millisecond
	// minGrownPartitionBytes keeps the truncated batches a small part of a larger response.
	minGrownPartitionBytes = 256 << 10
)

// prefetchGrowth measures how much the application waits for one broker's backlog.
type prefetchGrowth struct {
	earned time.Duration
	at     time.Time // the end of the latest response, or zero
}

// WantedPrefetch returns the bytes by which the next response should exceed its share of PrefetchBytes, or 0.
// The fetcher passes them in Snapshot.ExtraPrefetchBytes if the process has them to spare.
func (s *Schedule) WantedPrefetch(snap *Snapshot) int64 {
	busy := snap.Now.Sub(s.growth.at) >= slowAfter
	if s.growth.earned < earnedToGrow || busy || s.plan.HasLive() {
		return 0
	}
	return max(0, snap.shareOf(snap.MaxPrefetchBytes)-snap.shareOf(snap.PrefetchBytes))
}

// record follows a response for AllPartitions. grownBytes is the size of a larger one.
func (g *prefetchGrowth) record(r *Result, grownBytes int64) {
	took := r.EndedAt.Sub(r.SentAt)
	elapsed := took
	if !g.at.IsZero() {
		elapsed = r.EndedAt.Sub(g.at)
	}
	switch {
	case took > maxGrownResponse, elapsed-took >= slowAfter:
		g.earned = min(g.earned, 0)
	case took.Seconds()*float64(grownBytes) <= maxGrownResponse.Seconds()*float64(r.Bytes):
		g.earned += r.Awaited
	}
	g.earned = clamp(g.earned-elapsed/waitDivisor, -maxEarned, maxEarned)
	g.at = r.EndedAt
}
