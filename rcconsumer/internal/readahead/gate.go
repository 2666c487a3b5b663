package readahead

import (
	"math"
	"time"

	"example.com/readcommitted/rcconsumer/internal/backoff"
)

// Sample is a response with a backlog on the ordinary connection.
type Sample struct {
	Bytes int64
	Took  time.Duration
	// UnderWindow is set by Gate.Start if a TCP window would explain the speed.
	UnderWindow bool
}

// rate returns bytes per second.
func (s Sample) rate() float64 { return float64(s.Bytes) / max(1e-9, s.Took.Seconds()) }

// Demand describes the application since the latest Sample.
type Demand struct {
	Elapsed    time.Duration
	Waited     time.Duration // the part of Elapsed in which it waited for records
	Backlog    int64         // the bytes left in the partitions that have no records buffered
	BatchBytes int64         // their largest mean batch size
}

// Waits reports whether the network limits the application.
func (d Demand) Waits() bool {
	return d.Waited > 0 && d.Waited.Seconds() >= minWaitedShare*d.Elapsed.Seconds()
}

// Outcome says why a run has ended.
type Outcome uint8

// The outcomes.
const (
	Finished Outcome = iota // no partition is left
	NoGain                  // the ordinary connection is about as fast, or cheaper
	Idle                    // the application has stopped polling, or memory has run out
	Failed                  // a response was late or lost
	Refused                 // the broker returned no data
	GaveWay                 // the connections were closed, or a quota was reached
)

func (o Outcome) String() string {
	return [...]string{"finished", "no gain", "idle", "failed", "refused", "gave way"}[o]
}

const (
	// minWaitedShare is the share of its time that the application must wait.
	minWaitedShare = 0.25
	// minRemaining is the shortest time for the backlog that is worth a run.
	minRemaining = 50 * time.Millisecond
	// creditDivisor is the number of consumed bytes that earn one byte of credit.
	creditDivisor = 16
	// sustainedRanges is the size of a run after which earlier setbacks are forgotten.
	sustainedRanges = 32

	// The wait after a setback doubles from one of these to maxBackoff.
	briefBackoff = 2 * time.Second
	otherBackoff = 10 * time.Second
	maxBackoff   = 5 * time.Minute
)

// Gate decides when to read ahead from one broker. The zero value is ready for use. It is
// not safe for concurrent use.
type Gate struct {
	// recent holds the latest two samples since the previous run; the second is the newer.
	recent [2]Sample
	// lost is how much longer the recent samples took than at localRate. It is within [0, 2*minLost].
	lost time.Duration
	// responses counts the large responses, up to 2.
	responses int
	// debt is the cached bytes that runs have dropped, less the credit earned since. A window
	// is no larger than what is left of maxDebt, so that debt stays below it.
	debt int64

	notBefore time.Time
	setbacks  int // consecutive runs that did not finish
	refusals  int // those of them that were Refused
}

// A nearby broker must lose minLost against localRate, in bytes per second. At that rate the CPU is
// the limit, and a run would only add connections and memory.
const (
	localRate = 500e6
	minLost   = 100 * time.Millisecond
)

// Observe records a response on the ordinary connection.
func (g *Gate) Observe(s Sample) {
	g.recent = [2]Sample{g.recent[1], s}
	excess := s.Took - time.Duration(float64(s.Bytes)/localRate*float64(time.Second))
	excess = min(excess, minLost/2) // a single slow response may be due to a login or a pause
	g.lost = min(max(0, g.lost+excess), 2*minLost)
}

// Baseline returns the speed of the ordinary connection. It takes the faster of two samples,
// because one may include connecting and TCP's slow start.
func (g *Gate) Baseline() Sample {
	if g.recent[0].rate() > g.recent[1].rate() {
		return g.recent[0]
	}
	return g.recent[1]
}

// Start returns the pace of a run that wants some connections, of which at least one is open.
func (g *Gate) Start(connections, open int, roundTrip time.Duration, now time.Time) *Pace {
	base := g.Baseline()
	base.UnderWindow = g.underWindow(roundTrip)
	return NewPace(base, connections, open, now)
}

// Counted records a large response on the ordinary connection, whether or not it is a sample.
func (g *Gate) Counted() { g.responses = min(2, g.responses+1) }

// Evidence that a TCP window limits the ordinary connection.
const (
	minRoundTrip = 1500 * time.Microsecond
	// A window of 35 to 350 kB takes this many round trips per MiB.
	minRoundTripsPerMiB, maxRoundTripsPerMiB = 3, 30
)

