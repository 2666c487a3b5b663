package partition

import (
	"cmp"
	"testing"
	"unicode"

	"github.com/stretchr/testify/require"
)

// visits is a VisitOrder of partitions that are named by a letter. Upper case is live.
type visits struct {
	VisitOrder
	partitions map[rune]*State
	cost       map[rune]int64 // of a visit; 1 if absent
}

func newVisits(names string, cost map[rune]int64) *visits {
	o := &visits{partitions: make(map[rune]*State), cost: cost}
	o.add(names)
	return o
}

func (o *visits) add(names string) (placed bool) {
	for _, name := range names {
		id := unicode.ToLower(name)
		o.partitions[id] = cmp.Or(o.partitions[id], &State{id: id})
		placed = o.Add(o.partitions[id], name != id)
	}
	return placed
}

// serve returns the next n visits. Each partition has more after its visit.
func (o *visits) serve(n int) string {
	var names []rune
	for range n {
		p, live := o.Next(NoCeiling)
		o.Charge(p, live, cmp.Or(o.cost[p.id], 1), 4)
		o.Requeue(p, live)
		names = append(names, map[bool]rune{false: p.id, true: unicode.ToUpper(p.id)}[live])
	}
	return string(names)
}

func TestVisitOrder(t *testing.T) {
	for name, test := range map[string]struct {
		partitions string
		cost       map[rune]int64
		want       string
	}{
		"equal visits rotate":                  {"abcde", nil, "abcdeabcde"},
		"a large visit waits for the others":   {"ab", map[rune]int64{'a': 3}, "abbbabbba"},
		"a live partition goes first":          {"aL", nil, "LaLaLa"},
		"a ready one can become live":          {"abB", nil, "BaBaBa"},
		"a live one stays so":                  {"aLl", nil, "LaLaLa"},
		"each gets as much as a ready one":     {"aKLM", nil, "KaLMKaLMKa"},
		"together they get half":               {"abcL", nil, "LaLbLcLa"},
		"a large live visit must be earned":    {"aL", map[rune]int64{'l': 3}, "LaaaLaaaL"},
		"live partitions alone need no credit": {"KL", nil, "KLKL"},
	} {
		require.Equal(t, test.want, newVisits(test.partitions, test.cost).serve(len(test.want)), name)
	}
}

func TestIdlePartitionSavesUpNoVisits(t *testing.T) {
	o := newVisits("a", nil)
	o.serve(20)
	require.True(t, o.add("b"))
	require.False(t, o.add("b"))
	require.Equal(t, "babab", o.serve(5))

	o = newVisits("a", nil)
	o.serve(20)
	o.add("L")
	require.Equal(t, "LLLLLLaLa", o.serve(9), "the credit is one full visit and the last earnings")
	o.Remove(o.partitions['l'])
	o.Requeue(o.partitions['l'], false)
	require.Equal(t, "llala", o.serve(5))

	o = newVisits("L", nil)
	o.serve(20)
	o.add("a")
	require.Equal(t, "LaLa", o.serve(4), "nor does it run into debt while it is alone")
}

func TestEmptyVisitsDoNotLevelTheTotals(t *testing.T) {
	o := newVisits("ab", map[rune]int64{'a': 3})
	o.serve(2)
	for range 2 { // polls during a pause
		p, live := o.Next(NoCeiling)
		o.Charge(p, live, 0, 4)
	}
	require.True(t, o.Empty())
	o.add("ab")
	require.Equal(t, "bba", o.serve(3))
}

func TestVisitOrderPassesOverTotalsAboveTheCeiling(t *testing.T) {
	o := newVisits("abc", nil)
	a, b, c := o.partitions['a'], o.partitions['b'], o.partitions['c']
	require.EqualValues(t, 5, o.Charge(a, false, 5, 4), "it is queued again before its charge")
	o.Remove(c)
	for _, step := range []struct {
		ceiling int64
		want    *State
	}{{4, b}, {4, nil}, {5, a}} {
		require.False(t, o.Empty())
		p, _ := o.Next(step.ceiling)
		require.Same(t, step.want, p)
	}
	require.True(t, o.Empty())
	o.add("A")
	require.False(t, o.Empty())
}
