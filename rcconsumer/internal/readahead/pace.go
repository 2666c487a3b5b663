package readahead

import (
	"math"
	"time"
)

const (
	// The bytes in flight are those that the measured rate carries in roundGrowth times the
	// duration of an ordinary response, or in maxRound if that is less. This bounds the wait
	// for records if the link turns out to be full.
	roundGrowth = 4
	maxRound    = 2 * time.Second

	// minGain is the lowest speed, relative to the ordinary connection, at which a run goes on.
	minGain = 1.2
	// A run gets more connections if each reaches this share of the speed of one alone.
	unsaturatedShare = 0.7
	// A review of the connections uses the best of at least this many rounds and this much time.
	reviewRounds   = 2
	reviewInterval = 250 * time.Millisecond

	// A response is late after lateFactor times its expected duration, plus lateGrace.
	lateFactor = 1.25
	lateGrace  = 750 * time.Millisecond

	// A run ends if it has fetched over 1/maxOverlapDivisor of its bytes twice.
	maxOverlapDivisor = 4
)

// horizon returns the time that a round may take.
func horizon(base Sample) time.Duration { return min(maxRound, roundGrowth*base.Took) }

// Pace adapts one run to the link and the application. It measures in rounds of one response
// per connection. It is not safe for concurrent use.
type Pace struct {
	base        Sample
	connections int     // wanted; at least 1
	open        int     // the connections that exist; at least 1
	rate        float64 // bytes per second in the latest round; never below that of base
	fastest     float64 // bytes per second of one request, in the best round
	spent       bool    // see Spent; never cleared

	measured  bool // a round has ended
	inFlight  int
	changedAt time.Time // of inFlight
	round     round
	review    review

	delivered, overlap int64
}

// round holds the measurements since the previous round ended.
type round struct {
	began     time.Time
	offered   int // the connections that were open then
	responses int
	total     Sample        // of the responses
	load      time.Duration // the requests in flight, integrated over time
}

// rate returns the speed of one request times the mean number in flight. Unlike the bytes
// received per second, it does not depend on where the round cuts the responses.
func (r *round) rate(now time.Time) float64 {
	return r.total.rate() * r.load.Seconds() / max(1e-9, now.Sub(r.began).Seconds())
}

// review holds the rounds since the previous review.
type review struct {
	began  time.Time
	rounds int
	// The highest values:
	rate   float64
	filled float64 // the connections that would carry the rate if none slowed another
}

// NewPace starts a run that wants some connections, of which at least one is open. base is the
// speed of the ordinary connection.
func NewPace(base Sample, connections, open int, now time.Time) *Pace {
	return &Pace{
		base: base, connections: connections, open: open, rate: base.rate(), changedAt: now,
		round: round{began: now, offered: open}, review: review{began: now},
	}
}

// SetOpen records the number of connections. They open one after another, so there may be
// fewer than the allowance.
func (p *Pace) SetOpen(n int) { p.open = max(1, n) }

// used returns the connections that take part in a round.
func (p *Pace) used() int { return min(p.connections, p.open) }

// Allowance is what a run may use for now.
type Allowance struct {
	Connections int
	Range       int64 // bytes per request
	// VaryingRange replaces Range where Plan.Varies.
	VaryingRange int64
	InFlight     int64 // no request is sent while this many bytes are in flight
	Window       int64 // bytes in flight, cached, or waiting for polls
}

// Allow returns the allowance within l.
func (p *Pace) Allow(l Limits) Allowance {
	connections := max(1, min(p.connections, l.Connections))
	carried := int64(min(maxEstimate, p.rate*horizon(p.base).Seconds()))
	// One more range must fit into the window, so that a connection need not wait for a poll.
	full := min(int64(connections)*l.Range, l.Window*int64(connections)/int64(connections+1))
	inFlight := min(carried, full)
	size := max(l.MinRange(), inFlight/int64(connections))
	varying := max(l.MinRange(), size/3) // so that the ranges behind a gap do not fill the window
	if !p.base.UnderWindow {
		// Each request costs the broker's latency, so small ones would gain nothing.
		size = max(size, min(inFlight/int64(p.used()), full/int64(connections)))
		varying = size
	}
	return Allowance{
		Connections: connections, Range: size, VaryingRange: varying, InFlight: max(size, inFlight),
		Window: min(l.Window, 2*inFlight+3*l.Range),
	}
}

