package readahead_test

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/rcconsumer/internal/readahead"
)

const ms = time.Millisecond

var (
	defaults = readahead.NewLimits(8, 50*miB, 50*miB)
	start    = time.Unix(1_000_000, 0)
	eager    = readahead.Demand{Elapsed: 20 * ms, Waited: 19 * ms, Backlog: 100 * miB, BatchBytes: 100 * kiB}
)

func gateAfter(took time.Duration) *readahead.Gate {
	g := new(readahead.Gate)
	g.Observe(readahead.Sample{Bytes: miB, Took: took})
	return g
}

func TestLimits(t *testing.T) {
	require.Equal(t, readahead.Limits{Connections: 8, Range: 2 * miB, Request: 50 * miB, Window: 16 * miB}, defaults)
	require.EqualValues(t, 32*miB, readahead.NewLimits(32, 50*miB, 50*miB).Window)
	require.Equal(t, readahead.Limits{Connections: 8, Range: 100, Request: 100, Window: 800}, readahead.NewLimits(8, 100, miB))
	require.Equal(t, 3, defaults.Within(3*miB).Connections)
	require.False(t, defaults.Within(miB-1).Enabled())
	require.False(t, readahead.NewLimits(0, miB, miB).Enabled())
}

func TestGateStartsARunThatIsEarned(t *testing.T) {
	with := func(change func(*readahead.Demand)) readahead.Demand {
		d := eager
		change(&d)
		return d
	}
	for name, test := range map[string]struct {
		took   time.Duration // for 1 MiB
		demand readahead.Demand
		want   int
	}{
		"a fast application":      {150 * ms, eager, 8},
		"one that waits for half": {150 * ms, readahead.Demand{Elapsed: 150 * ms, Waited: 75 * ms, Backlog: 100 * miB}, 4},
		"one that hardly waits":   {150 * ms, with(func(d *readahead.Demand) { d.Waited = 4 * ms }), 0},
		"a small backlog":         {150 * ms, with(func(d *readahead.Demand) { d.Backlog = 7 * miB }), 0},
		"one that is over soon":   {ms, with(func(d *readahead.Demand) { d.Backlog = 40 * miB }), 0},
		"a slow link":             {2 * time.Second, eager, 4},
		"a very slow link":        {6 * time.Second, eager, 0},
		"large batches on one":    {2 * time.Second, with(func(d *readahead.Demand) { d.BatchBytes = miB }), 0},
	} {
		require.Equal(t, test.want, gateAfter(test.took).Connections(defaults, test.demand, start), name)
	}
}

func TestGateWaitsAfterASetback(t *testing.T) {
	type run struct {
		outcome   readahead.Outcome
		delivered int64
	}
	for name, test := range map[string]struct {
		runs        []run
		hold        time.Duration
		connections int
	}{
		"finished":            {[]run{{readahead.Finished, 10 * miB}}, 0, 8},
		"finished at once":    {[]run{{readahead.Finished, miB}}, 10 * time.Second, 8},
		"failed":              {[]run{{readahead.Failed, 0}}, 2 * time.Second, 8},
		"gave way":            {[]run{{readahead.GaveWay, 0}}, 0, 8},
		"idle":                {[]run{{readahead.Idle, 0}}, 2 * time.Second, 8},
		"no gain three times": {[]run{{readahead.NoGain, 0}, {readahead.NoGain, 0}, {readahead.NoGain, 0}}, 40 * time.Second, 8},
		"after a long run":    {[]run{{readahead.Failed, 0}, {readahead.Failed, 100 * miB}}, 2 * time.Second, 8},
		"refused":             {[]run{{readahead.Refused, 0}}, 10 * time.Second, 4},
		"refused three times": {[]run{{readahead.Refused, 0}, {readahead.Refused, 0}, {readahead.Refused, 0}}, 40 * time.Second, 2},
		"refused in the past": {[]run{{readahead.Refused, 0}, {readahead.Finished, 10 * miB}}, 10 * time.Second, 8},
	} {
		g := gateAfter(150 * ms)
		for _, r := range test.runs {
			g.End(defaults, r.outcome, r.delivered, start)
		}
		g.Observe(readahead.Sample{Bytes: miB, Took: 150 * ms})
		require.Equal(t, test.hold == 0, g.Open(defaults, start.Add(test.hold-1)), name)
		require.Equal(t, test.connections, g.Connections(defaults, eager, start.Add(test.hold)), name)
	}
}

