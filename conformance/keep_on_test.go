package conformance

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// Producers and readers that get no answer go on: whether that takes too long is
// judged elsewhere. What nobody can go on with ends the script.
func TestTrafficKeepsOn(t *testing.T) {
	for _, k := range []struct {
		name  string
		step  func(tr *T)
		tries int
		end   *Stop
	}{
		{"without an answer", func(tr *T) { tr.Inconclusivef("no answer in time") }, 3, nil},
		{"without a right", func(tr *T) { tr.Skip(ReasonNotAuthorized, "x") }, 1, &Stop{Outcome: Skip, Reason: ReasonNotAuthorized, Detail: "x"}},
		{"with a fault of the checker's own", func(*T) { panic("oh") }, 1, &Stop{Outcome: Inconclusive, Reason: "the checker failed: oh", Cause: CauseChecker}},
	} {
		t.Run(k.name, func(t *testing.T) {
			var stop atomic.Bool
			tries := 0
			var end *Stop
			RunOnce(t, TV1, func(tr *T) {
				end = tr.Try(func() {
					(&traffic{t: tr}).keepOn(&stop, func() {
						tries++
						stop.Store(tries == 3)
						k.step(tr)
					})
				})
			})
			require.Equal(t, k.end, end)
			require.Equal(t, k.tries, tries)
		})
	}
}
