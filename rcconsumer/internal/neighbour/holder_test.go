package neighbour_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer/internal/neighbour"
)

const (
	ms      = time.Millisecond
	address = "broker:9092"
	other   = "other:9092"
	usual   = 40 * ms
)

var (
	start      = time.Unix(1_000_000, 0)
	errRefused = errors.New("refused")
)

// fixture is a process with its own clock.
type fixture struct {
	neighbour.Process
	now time.Time
}

func newFixture() *fixture {
	f := &fixture{now: start}
	f.login(address, neighbour.Login{Took: usual})
	f.login(other, neighbour.Login{Took: usual})
	return f
}

func (f *fixture) sleep(d time.Duration) { f.now = f.now.Add(d) }

func (f *fixture) login(address string, l neighbour.Login) {
	f.BeginLogin(address, f.now)
	f.sleep(l.Took)
	f.EndLogin(address, l, f.now)
}

func (f *fixture) join(sasl bool) *neighbour.Holder {
	h := f.NewHolder(sasl)
	h.Join(address, f.now)
	return h
}

// open opens up to 8 connections within a timeout, and returns their number.
func (f *fixture) open(h *neighbour.Holder, timeout time.Duration) (opened int) {
	for deadline := f.now.Add(timeout); opened < min(8, h.Share()) && f.now.Before(deadline); f.sleep(10 * ms) {
		if admitted, _ := h.Admit(8, f.now); admitted {
			f.login(address, neighbour.Login{Took: usual})
			opened++
		}
	}
	return opened
}

func release(h *neighbour.Holder, n int) {
	for range n {
		h.Release()
	}
}

func TestHolderGivesWay(t *testing.T) {
	failure := neighbour.Login{Took: ms, Err: errRefused}
	hang := func(address string, d time.Duration) func(*fixture) {
		return func(f *fixture) {
			f.BeginLogin(address, f.now)
			f.sleep(d)
		}
	}
	for name, test := range map[string]struct {
		before, event func(*fixture)
		want          error
	}{
		"a login succeeds":      {event: func(f *fixture) { f.login(address, neighbour.Login{Took: 400 * ms}) }},
		"one is cancelled":      {event: func(f *fixture) { f.login(address, neighbour.Login{Took: ms, Err: errRefused, Cancelled: true}) }},
		"one fails":             {event: func(f *fixture) { f.login(address, failure) }, want: errRefused},
		"one hangs":             {event: hang(address, 500*ms), want: neighbour.ErrSlowLogin},
		"one was slow":          {event: func(f *fixture) { f.login(address, neighbour.Login{Took: time.Second}) }, want: neighbour.ErrSlowLogin},
		"another broker fails":  {event: func(f *fixture) { f.login(other, failure) }, want: errRefused},
		"another broker hangs":  {event: hang(other, 500*ms), want: neighbour.ErrSlowLogin},
		"another cluster fails": {event: func(f *fixture) { f.login("elsewhere:9092", failure) }},
		"another broker stays down": {
			before: func(f *fixture) { f.login(other, failure) },
			event:  func(f *fixture) { f.login(other, failure) },
		},
	} {
		f := newFixture()
		if test.before != nil {
			test.before(f)
		}
		h := f.join(false)
		require.Equal(t, 8, f.open(h, 3*time.Second), name)
		test.event(f)
		require.ErrorIs(t, h.GiveWay([]string{address, other}, f.now), test.want, name)
	}
}

func TestSlowLinkIsNoReasonToGiveWay(t *testing.T) {
	f := &fixture{now: start}
	f.login(address, neighbour.Login{Took: 2 * time.Second})
	h := f.join(true)
	admitted, _ := h.Admit(8, f.now)
	require.True(t, admitted)
	f.login(address, neighbour.Login{Took: 2500 * ms})
	require.NoError(t, h.GiveWay(nil, f.now))
}

func TestRefusalIsRememberedForTheProcess(t *testing.T) {
	f := newFixture()
	first := f.join(false)
	f.open(first, time.Minute)
	f.login(address, neighbour.Login{Took: ms, Err: errRefused})
	release(first, 8)
	first.Leave()

	h := f.join(false)
	require.Zero(t, f.open(h, 9*time.Second))
	require.Equal(t, 4, f.open(h, time.Minute))
	f.sleep(6 * time.Minute)
	admitted, _ := h.Admit(8, f.now)
	require.True(t, admitted)
	require.GreaterOrEqual(t, h.Share(), 8)
}