func TestRunIsAffordableOnlyIfItCanDoubleTheRate(t *testing.T) {
	g := gateAfter(time.Second)
	require.False(t, g.Affordable(0.9*miB))
	require.True(t, g.Affordable(1.1*miB))
}

func TestDroppedBytesShrinkTheWindow(t *testing.T) {
	g := gateAfter(150 * ms)
	g.Dropped(defaults.Window)
	require.True(t, g.Open(defaults, start))
	left := g.Limit(defaults).Window
	require.Equal(t, defaults.Window/2, left)
	g.Dropped(left)
	require.False(t, g.Open(defaults, start))
	g.Consumed(16 * defaults.Window / 4)
	require.True(t, g.Open(defaults, start))
}

func TestOrdinaryResponsesAreLimitedOnlyUnderATCPWindow(t *testing.T) {
	const none = math.MaxInt32
	for name, test := range map[string]struct {
		roundTrip time.Duration
		took      []time.Duration // of the earlier responses, of 1 MiB each
		running   bool
		want      int64
	}{
		"the first":                {20 * ms, nil, false, miB},
		"the first, nearby":        {ms / 2, nil, false, none},
		"the second":               {20 * ms, []time.Duration{125 * ms}, false, 8 * miB},
		"the second, far away":     {200 * ms, []time.Duration{2000 * ms}, false, miB},
		"no window":                {100 * ms, []time.Duration{200 * ms}, false, none},
		"a slow broker":            {20 * ms, []time.Duration{1000 * ms}, false, none},
		"the third":                {20 * ms, []time.Duration{125 * ms, 125 * ms}, false, none},
		"during a run":             {20 * ms, []time.Duration{125 * ms, 125 * ms}, true, 8 * miB},
		"the same, without window": {20 * ms, []time.Duration{40 * ms, 20 * ms}, true, none},
	} {
		var g readahead.Gate
		for _, took := range test.took {
			g.Counted()
			g.Observe(readahead.Sample{Bytes: miB, Took: took})
		}
		require.Equal(t, test.want, g.ResponseLimit(defaults, test.roundTrip, test.running), name)
	}

	var g readahead.Gate
	g.Counted() // its partitions have all caught up
	require.EqualValues(t, none, g.ResponseLimit(defaults, 20*ms, false))
}

func TestRunIsNotPromisingBesideLargeResponses(t *testing.T) {
	for name, test := range map[string]struct {
		sample readahead.Sample
		want   bool
	}{
		"12 partitions": {readahead.Sample{Bytes: 12 * miB, Took: 30 * ms}, true},
		"30 partitions": {readahead.Sample{Bytes: 30 * miB, Took: 30 * ms}, false},
		"a TCP window":  {readahead.Sample{Bytes: 30 * miB, Took: 4500 * ms}, true},
	} {
		var g readahead.Gate
		g.Observe(test.sample)
		require.Equal(t, test.want, g.Promising(defaults, 20*ms), name)
	}
}

func TestNearbyBrokerMustBeSlowOnAverage(t *testing.T) {
	fast := slices.Repeat([]time.Duration{ms}, 100)
	pause := []time.Duration{time.Second}
	for name, test := range map[string]struct {
		took []time.Duration
		want bool
	}{
		"one pause":            {pause, false},
		"rare pauses":          {slices.Concat(pause, fast, pause, fast, pause), false},
		"every fourth is slow": {slices.Repeat([]time.Duration{100 * ms, ms, ms, ms}, 3), true},
		"350 MB/s":             {slices.Repeat([]time.Duration{3 * ms}, 120), true},
		"fast again":           {slices.Concat(slices.Repeat(pause, 100), fast), false},
	} {
		var g readahead.Gate
		for _, took := range test.took {
			g.Observe(readahead.Sample{Bytes: miB, Took: took})
		}
		require.Equal(t, test.want, g.Promising(defaults, ms), name)
		require.True(t, g.Promising(defaults, 2*ms), name)
	}
}

// link is the MiB per second of each connection, and of all.
type link struct{ each, total float64 }

// runRounds sends full rounds over l, and returns the longest.
func runRounds(p *readahead.Pace, l link, now *time.Time, rounds int, pause time.Duration) (longest time.Duration) {
	for range rounds {
		a := p.Allow(defaults)
		n := min(a.Connections, int(a.InFlight/a.Range))
		took := time.Duration(float64(a.Range) / miB / min(l.each, l.total/float64(n)) * float64(time.Second))
		for range n {
			p.Sent(*now)
		}
		*now = now.Add(took)
		for range n {
			p.Received(defaults, readahead.Sample{Bytes: a.Range, Took: took}, *now)
		}
		*now = now.Add(pause)
		longest = max(longest, took)
	}
	return longest
}

