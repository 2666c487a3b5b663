package neighbour_test

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/rcconsumer/internal/neighbour"
)

const megabyte = 1_000_000

var unlimited = neighbour.Allowance{Spare: math.Inf(1)}

func at(seconds float64) time.Time { return start.Add(time.Duration(seconds * float64(time.Second))) }

// burst uses 110 MB in four seconds, and is throttled.
func burst(t *testing.T, q neighbour.Quota) {
	t.Helper()
	for second, bytes := range []int64{6 * megabyte, 24 * megabyte, 40 * megabyte, 40 * megabyte} {
		q.Charge(bytes, at(float64(second)))
		q.Received(bytes, at(float64(second)))
	}
	require.Equal(t, unlimited, q.Allow(at(3)))
	q.Throttled(at(3.5))
}

func TestQuotaAfterABurst(t *testing.T) {
	var p neighbour.Process
	q := p.Quota(address, "id")
	burst(t, q)
	require.Equal(t, neighbour.Allowance{Spare: -2.5 * megabyte, Suspended: true, Trickle: 100_000}, q.Allow(at(4)))
	q.Throttled(at(11)) // the same series
	require.EqualValues(t, 100_000, q.Allow(at(11.9)).Trickle)
	require.Zero(t, q.Allow(at(12)).Trickle, "30 MB have left the window")
	require.Equal(t, neighbour.Allowance{Spare: 7.5 * megabyte}, q.Allow(at(14.5)))
	require.Equal(t, unlimited, p.Quota(address, "another ID").Allow(at(15)))
	require.Equal(t, unlimited, p.Quota(other, "id").Allow(at(15)))

	q.Charge(15*megabyte, at(20))
	require.Equal(t, 1750*ms, q.Allow(at(20)).Delay)
	require.NotEqual(t, unlimited, q.Allow(at(3610)))
	require.Equal(t, unlimited, q.Allow(at(3612)))
}

func TestSingleThrottleIsSoonForgotten(t *testing.T) {
	q := new(neighbour.Process).Quota(address, "id")
	burst(t, q)
	q.Throttled(at(3.6)) // another range of that round
	require.Zero(t, q.Allow(at(5.1)).Trickle)
	q.Charge(50*megabyte, at(33))
	require.Equal(t, unlimited, q.Allow(at(34)))

	q.Throttled(at(60))
	require.NotEqual(t, unlimited, q.Allow(at(3600)), "the second is not")
}

func TestTrickle(t *testing.T) {
	require.EqualValues(t, math.MaxInt32, neighbour.Trickle(0).MaxBytes())
	require.Zero(t, neighbour.Trickle(0).Pause(megabyte))

	trickle := neighbour.Trickle(100_000)
	require.EqualValues(t, 25_000, trickle.MaxBytes())
	require.Equal(t, 100*ms, trickle.Pause(10_000))
	require.Equal(t, 250*ms, trickle.Pause(megabyte), "a large batch")
}
