package history

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var testConfig = PlanConfig{Partitions: 3, Producers: 4, NonTransactional: 1, Transactions: 50, Pause: time.Millisecond, Crashes: true}

func TestPlansAreDeterministic(t *testing.T) {
	p := NewPlan(1, testConfig)
	require.Equal(t, p, NewPlan(1, testConfig))
	require.Equal(t, p.Hash(), NewPlan(1, testConfig).Hash())
	require.NotEqual(t, p.Hash(), NewPlan(2, testConfig).Hash())
	require.EqualValues(t, "7680a13f47e0a908", hex(NewPlan(1, PlanConfig{Partitions: 2, Producers: 1, Transactions: 2}).Hash()),
		"seeds in saved reports must keep producing the same plan")
	require.Equal(t, 250, p.Transactions())
}

func TestPlansFollowConfig(t *testing.T) {
	count := func(s PlanConfig) map[Ending]int {
		n := map[Ending]int{}
		for _, a := range NewPlan(3, s).Producers {
			for _, txn := range a.Txns {
				n[txn.Ending]++
				require.NotEmpty(t, txn.Writes)
				for _, w := range txn.Writes {
					require.Less(t, w.Partition, s.Partitions)
					require.Positive(t, w.Records)
				}
			}
		}
		return n
	}
	all := count(testConfig)
	for e := range numEndings {
		require.Positive(t, all[e], e)
	}
	withFaults := testConfig
	withFaults.Faults = true
	seen := map[string]bool{}
	for _, a := range NewPlan(3, withFaults).Producers {
		for _, txn := range a.Txns {
			seen[txn.Fault.String()] = true
			seen[txn.On.String()] = true
			require.False(t, txn.Fault == Late && txn.On == OnInit)
		}
	}
	require.Len(t, seen, int(numFaults)+int(numSteps))
	noCrashes := testConfig
	noCrashes.Crashes = false
	require.Len(t, count(noCrashes), 3)
}

// failsWith returns a predicate that is true for plans containing all the named
// endings.
func failsWith(endings ...string) func(Plan) bool {
	return func(p Plan) bool {
		for _, c := range endings {
			if !slices.ContainsFunc(p.Producers, func(a Producer) bool {
				return slices.ContainsFunc(a.Txns, func(t Txn) bool { return t.Ending.String() == c })
			}) {
				return false
			}
		}
		return true
	}
}

func TestShrink(t *testing.T) {
	p := NewPlan(5, testConfig)
	for _, endings := range [][]string{{"zombie"}, {"zombie", "leave"}, {"write"}} {
		small := Shrink(p, failsWith(endings...))
		require.True(t, failsWith(endings...)(small))
		require.Equal(t, len(endings), small.Transactions(), small.String())
		require.Equal(t, len(endings), small.writes(), small.String())
		require.False(t, small.hasPauses())
		require.Len(t, small.Producers, len(p.Producers), "producers keep their indexes")
	}
	withFaults := testConfig
	withFaults.Faults = true
	for _, a := range Shrink(NewPlan(5, withFaults), failsWith("zombie")).Producers {
		require.False(t, slices.ContainsFunc(a.Txns, func(t Txn) bool { return t.Fault != NoFault }))
	}
	require.Equal(t, p, Shrink(p, func(Plan) bool { return false }), "no smaller plan fails")
	tries := 0
	Shrink(p, func(Plan) bool { tries++; return tries < 3 })
	require.Less(t, tries, 3*p.writes(), "the number of attempts is bounded")
}

func TestFailsAtLeast(t *testing.T) {
	for _, k := range []struct {
		r, n, failing int
		want          bool
		runs          int
	}{
		{1, 3, 1, true, 1}, {2, 3, 2, true, 2}, {2, 3, 1, false, 3}, {1, 3, 0, false, 3}, {3, 3, 0, false, 1},
	} {
		runs := 0
		got := FailsAtLeast(k.r, k.n, func(Plan) bool { runs++; return runs <= k.failing })(Plan{})
		require.Equal(t, k.want, got, k)
		require.Equal(t, k.runs, runs, k)
	}
}

func hex(n uint64) string { return fmt.Sprintf("%016x", n) }
