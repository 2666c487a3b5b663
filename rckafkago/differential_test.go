package rckafkago_test

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"slices"
	"testing"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
)

const (
	diffFixedSeed    = 1
	diffDefaultCases = 32
	diffShortCases   = 6
	diffGateCases    = 30
	diffFullCases    = 400
)

var (
	diffSeed   = flag.Uint64("differential-seed", 0, "first seed of -differential-cases; 0 is TEST_SEED + 1")
	diffCases  = flag.Uint64("differential-cases", 0, "number of seeds that TestDifferential runs; 0 is the fixed set")
	diffReduce = flag.Bool("differential-reduce", true, "remove the steps that a failure of TestDifferential does not need")
)

// TestDifferential runs random programs with kafka-go's reader and with ours, each on its own
// cluster, and requires ours to be no worse. See diffInvariant for the meaning of that.
func TestDifferential(t *testing.T) {
	kafkatest.NeedsSynctests(t)
	first := testseed.Add(t, diffFixedSeed)
	if *diffCases > 0 {
		diffRunSeeds(t, cmp.Or(*diffSeed, first), *diffCases)
		return
	}
	if testing.Short() {
		diffRunSeeds(t, first, diffShortCases)
		return
	}
	covered := diffRunSeeds(t, diffFixedSeed, diffDefaultCases) // chosen to cover every kind
	for _, kind := range diffRequiredKinds() {
		if covered[kind] == 0 {
			t.Errorf("no default seed covers %q", kind)
		}
	}
	t.Run("more", func(t *testing.T) {
		diffRunSeeds(t, first+diffDefaultCases, kafkatest.ByTier[uint64](0, diffGateCases, diffFullCases))
	})
}

// diffRunSeeds returns the number of programs that cover each kind.
func diffRunSeeds(t *testing.T, first, count uint64) map[string]int {
	covered := map[string]int{}
	for seed := first; seed < first+count; seed++ {
		for _, kind := range slices.Compact(slices.Sorted(slices.Values(diffRunSeed(t, seed)))) {
			covered[kind]++
		}
	}
	if testing.Verbose() {
		for _, kind := range slices.Sorted(maps.Keys(covered)) {
			t.Logf("%4d of %d programs: %s", covered[kind], count, kind)
		}
	}
	return covered
}

func diffRunSeed(t *testing.T, seed uint64) (covered []string) {
	p := diffDrawProgram(seed)
	replay := []string{"-run=^TestDifferential$", fmt.Sprint("-differential-seed=", seed), "-differential-cases=1"}
	t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
		defer testseed.Watch(t, replay...)()
		var c *diffComparison
		defer func() {
			if c == nil || t.Failed() { // c is nil in a panic, as for a leaked goroutine
				t.Logf("the program of seed %d:\n%vrepeat it with:\n  %s", seed, p, testseed.Command(t, replay...))
			}
		}()
		c = diffRunBoth(t, p)
		covered = c.covered
		for _, invariant := range slices.Sorted(maps.Keys(c.violations)) {
			shown := c
			if *diffReduce {
				shown = diffReduced(t, c, invariant)
			}
			t.Errorf("%v\n%v%s:\n%v%s:\n%v", shown.violations[invariant], shown.program, diffControl, shown.control, diffOurs, shown.ours)
		}
	})
	return covered
}

func diffRunBoth(t *testing.T, p *diffProgram) *diffComparison {
	return diffCompare(p, diffExecute(t, p, diffControl), diffExecute(t, p, diffOurs))
}

// diffReduced removes each step without which the program still violates an invariant. It makes
// several passes, because a violation may depend on the scheduling.
func diffReduced(t *testing.T, c *diffComparison, invariant diffInvariant) *diffComparison {
	for range 3 {
		for i := len(c.program.steps) - 1; i >= 0; i-- {
			shorter := *c.program
			shorter.steps = slices.Delete(slices.Clone(shorter.steps), i, i+1)
			next := diffRunBoth(t, &shorter)
			if _, violated := next.violations[invariant]; violated {
				c = next
			}
		}
	}
	return c
}

func diffRequiredKinds() []string {
	kinds := []string{
		"partition reader", "synchronous commits", "CommitInterval", "GroupTopics", "StartOffset", "MaxAttempts", "MaxBytes", "QueueCapacity",
		"join", "leave", "compared: commit", "compared: error in an outage", "refused connection",
	}
	steps := []diffStep{
		diffProduce{},
		diffSleep{},
		diffRestart{},
		diffConsume{call: diffFetchMessage},
		diffConsume{call: diffReadMessage},
		diffRebalance{wait: true},
		diffRebalance{wait: false},
		diffLagLoop{diffLag, false},
		diffLagLoop{diffLag, true},
		diffLagLoop{diffReadLag, false},
		diffLagLoop{diffReadLag, true},
		diffOutage{fault: diffRefusing, scope: diffCluster, activity: diffFetching, duration: diffLongOutage},
		diffOutage{fault: diffSilent, scope: diffCoordinator, activity: diffReading},
	}
	for _, activity := range []diffActivity{diffCommitting, diffClosing, diffContinuing} {
		steps = append(steps, diffOutage{fault: diffRefusing, scope: diffLeader, activity: activity})
	}
	for i, callback := range diffCallbacks {
		steps = append(steps, diffHang{callback: callback, ownError: i%2 == 0, restart: i%2 == 0})
	}
	for _, style := range diffCommitStyles {
		steps = append(steps, diffCommit{style})
	}
	for _, target := range diffSeekTargets {
		steps = append(steps, diffSeek{target: target})
	}
	for _, step := range steps {
		kinds = append(kinds, step.kinds()...)
	}
	return kinds
}