// ResponseLimit returns the size limit of an ordinary response for many partitions.
func (g *Gate) ResponseLimit(l Limits, roundTrip time.Duration, running bool) int64 {
	// A run can take partitions over only between two responses, and under a TCP window one may take many seconds. So
	// the first two from a distant broker, and those during a run, are limited to about a second, which costs nothing
	// there.
	if roundTrip < minRoundTrip || (g.responses == 2 && !running) {
		return math.MaxInt32
	}
	if g.responses == 0 {
		// The link's speed is not known yet, so the first response is only large enough to measure it.
		return l.MinBacklog()
	}
	if !g.underWindow(roundTrip) {
		// The broker is only slow to respond, and each further request would cost its latency.
		return math.MaxInt32
	}
	return max(l.MinBacklog(), int64(min(math.MaxInt32, g.recent[1].rate())))
}

// underWindow reports whether a TCP window would explain the latest sample.
func (g *Gate) underWindow(roundTrip time.Duration) bool {
	roundTripsPerMiB := (1 << 20) / (g.recent[1].rate() * roundTrip.Seconds())
	return roundTrip >= minRoundTrip && roundTripsPerMiB >= minRoundTripsPerMiB && roundTripsPerMiB <= maxRoundTripsPerMiB
}

// Promising reports whether a run could be faster than the ordinary connection.
func (g *Gate) Promising(l Limits, roundTrip time.Duration) bool {
	if roundTrip < minRoundTrip && g.lost < minLost {
		// Beside a fast nearby broker, the CPU is the limit.
		return false
	}

	// Without a TCP window, a response takes about as long whatever its size. A run then gains only if a round of its
	// ranges is larger than one ordinary response.
	round := min(int64(l.Connections)*l.Range, l.Window)
	return g.underWindow(roundTrip) || float64(round) >= minGain*float64(g.recent[1].Bytes)
}

// Consumed earns credit.
func (g *Gate) Consumed(bytes int64) { g.debt = max(0, g.debt-bytes/creditDivisor) }

// Dropped records cached or requested bytes that a seek or a failure has made useless.
func (g *Gate) Dropped(bytes int64) { g.debt += bytes }

// Limit returns what earlier runs have left of l.
func (g *Gate) Limit(l Limits) Limits {
	l.Connections = max(min(2, l.Connections), l.Connections>>g.refusals)
	return l.Within(max(0, maxDebt(l)-g.debt))
}

// Open reports whether a run may start.
func (g *Gate) Open(l Limits, now time.Time) bool {
	return !now.Before(g.notBefore) && maxDebt(l)-g.debt >= l.Window/4
}

// maxDebt lets a run start again after a single seek has dropped a full window.
func maxDebt(l Limits) int64 { return l.Window + l.Window/2 }

// Connections returns the connections with which to start a run, or 0.
func (g *Gate) Connections(l Limits, d Demand, now time.Time) int {
	base := g.Baseline()
	worthwhile := d.Backlog >= l.minRun() && float64(d.Backlog) >= base.rate()*minRemaining.Seconds()
	if !g.Open(l, now) || !d.Waits() || !worthwhile {
		return 0
	}
	busy := max(time.Nanosecond, d.Elapsed-d.Waited)
	demanded := max(2, math.Ceil(2*g.recent[1].Took.Seconds()/busy.Seconds()))
	// On a full link, the first round must not delay records for much longer than maxRound.
	affordable := math.Round(base.rate() * horizon(base).Seconds() / float64(max(l.MinRange(), d.BatchBytes)))
	if affordable < 2 {
		// A single extra connection is no faster than the ordinary one.
		return 0
	}
	return int(min(demanded, affordable, float64(g.Limit(l).Connections)))
}

// Affordable reports whether a run is worthwhile if a quota has the given bytes per second to spare.
func (g *Gate) Affordable(spare float64) bool { return spare >= g.Baseline().rate() }

// End records a run that has delivered the given bytes.
func (g *Gate) End(l Limits, o Outcome, delivered int64, now time.Time) {
	g.recent = [2]Sample{}
	if o == Finished && delivered < l.minRun()/2 {
		// The backlog was far smaller than its estimate. Without a wait, such runs would follow each other.
		o = NoGain
	}
	if o == Finished || delivered >= sustainedRanges*l.Range {
		// Read-ahead has paid here, so occasional failures must not add up to a wait of minutes.
		g.setbacks = 0
	}
	delay := otherBackoff
	switch o {
	case Finished:
		g.refusals = 0
		return
	case GaveWay: // package neighbour decides when to go on
		return
	case Idle, Failed:
		// Neither shows that read-ahead is useless on this link, so the next run may follow soon.
		delay = briefBackoff
	case Refused:
		// The broker may be overloaded by parallel reads, so each refusal halves the next run's connections.
		g.refusals = min(g.refusals+1, 8)
	case NoGain:
	}
	g.setbacks++
	g.notBefore = now.Add(backoff.Exponential(g.setbacks, delay, maxBackoff))
}