func TestPaceKeepsOnlyConnectionsThatPay(t *testing.T) {
	for name, test := range map[string]struct {
		link    link
		initial int
		pause   time.Duration // of the application after each round
		want    int           // 0 if the run is spent
	}{
		"a window per connection":  {link{7, 1000}, 8, 0, 8},
		"from two connections":     {link{7, 1000}, 2, 0, 8},
		"room for three":           {link{7, 20}, 8, 0, 5},
		"a full link":              {link{10, 10}, 8, 0, 0},
		"a slow, full link":        {link{1, 1}, 8, 0, 0},
		"a slow application":       {link{7, 1000}, 8, 10 * time.Second, 0},
		"a distant, unfilled link": {link{0.5, 1000}, 4, 0, 8},
	} {
		now := start
		p := readahead.NewPace(readahead.Sample{Bytes: miB, Took: time.Duration(float64(time.Second) / test.link.each)}, test.initial, 8, now)
		longest := runRounds(p, test.link, &now, 8, test.pause)
		require.LessOrEqual(t, longest, 2*time.Second+ms, name)
		require.Equal(t, test.want == 0, p.Spent(), name)
		if test.want > 0 {
			require.Equal(t, test.want, p.Allow(defaults).Connections, name)
		}
	}
}

func TestPaceWaitsForConnectionsThatHaveYetToOpen(t *testing.T) {
	now := start
	p := readahead.NewPace(readahead.Sample{Bytes: miB, Took: 125 * ms}, 8, 1, now)
	for range 10 {
		p.Sent(now)
		now = now.Add(125 * ms)
		p.Received(defaults, readahead.Sample{Bytes: miB, Took: 125 * ms}, now)
	}
	require.False(t, p.Spent(), "although one connection is no gain")
	require.Equal(t, 8, p.Allow(defaults).Connections)
}

func TestPaceTimeoutFollowsTheLink(t *testing.T) {
	now := start
	p := readahead.NewPace(readahead.Sample{Bytes: miB, Took: 125 * ms}, 8, 8, now)
	runRounds(p, link{8, 1000}, &now, 2, 0)
	a := p.Allow(defaults)
	require.Equal(t, readahead.Allowance{Connections: 8, Range: 16 * miB / 9, VaryingRange: 16 * miB / 9, InFlight: 8 * 16 * miB / 9, Window: 16 * miB}, a)
	require.InDelta(t, 1.25*2/9+0.75, p.Timeout(a, a.Range).Seconds(), 0.001)
	require.InDelta(t, 1.25*1+0.75, p.Timeout(a, 8*miB).Seconds(), 0.001, "a large batch")
}

func TestPaceEndsARunThatFetchesTooMuchTwice(t *testing.T) {
	p := readahead.NewPace(readahead.Sample{Bytes: miB, Took: 125 * ms}, 8, 8, start)
	p.Used(defaults, 100*miB, 40*miB)
	require.False(t, p.Spent())
	p.Used(defaults, 0, 2*miB)
	require.True(t, p.Spent())
}

func TestPoolSharesItsMemory(t *testing.T) {
	p := readahead.NewPool(6 * miB)
	for range 3 {
		require.True(t, p.Join())
	}
	require.False(t, p.Join(), "a share would be below one range")
	require.EqualValues(t, 2*miB, p.Share())
	p.Leave()

	require.True(t, p.Acquire(4*miB))
	require.False(t, p.Acquire(2*miB+1))
	require.False(t, p.Join(), "too little is free")
	p.Release(4 * miB)
	require.True(t, p.Join())
}

func TestLoansLeaveRoomForARun(t *testing.T) {
	pool := readahead.NewPool(4 * readahead.RangeBytes)
	require.True(t, pool.Lend(2*readahead.RangeBytes))
	require.False(t, pool.Lend(1))
	require.True(t, pool.Join())
	require.EqualValues(t, 2*readahead.RangeBytes, pool.Share())
	pool.Repay(2 * readahead.RangeBytes)
	require.EqualValues(t, 4*readahead.RangeBytes, pool.Share())
	require.False(t, pool.Lend(1))
}