func TestFirstConnectionReservesTheSecond(t *testing.T) {
	f := newFixture()
	admit := func(h *neighbour.Holder) bool {
		f.sleep(time.Second)
		admitted, _ := h.Admit(8, f.now)
		return admitted
	}
	var holders []*neighbour.Holder
	for range 32 {
		h := f.join(false)
		require.True(t, admit(h))
		holders = append(holders, h)
	}
	require.False(t, admit(f.join(false)))
	for _, h := range holders {
		require.True(t, admit(h))
	}
}

func TestRestartOfABrokerIsNoRefusal(t *testing.T) {
	f := newFixture()
	for range 60 {
		f.login(address, neighbour.Login{Took: time.Second / 4, Err: errRefused})
	}
	require.Equal(t, 8, f.open(f.join(false), 7*time.Second))
}

func TestHolderProbesWithOneConnection(t *testing.T) {
	f := newFixture()
	h := f.join(false)
	f.open(h, time.Minute)
	require.False(t, h.TakeProbe(f.now))
	f.sleep(20 * time.Second)
	require.True(t, h.TakeProbe(f.now))
	require.False(t, h.TakeProbe(f.now))
}

func TestRestartedClockStartsOver(t *testing.T) {
	f := newFixture()
	f.AddConsumer(f.now)
	f.sleep(time.Hour)
	f.login(address, neighbour.Login{Took: ms, Err: errRefused, Rejected: true})
	f.RemoveConsumer()
	f.now = start
	f.AddConsumer(f.now)
	require.Equal(t, 8, f.open(f.join(false), 3*time.Second))
}

// Whatever holders and other clients do, extra logins keep their distance, and the limits on their
// number hold.
func TestLoginsStayWithinTheirLimits(t *testing.T) {
	testseed.Rapid(t)
	coverage := testseed.NewCoverage(t, map[string]int{"an admission": 20, "logins a minute": 3})
	rapid.Check(t, func(t *rapid.T) {
		const limit = 8
		f := newFixture()
		sasl := rapid.Bool().Draw(t, "SASL")
		interval := map[bool]time.Duration{false: 250 * ms, true: time.Second}[sasl]
		type state struct {
			*neighbour.Holder
			open   int
			logins []time.Time
		}
		holders := make([]state, rapid.IntRange(1, 12).Draw(t, "holders"))
		for i := range holders {
			holders[i].Holder = f.join(sasl)
		}
		var lastLogin, lastFailure time.Time
		total, c := 0, coverage.NewCase()
		for range rapid.IntRange(200, 400).Draw(t, "steps") {
			f.sleep(time.Duration(rapid.IntRange(0, 1200).Draw(t, "pause")) * ms)
			h := &holders[rapid.IntRange(0, len(holders)-1).Draw(t, "holder")]
			switch rapid.IntRange(0, 60).Draw(t, "action") {
			case 58:
				lastLogin = f.now
				f.login(address, neighbour.Login{Took: usual})
			case 59:
				f.login(address, neighbour.Login{Took: ms, Err: errRefused})
				lastFailure = f.now
				require.Equal(t, h.open > 0, h.GiveWay(nil, f.now) != nil)
			case 60:
				release(h.Holder, h.open)
				total -= h.open
				h.open = 0
			default:
				if admitted, _ := h.Admit(limit, f.now); !c.Applies("an admission", admitted) {
					continue
				}
				require.GreaterOrEqual(t, f.now.Sub(lastLogin), interval)
				require.GreaterOrEqual(t, f.now.Sub(lastFailure), 5*time.Second)
				lastLogin = f.now
				h.logins = append(h.logins, f.now)
				h.open++
				total++
				require.LessOrEqual(t, total, 64)
				if n := len(h.logins); c.Applies("logins a minute", n > 2*limit) {
					require.Greater(t, f.now.Sub(h.logins[n-1-2*limit]), time.Minute)
				}
			}
		}
	})
}
