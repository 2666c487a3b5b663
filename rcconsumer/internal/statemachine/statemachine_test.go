package statemachine

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

var (
	smCases  = flag.Int("statemachine-cases", 0, "number of step sequences that TestStateMachine runs; 0 is the tier's")
	smSeed   = flag.String("statemachine-seed", "", "seed of the first case of TestStateMachine, instead of 1 + TEST_SEED; 0 picks a random one")
	smIgnore = flag.String("statemachine-ignore", "", "comma-separated parts of the names of invariants that TestStateMachine ignores")
)

func smIgnores(invariant string) bool {
	return slices.ContainsFunc(strings.Split(*smIgnore, ","), func(part string) bool { return part != "" && strings.Contains(invariant, part) })
}

const (
	smBrokers    = 2
	smPartitions = 2
	smProducers  = 2
)

// TestStateMachine runs random sequences of producer, cluster and application
// steps against kfake and checks the consumer against a model:
//
//   - only committed records below the LSO are delivered;
//   - each partition is delivered in order, without gaps or duplicates;
//   - no commit passes a record that was neither acknowledged nor skipped;
//   - progress: once the faults end, and the application has handled the errors
//     that polls returned, the consumer reaches the LSO and can commit it;
//   - truth: positions and lag agree with the model, a stalled consumer has a
//     Health reason, and a caught-up one has none;
//   - economy: the rate of requests and connections is bounded, and so is Close;
//   - cost: so are the bytes fetched for those delivered, the extra connections of
//     read-ahead, and the wait of a live record beside a backlog;
//   - isolation: a failing topic or broker holds up only the work that needs it.
//
// About a quarter of the cases use RequireMarkers.
//
// kgo's synctests build tag lets faults reach the group protocol as well; see
// smConfig.sparesGroupProtocol. For a longer run:
//
//	go test -tags synctests ./rcconsumer/internal/statemachine -statemachine-cases 5000 -statemachine-seed 0
func TestStateMachine(t *testing.T) {
	smChooseSeed(t)
	if *smCases == 0 {
		smSetFlag(t, "statemachine-cases", strconv.Itoa(kafkatest.ByTier(5, 50, 200)))
	}
	groups := slices.Sorted(maps.Keys(rctest.BalancerOpts))
	t.Run("fake clock", func(t *testing.T) {
		smSetCases(t, *smCases)
		coverage := smCheck(t, func(t *rapid.T) smConfig {
			return smDrawConfig(t, smDrawGroup(t, groups), false)
		})
		coverage.check(t)
	})
	t.Run("isolation", isoCheck)
	t.Run("cost", func(t *testing.T) { bulkCost.check(t, *smCases/18) })
	t.Run("truncation", func(t *testing.T) { bulkTruncation.check(t, *smCases/10) })
	// These cases cover what allowsTwoMembers rules out on the fake clock. They
	// mostly wait, so they run concurrently regardless of -parallel.
	t.Run("real clock", func(t *testing.T) {
		kafkatest.SkipIfShort(t, "waits for rebalances")
		smSetCases(t, *smCases/30)
		var wg sync.WaitGroup
		for i, group := range slices.DeleteFunc(groups, func(g string) bool { return g == smKIP848 }) {
			config := func(t *rapid.T) smConfig {
				rapid.SliceOfN(rapid.Int(), i, i).Draw(t, "salt") // the subtests share one seed
				return smDrawConfig(t, group, true)
			}
			wg.Go(func() { t.Run(group, func(t *testing.T) { smCheck(t, config) }) })
		}
		wg.Wait()
	})
}

// smSetCases makes rapid run that many cases, and at least one.
func smSetCases(t *testing.T, cases int) {
	cases = max(1, cases)
	if testing.Short() {
		cases *= 5 // rapid then runs a fifth
	}
	smSetFlag(t, "rapid.checks", strconv.Itoa(cases))
}

func smChooseSeed(t *testing.T) {
	seed := *smSeed
	switch seed {
	case "":
		testseed.Rapid(t)
		return
	case "0":
		seed = fmt.Sprint(1 + rand.Uint64N(1<<62))
	}
	smSetFlag(t, "rapid.seed", seed)
	testseed.Announce(t, "-statemachine-seed="+seed)
}

