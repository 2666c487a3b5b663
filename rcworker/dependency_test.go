package rcworker_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

type faultKind string

const (
	outage    faultKind = "outage"
	flaky     faultKind = "flaky"     // a share of the calls fail
	poisonRun faultKind = "poisonRun" // some consecutive records of each partition fail
	stuckKey  faultKind = "stuckKey"  // the records of one key fail
)

// dependency is a handler's database, which has a fault for some time. Only the main topic needs it.
type dependency struct {
	kind     faultKind
	duration time.Duration
	// failAfter is the time that a failing call takes: a refusal is quick, and a hang ends with a timeout.
	failAfter time.Duration
	uneven    bool    // calls take up to a twentieth more
	share     float64 // if flaky
	run       int64   // if a poisonRun
	from      time.Time
}

const (
	refusalTime = time.Millisecond
	hangTime    = 3 * time.Second
	// shortHangTime is a timeout only beside quick calls, or before the first success.
	shortHangTime = time.Second
	poisonStart   = 40
)

func drawDependency(r *rand.Rand) dependency {
	return dependency{
		kind:      oneOf(r, outage, outage, outage, flaky, flaky, poisonRun, stuckKey),
		duration:  oneOf(r, time.Second, 10*time.Second, time.Minute, 10*time.Minute),
		failAfter: oneOf(r, refusalTime, refusalTime, hangTime),
		share:     oneOf(r, 0.001, 0.01, 0.1, 0.5),
		uneven:    r.IntN(2) == 0,
		run:       oneOf[int64](r, 3, 30),
	}
}

func (d *dependency) String() string {
	return fmt.Sprintf("%s for %v, failing after %v (share %v, run %d, uneven %t)", d.kind, d.duration, d.failAfter, d.share, d.run, d.uneven)
}

func (d *dependency) hangs() bool { return d.failAfter > refusalTime }

// vary returns the time of a call.
func (d *dependency) vary(chance *rand.Rand, usual time.Duration) time.Duration {
	if !d.uneven {
		return usual
	}
	return usual + time.Duration(chance.Int64N(int64(usual/20)))
}

func (d *dependency) until() time.Time { return d.from.Add(d.duration) }

func (d *dependency) isFaulty() bool {
	now := time.Now()
	return !d.from.IsZero() && !now.Before(d.from) && now.Before(d.until())
}

// fails reports whether a call that begins now fails.
func (d *dependency) fails(chance *rand.Rand, records []*kgo.Record) bool {
	if !d.isFaulty() || !slices.ContainsFunc(records, func(r *kgo.Record) bool { return r.Topic == topic }) {
		return false
	}
	switch d.kind {
	case flaky:
		return chance.Float64() < d.share
	case outage:
		return true
	default:
		return slices.ContainsFunc(records, d.isBad)
	}
}

// isBad reports whether the fault concerns a particular record.
func (d *dependency) isBad(r *kgo.Record) bool {
	return (d.kind == poisonRun && r.Offset >= poisonStart && r.Offset < poisonStart+d.run) ||
		(d.kind == stuckKey && string(r.Key) == "a")
}
