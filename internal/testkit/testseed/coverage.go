package testseed

import (
	"maps"
	"slices"
	"sync"
	"testing"
)

// minCases is the number of cases from which floors apply. A replay or the short tier has fewer.
const minCases = 20

// Coverage counts the cases of a random test to which each conditional invariant has applied, so that the
// test cannot pass by checking nothing. It is safe for concurrent use.
type Coverage struct {
	floors map[string]int

	mu    sync.Mutex
	cases []*Case
}

// Case is one case of a random test. It is safe for concurrent use.
type Case struct {
	coverage *Coverage
	applied  map[string]bool // guarded by coverage.mu
}

// NewCoverage makes t fail after its subtests, if an invariant has applied to a smaller percentage of the cases
// than its floor. A floor of a quarter of the usual percentage leaves room for other seeds.
func NewCoverage(t testing.TB, floors map[string]int) *Coverage {
	c := &Coverage{floors: floors}
	t.Cleanup(func() {
		if !t.Failed() && !testing.Short() && len(c.cases) >= minCases {
			c.check(t)
		}
	})
	return c
}

// NewCase counts a case.
func (c *Coverage) NewCase() *Case {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cases = append(c.cases, &Case{c, map[string]bool{}})
	return c.cases[len(c.cases)-1]
}

// Applies returns the precondition of an invariant, and counts the case if it is true. A nil case counts nothing.
func (c *Case) Applies(invariant string, precondition bool) bool {
	if c == nil || !precondition {
		return precondition
	}
	c.coverage.mu.Lock()
	defer c.coverage.mu.Unlock()
	c.applied[invariant] = true
	return true
}

func (c *Coverage) check(t testing.TB) {
	counts := map[string]int{}
	for invariant := range c.floors {
		counts[invariant] = 0
	}
	for _, each := range c.cases {
		for invariant := range each.applied {
			counts[invariant]++
		}
	}
	for _, invariant := range slices.Sorted(maps.Keys(counts)) {
		report := t.Logf
		floor, known := c.floors[invariant]
		if !known || 100*counts[invariant] < floor*len(c.cases) {
			report = t.Errorf
		}
		report("%q has applied to %d of %d cases; its floor is %d %%", invariant, counts[invariant], len(c.cases), floor)
	}
}
