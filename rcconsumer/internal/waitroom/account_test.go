package waitroom

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// grow applies responses of 1 MiB that all wait in memory.
func (a *Account) grow(n int64) {
	for range n {
		a.Scanned(Response{Bytes: miB, Waiting: a.waiting + miB})
	}
}

func TestAccountRemembersTheLongerWaits(t *testing.T) {
	var a Account
	a.grow(16)
	require.EqualValues(t, 16*miB, a.Scanned(Response{Bytes: miB, Decides: true}))
	a.grow(1)
	a.Scanned(Response{Bytes: miB, Decides: true})

	var c Claim
	a.Describe(&c)
	require.EqualValues(t, 15*miB, c.Need)
	require.True(t, a.Exceeds(14*miB, 0))
	require.False(t, a.Exceeds(15*miB, 30*miB), "its own need has priority")
}

func TestTurnEndsOnceItHasDecidedMoreThanItWouldLose(t *testing.T) {
	var a Account
	a.grow(3)
	for range 3*turnFactor - 1 {
		a.Scanned(Response{Bytes: miB, Waiting: 3 * miB, Decides: true})
		require.False(t, a.EndTurn(3*miB))
	}
	a.Scanned(Response{Bytes: miB, Waiting: 3 * miB, Decides: true})
	require.True(t, a.EndTurn(3*miB))
	require.False(t, a.EndTurn(0))
}

func TestSecondResponseWithoutRoomEndsTheRefills(t *testing.T) {
	var a Account
	a.grow(2)
	for _, refills := range []bool{true, false, false} {
		a.Scanned(Response{Bytes: miB, Waiting: 2 * miB})
		require.Equal(t, refills, a.Refill())
	}
}

func TestPaceFollowsTheApplication(t *testing.T) {
	var p Pace
	start := time.Now()
	require.False(t, p.Slow(start, 0))
	require.False(t, p.Slow(start.Add(paceWindow/2), 0))
	require.True(t, p.Slow(start.Add(paceWindow), time.Millisecond))
	require.False(t, p.Slow(start.Add(2*paceWindow), paceWindow/10))
}