// Timeout returns the time after which a response of the given size is late.
func (p *Pace) Timeout(a Allowance, size int64) time.Duration {
	shared := float64(max(a.InFlight, size)) / p.rate
	alone := float64(size) / p.base.rate()
	return time.Duration(lateFactor*max(shared, alone)*float64(time.Second)) + lateGrace
}

// AwaitsFirstRound reports whether all requests of the first round have been sent. They are
// small, so the next ones wait for the result.
func (p *Pace) AwaitsFirstRound() bool {
	return !p.measured && p.inFlight > 0 && p.inFlight+p.round.responses >= p.used()
}

// HeldBack records that a quota keeps the run from sending. If the ordinary connection would have
// fetched a range meanwhile, the run is spent, and HeldBack returns false.
func (p *Pace) HeldBack(l Limits, now time.Time) (mayWait bool) {
	idle := now.Sub(p.changedAt)
	p.spent = p.spent || (p.inFlight == 0 && idle.Seconds()*p.base.rate() >= float64(l.Range))
	return !p.spent
}

// Sent records a request.
func (p *Pace) Sent(now time.Time) {
	p.integrate(now)
	p.inFlight++
}

// Received records the response to a request.
func (p *Pace) Received(l Limits, s Sample, now time.Time) {
	p.integrate(now)
	p.inFlight--
	p.round.responses++
	p.round.total.Bytes += s.Bytes
	p.round.total.Took += s.Took
	if p.round.responses >= min(p.used(), l.Connections) {
		p.endRound(l, now)
	}
}

func (p *Pace) integrate(now time.Time) {
	p.round.load += time.Duration(p.inFlight) * now.Sub(p.changedAt)
	p.changedAt = now
}

func (p *Pace) endRound(l Limits, now time.Time) {
	rate := p.round.rate(now)
	// An ordinary response for many partitions can outdo a connection that fetches ranges.
	alone := min(p.base.rate(), float64(l.Range)/max(1e-9, p.base.Took.Seconds()))
	p.fastest = max(p.fastest, p.round.total.rate())
	filled := rate / max(alone, min(p.fastest, p.base.rate()))
	offered := min(p.round.offered, p.used())
	p.round = round{began: now, offered: p.open}
	p.measured = true
	p.rate = max(rate, p.base.rate())
	unsaturated := filled >= unsaturatedShare*float64(offered)
	if unsaturated && offered < p.connections {
		// The link has room, and some connections have yet to open. A review now could end the run for a low gain that
		// they would raise.
		p.review = review{began: now}
		return
	}
	if unsaturated {
		// The connections hardly slow each other, so the link can carry more.
		p.connections = max(1, min(roundGrowth*p.connections, l.Connections))
	}

	p.review.rounds++
	p.review.rate = max(p.review.rate, rate)
	p.review.filled = max(p.review.filled, filled)
	if p.review.rounds < reviewRounds || now.Sub(p.review.began) < reviewInterval {
		// One slow round may be due to a pause of the broker or the application, and must not end the run.
		return
	}
	useful := math.Ceil(1.25*p.review.filled) + 1 // the spare ones find a link that has become faster
	p.connections = int(min(float64(p.connections), useful))
	p.spent = p.spent || p.review.rate < minGain*p.base.rate()
	p.review = review{began: now}
}

// Used records the bytes of a cached range that were new, and those that were not.
func (p *Pace) Used(l Limits, fresh, overlap int64) {
	p.delivered += fresh
	p.overlap += overlap
	p.spent = p.spent || p.overlap > l.Window+p.delivered/maxOverlapDivisor
}

// Delivered returns the new bytes of all ranges.
func (p *Pace) Delivered() int64 { return p.delivered }

// Spent reports whether the run costs more than it gains. It then only fills its gaps.
func (p *Pace) Spent() bool { return p.spent }
