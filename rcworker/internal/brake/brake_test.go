package brake

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var (
	refusal = Failure{First: true, Took: time.Millisecond}
	timeout = Failure{First: true, Took: 4 * time.Second, TimedOut: true}
)

func retried(f Failure) Failure {
	f.First = false
	return f
}

func (b *Brake) fail(n int, f Failure) {
	for range n {
		b.Failed(f, 0)
	}
}

func applied() *Brake {
	b := new(Brake)
	b.Apply()
	return b
}

func (b *Brake) takeProbes(now time.Duration) (n int) {
	for b.TakeProbe(now) {
		n++
	}
	return n
}

func TestFailuresThatTurnTheBrakeOn(t *testing.T) {
	for name, test := range map[string]struct {
		failure Failure
		want    int
	}{
		"refusals":             {refusal, 8},
		"timeouts":             {timeout, 2},
		"beside running calls": {Failure{First: true, Running: 60}, 30},
		"retries":              {retried(timeout), 100},
	} {
		b, n := new(Brake), 1
		for n < 100 && !b.Failed(test.failure, 0) {
			n++
		}
		require.Equal(t, test.want, n, name)
	}
}

func TestTwoFailuresForEachSuccessAreNoOutage(t *testing.T) {
	var b Brake
	for range 100 {
		b.fail(2, refusal)
		require.False(t, b.On())
		b.Succeeded(false, 0)
	}
}

func TestSuccessesRepayTheDebtUnlessMoreCallsFail(t *testing.T) {
	b := applied()
	for range 10 {
		b.Succeeded(false, 0)
		b.fail(5, retried(refusal))
	}
	for range 4 {
		require.True(t, b.On())
		b.Succeeded(false, 0)
	}
	require.False(t, b.On())
}

func TestOneSuccessReleasesTheBrakeUnlessAFirstAttemptFails(t *testing.T) {
	for failure, on := range map[Failure]bool{refusal: true, retried(refusal): false} {
		b := applied()
		b.Succeeded(false, time.Second)
		b.fail(1, failure)
		b.Tick(1250*time.Millisecond, time.Second)
		require.True(t, b.On())
		b.Tick(1500*time.Millisecond, time.Second)
		require.Equal(t, on, b.On())
	}
}

func TestProbes(t *testing.T) {
	require.Zero(t, (&Brake{probes: 2}).takeProbes(0), "the brake is off")
	b := applied()
	require.Equal(t, 1, b.takeProbes(time.Second), "at first")
	b.Tick(1750*time.Millisecond, time.Second)
	require.Zero(t, b.takeProbes(0))
	b.Tick(2*time.Second, time.Second)
	b.Tick(9*time.Second, time.Second)
	require.Equal(t, 1, b.takeProbes(0), "after the interval")
	b.Rejected()
	require.Equal(t, 1, b.takeProbes(0), "after a bad record")
	b.Succeeded(false, 0)
	require.Equal(t, 2, b.takeProbes(0), "after a success")
}

func TestTimingOut(t *testing.T) {
	var b Brake
	b.fail(1, retried(timeout))
	b.fail(5, retried(refusal))
	require.False(t, b.TimingOut())
	b.fail(1, retried(timeout))
	require.False(t, b.Succeeded(false, 0), "another key has succeeded")
	require.True(t, b.TimingOut())
	require.True(t, b.Succeeded(true, 0))
	require.False(t, b.TimingOut())
	b.fail(2, timeout)
	require.True(t, b.Succeeded(false, 0), "a probe has succeeded")
}

func TestOccasionalTimeoutsAreNotTimingOut(t *testing.T) {
	var b Brake
	for range 10 {
		b.fail(1, timeout)
		b.Succeeded(false, 0)
		b.Succeeded(false, 0)
	}
	require.False(t, b.TimingOut())
}

func TestOutage(t *testing.T) {
	var b Brake
	for i := range time.Duration(8) {
		_, ok := b.Outage()
		require.False(t, ok)
		b.Failed(retried(refusal), 5+i)
	}
	since, ok := b.Outage()
	require.True(t, ok)
	require.EqualValues(t, 5, since)

	b = *applied()
	_, ok = b.Outage()
	require.False(t, ok, "it has not failed itself")
	b.fail(1, refusal)
	_, ok = b.Outage()
	require.True(t, ok)
}

func TestPaceAllowsHalfOfTheHandlersTime(t *testing.T) {
	const handlers, tick = 1000, 250 * time.Millisecond
	startsIn := func(b *Brake, d time.Duration) (n int) {
		p := NewPace(handlers, tick)
		for now := time.Minute; now < time.Minute+d; now += tick {
			for ; p.Open(now); n++ {
				p.Take(b.FailureTime(), now)
			}
		}
		return n
	}
	var b Brake
	b.fail(2, timeout)
	require.InDelta(t, handlers/2, startsIn(&b, timeout.Took), 5)
	b.fail(10, refusal)
	require.Greater(t, startsIn(&b, timeout.Took), 5*handlers, "the failures have become quick")
}
