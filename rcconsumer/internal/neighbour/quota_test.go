package neighbour_test

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/rcconsumer/internal/neighbour"
)

const megabyte = 1_000_000

func TestQuotaAfterABurst(t *testing.T) {
	var p neighbour.Process
	q := p.Quota(address, "id")
	at := func(seconds float64) time.Time { return start.Add(time.Duration(seconds * float64(time.Second))) }
	for second, bytes := range []int64{6 * megabyte, 24 * megabyte, 40 * megabyte, 40 * megabyte} {
		q.Charge(bytes, at(float64(second)))
		q.Received(bytes, at(float64(second)))
	}
	unlimited := neighbour.Allowance{Rate: math.Inf(1)}
	require.Equal(t, unlimited, q.Allow(at(3)))

	q.Throttled(at(3.5))
	q.Throttled(at(9)) // the same series
	require.Equal(t, neighbour.Allowance{Rate: 7.5 * megabyte, Suspended: true, Trickle: 100_000}, q.Allow(at(11.9)))
	require.Equal(t, neighbour.Allowance{Rate: 7.5 * megabyte, Suspended: true}, q.Allow(at(12)), "30 MB have left the window")
	require.Equal(t, neighbour.Allowance{Rate: 7.5 * megabyte}, q.Allow(at(14.5)))
	require.Equal(t, unlimited, p.Quota(address, "another ID").Allow(at(15)))
	require.Equal(t, unlimited, p.Quota(other, "id").Allow(at(15)))

	q.Charge(15*megabyte, at(20))
	require.Equal(t, 1750*ms, q.Allow(at(20)).Delay)
	require.Equal(t, unlimited, q.Allow(at(3610)))
}

func TestTrickle(t *testing.T) {
	require.EqualValues(t, math.MaxInt32, neighbour.Trickle(0).MaxBytes())
	require.Zero(t, neighbour.Trickle(0).Pause(megabyte))

	trickle := neighbour.Trickle(100_000)
	require.EqualValues(t, 25_000, trickle.MaxBytes())
	require.Equal(t, 100*ms, trickle.Pause(10_000))
	require.Equal(t, 250*ms, trickle.Pause(megabyte), "a large batch")
}