// smRapidCheck is rapid.Check. If a case fails or hangs, it prints a command that starts
// with that case.
func smRapidCheck(t *testing.T, property func(*rapid.T)) {
	first, err := strconv.ParseUint(flag.Lookup("rapid.seed").Value.String(), 10, 64)
	require.NoError(t, err)
	seed := first
	replay := func() string { return fmt.Sprint("-statemachine-seed=", seed) }
	t.Cleanup(func() {
		if t.Failed() {
			t.Log("replay it with:", testseed.Command(t, replay()))
		}
	})
	var cases uint64
	var series *rapid.T // the seeded cases share one; the fail files before them do not
	var shrinking bool  // the cases after a failure derive from its seed
	rapid.Check(t, func(rt *rapid.T) {
		if !shrinking && !t.Failed() {
			if rt != series {
				series = rt
				seed = first
				cases = 0
			}
			seed = smNextSeed(seed, cases)
			cases++
		}
		defer testseed.Watch(t, replay())()
		failedBefore := shrinking
		shrinking = true // unless the property returns
		property(rt)
		shrinking = failedBefore
	})
}

// smNextSeed returns the seed that rapid gives the case with an index, from that of the case before.
func smNextSeed(previous, index uint64) uint64 { return previous + index }

func TestReplaySeedsMatchRapid(t *testing.T) {
	draw := func(seed uint64, cases int) (values []uint64) {
		smSetFlag(t, "rapid.seed", fmt.Sprint(seed))
		smSetCases(t, cases)
		series := make(map[*rapid.T]bool)
		rapid.Check(t, func(rt *rapid.T) {
			series[rt] = true
			values = append(values, rapid.Uint64().Draw(rt, "value"))
		})
		require.Len(t, series, 1)
		return values
	}
	seed := uint64(100)
	for i, want := range draw(seed, 10) {
		seed = smNextSeed(seed, uint64(i))
		require.Equal(t, []uint64{want}, draw(seed, 1), "case %d", i)
	}
}

// smCheck draws each sequence in full before it runs, so that shrinking does not
// depend on goroutine scheduling.
func smCheck(t *testing.T, drawConfig func(*rapid.T) smConfig) *smCoverage {
	coverage := &smCoverage{duringRun: make(map[string]int)}
	// rapid stops shrinking when a failure does not repeat, so failures are cached.
	failures := make(map[string]*smMachine)
	smRapidCheck(t, func(rt *rapid.T) {
		config := drawConfig(rt)
		steps := smDrawSteps(rt, config)
		key := fmt.Sprint(config, steps)
		m := failures[key]
		if m == nil {
			m = smRunInEnv(t, config, steps)
		}
		if m != nil && m.violation != "" {
			failures[key] = m
			rt.Logf("%+v\n%s", config, strings.Join(m.trace, "\n"))
			rt.Fatal(m.violation)
		}
		if m != nil {
			coverage.add(m)
		}
	})
	return coverage
}

// smRunInEnv runs a sequence on a new cluster. It returns nil if the harness
// itself failed the test.
func smRunInEnv(t *testing.T, config smConfig, steps []smStep) (m *smMachine) {
	if !config.realClock {
		run := func(_ *testing.T, env *rctest.Env) { m = smRun(env, config, steps, synctest.Wait) }
		rctest.WithSerialEnv(t, smBrokers, smPartitions, run, config.clusterOptions()...)
		return m
	}
	t.Run("case", func(t *testing.T) {
		env := rctest.NewEnv(t, smBrokers, smPartitions, func() {}, config.clusterOptions()...)
		env.Speedup = 20
		m = smRun(env, config, steps, func() {})
	})
	return m
}

// smSetFlag sets a flag until the test ends. rapid has no other configuration.
func smSetFlag(t *testing.T, name, value string) {
	previous := flag.Lookup(name).Value.String()
	require.NoError(t, flag.Set(name, value))
	t.Cleanup(func() { require.NoError(t, flag.Set(name, previous)) })
}

// smStep is an action with its arguments. The action reduces them to the range
// that is valid when it runs.
type smStep struct {
	action    int // index into smActions
	actor     int // member or producer
	partition int32
	n         int  // count, offset or index
	inBacklog bool // enterBacklog precedes the action
	padding   int  // extra bytes of a batch
}

// smAction is a kind of step.
type smAction struct {
	run    func(*smMachine, smStep)
	weight int
	needs  func(smConfig) bool // nil if the action suits every case
}

// name returns the name of the action's method.
func (a smAction) name() string {
	return strings.TrimPrefix(path.Ext(runtime.FuncForPC(reflect.ValueOf(a.run).Pointer()).Name()), ".")
}

