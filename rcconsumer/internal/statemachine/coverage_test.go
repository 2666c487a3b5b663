package statemachine

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// smCoverage counts the cases that have read or looked ahead, so that a change of the consumer's policy
// cannot leave either untested.
type smCoverage struct {
	cases int
	// Cases in which a run delivered ranges: at all, and with followers.
	delivered, withFollowers int
	// interrupted counts the cases in which any step began while a range was in flight or cached.
	// duringRun counts them by action.
	interrupted int
	duringRun   map[string]int
	// Cases with RequireMarkers, with a look-ahead, and with a wait that has reached its limit.
	requiredMarkers, lookedAhead, exceededWait int
}

func (c *smCoverage) add(m *smMachine) {
	c.cases++
	if m.runs.Count() > 0 {
		c.delivered++
	}
	if m.runs.Count() > 0 && m.config.followers {
		c.withFollowers++
	}
	if len(m.duringRun) > 0 {
		c.interrupted++
	}
	if m.config.requireMarkers {
		c.requiredMarkers++
	}
	if m.link.seenLookAheads().all > 0 {
		c.lookedAhead++
	}
	if m.exceededWait {
		c.exceededWait++
	}
	for name := range m.duringRun {
		c.duringRun[name]++
	}
}

// The numbers of cases from which chance cannot explain a low share, or a missing action.
const (
	smCasesForShare   = 36
	smCasesForActions = 1000
)

func (c *smCoverage) check(t *testing.T) {
	t.Logf("of %d cases, %d delivered ranges (%d with followers), and %d had steps during a run: %v",
		c.cases, c.delivered, c.withFollowers, c.interrupted, c.duringRun)
	t.Logf("%d cases required markers, %d looked ahead, and %d reached the limit of a wait", c.requiredMarkers, c.lookedAhead, c.exceededWait)
	if c.cases < smCasesForShare {
		return
	}
	require.GreaterOrEqual(t, c.delivered, c.cases/10, "cases that delivered ranges")
	require.GreaterOrEqual(t, c.interrupted, c.cases/10, "cases with steps during a run")
	require.GreaterOrEqual(t, c.lookedAhead, c.cases/30, "cases with a look-ahead")
	require.GreaterOrEqual(t, c.exceededWait, c.cases/30, "cases that reached the limit of a wait")
	if c.cases < smCasesForActions {
		return
	}
	require.Positive(t, c.withFollowers, "cases that delivered ranges with followers")
	for _, action := range smActions {
		require.Positive(t, c.duringRun[action.name()], "cases with %s during a run", action.name())
	}
}
