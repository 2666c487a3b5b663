package waitroom

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// twoMembers returns a member with a turn, and one for which the pool has no room.
func twoMembers(t *testing.T) (first, second *Member, r Request) {
	pool := NewPool(48 * miB)
	first = pool.NewMember()
	second = pool.NewMember()
	r = Request{Wanted: 30 * miB, Now: time.Now()}
	require.True(t, asks(first, r))
	return first, second, r
}

func asks(m *Member, r Request) bool {
	turn, _ := m.Ask(r)
	return turn
}

func TestMemberWaitsForAnEarlierOne(t *testing.T) {
	first, second, r := twoMembers(t)
	r.Waiting = 20 * miB
	turn, drops := second.Ask(r)
	require.True(t, !turn && drops)
	require.True(t, asks(first.pool.NewMember(), Request{Wanted: miB, Now: r.Now}), "a short wait passes")
	first.Leave()
	require.True(t, asks(second, r))
}

func TestMemberWaitsOnlyWhileAnotherFeedsAWaitingApplication(t *testing.T) {
	for awaited, want := range map[time.Duration]time.Duration{Recheck: maxPatience, Recheck / 2: usageWindow} {
		first, second, r := twoMembers(t)
		start := r.Now
		for !asks(second, r) {
			first.Received(Recheck, awaited)
			r.Now = r.Now.Add(Recheck)
		}
		require.Equal(t, want, r.Now.Sub(start))
	}
}

func TestMemberOfADistantBrokerDoesNotWait(t *testing.T) {
	first, second, r := twoMembers(t)
	r.RoundTrip = 20 * time.Millisecond
	require.False(t, asks(second, r), "the first one has seen a shorter round trip")
	require.True(t, asks(first, r))
	require.True(t, asks(second, r))
}