func smInGroup(c smConfig) bool     { return c.group != smNoGroup }
func smOnFakeClock(c smConfig) bool { return !c.realClock }

// smCommonActions is the number of leading smActions that every case may use.
const smCommonActions = 3

var smActions = []smAction{
	{(*smMachine).poll, 4, nil},
	{(*smMachine).produce, 2, nil},
	{(*smMachine).idle, 2, nil},

	{(*smMachine).produceInTxn, 3, nil},
	{(*smMachine).endTxn, 3, nil},
	{(*smMachine).endTxnBeyondLSO, 3, nil},
	{(*smMachine).seek, 2, nil},
	{(*smMachine).pause, 2, nil},
	{(*smMachine).resume, 2, nil},
	{(*smMachine).restart, 1, nil},
	{(*smMachine).moveLeader, 1, nil},
	{(*smMachine).deleteRecords, 1, nil},
	{(*smMachine).compact, 4, func(c smConfig) bool { return c.compacted }},

	{(*smMachine).acknowledge, 2, smInGroup},
	{(*smMachine).acknowledgeAcrossSeek, 2, smInGroup},
	{(*smMachine).acknowledgeByOffset, 2, smInGroup},
	{(*smMachine).commitHeld, 1, smInGroup},
	{(*smMachine).commitAll, 1, smInGroup},
	{(*smMachine).rebalance, 3, smInGroup},

	// On the real clock, the model could not attribute a concurrent assignment to an
	// incarnation, and the faults would take too long.
	{(*smMachine).recreateTopic, 2, smOnFakeClock},
	{(*smMachine).keepPolling, 1, smOnFakeClock},
	{(*smMachine).produceUndecodable, 2, smOnFakeClock},
	{(*smMachine).produceUnlistedAbort, 2, smOnFakeClock},
	{(*smMachine).handleErrors, 1, smOnFakeClock},
	{(*smMachine).slowLink, 1, smOnFakeClock},
	{(*smMachine).slowMetadata, 2, smOnFakeClock},
	{(*smMachine).throttle, 1, smOnFakeClock},
	{(*smMachine).exceedWait, 2, smOnFakeClock},
	{(*smMachine).silenceBroker, 1, smOnFakeClock},
	{(*smMachine).lagFollower, 3, func(c smConfig) bool { return c.followers && !c.realClock }},
	{(*smMachine).overstay, 3, func(c smConfig) bool { return c.maxPollInterval }},
	// If LeaveGroup is lost, the next join waits for the dynamic member that closed.
	{(*smMachine).closeInOutage, 1, func(c smConfig) bool {
		return !c.realClock && (!smInGroup(c) || c.static || c.allowsTwoMembers())
	}},
}

// smDrawSteps draws a sequence from about half of the actions. With all of them in
// every case, one action would usually undo what another has set up.
func smDrawSteps(t *rapid.T, config smConfig) []smStep {
	var weighted []int
	omitted := make([]bool, len(smActions))
	for i, a := range smActions {
		weighted = append(weighted, slices.Repeat([]int{i}, a.weight)...)
		omitted[i] = i >= smCommonActions && rapid.Bool().Draw(t, "omit action") || a.needs != nil && !a.needs(config)
	}
	step := rapid.Custom(func(t *rapid.T) smStep {
		s := smStep{
			action:    weighted[smDrawUniform(t, len(weighted), "action")],
			actor:     rapid.IntRange(0, 1).Draw(t, "actor"),
			partition: rapid.Int32Range(0, smPartitions-1).Draw(t, "partition"),
			n:         rapid.IntRange(0, 31).Draw(t, "n"),
		}
		s.inBacklog = config.readsAhead() && s.action >= smCommonActions && smDrawUniform(t, 4, "in a backlog") == 3
		return s
	})
	// rapid's slices average five elements. Several of them make a long sequence
	// that, unlike one with a minimum length, can still shrink to nothing.
	steps := slices.Concat(rapid.SliceOfN(rapid.SliceOf(step), 20, 20).Draw(t, "steps")...)
	return slices.DeleteFunc(steps, func(s smStep) bool { return omitted[s.action] })
}

// smDrawUniform draws an index below n. rapid's own integers favour small values.
func smDrawUniform(t *rapid.T, n int, label string) int {
	const prime = 7919
	return rapid.IntRange(0, 1<<20).Draw(t, label) * prime % n
}
