package rcconsumer_test

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

var (
	smCases  = flag.Int("statemachine-cases", 60, "number of step sequences that TestStateMachine runs")
	smSeed   = flag.Uint64("statemachine-seed", 1, "seed of TestStateMachine; 0 picks a random one, -rapid.seed overrides it")
	smIgnore = flag.String("statemachine-ignore", "", "comma-separated parts of the names of invariants that TestStateMachine ignores")
)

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
//   - economy: the rate of requests and connections is bounded, and so is Close.
//
// kgo's synctests build tag lets faults reach the group protocol as well; see
// smConfig.sparesGroupProtocol. For a longer run:
//
//	go test -tags synctests ./rcconsumer -run TestStateMachine -statemachine-cases 5000 -statemachine-seed 0
func TestStateMachine(t *testing.T) {
	if flag.Lookup("rapid.seed").Value.String() == "0" {
		smSetFlag(t, "rapid.seed", strconv.FormatUint(*smSeed, 10))
	}
	groups := slices.Sorted(maps.Keys(balancerOpts))
	t.Run("fake clock", func(t *testing.T) {
		smSetFlag(t, "rapid.checks", strconv.Itoa(*smCases))
		smCheck(t, func(t *rapid.T) smConfig {
			return smDrawConfig(t, smDrawGroup(t, groups), false)
		})
	})
	// These cases cover what allowsTwoMembers rules out on the fake clock. They
	// mostly wait, so they run concurrently regardless of -parallel.
	t.Run("real clock", func(t *testing.T) {
		smSetFlag(t, "rapid.checks", strconv.Itoa(max(1, *smCases/30)))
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

// smCheck draws each sequence in full before it runs, so that shrinking does not
// depend on goroutine scheduling.
func smCheck(t *testing.T, drawConfig func(*rapid.T) smConfig) {
	// rapid stops shrinking when a failure does not repeat, so failures are cached.
	failures := make(map[string]*smMachine)
	rapid.Check(t, func(rt *rapid.T) {
		config, steps := drawConfig(rt), smDrawSteps(rt)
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
	})
}

// smRunInEnv runs a sequence on a new cluster. It returns nil if the harness
// itself failed the test.
func smRunInEnv(t *testing.T, config smConfig, steps []smStep) (m *smMachine) {
	if !config.realClock {
		withSerialEnv(t, smBrokers, smPartitions, func(_ *testing.T, env *testEnv) { m = smRun(env, config, steps, synctest.Wait) }, config.clusterOptions()...)
		return m
	}
	t.Run("case", func(t *testing.T) {
		env := newTestEnv(t, smBrokers, smPartitions, func() {}, config.clusterOptions()...)
		env.speedup = 20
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
	n         int // count, offset or index
}

// smActions lists an action more than once to make it more frequent.
var smActions = []func(*smMachine, smStep){
	(*smMachine).poll, (*smMachine).produce, (*smMachine).acknowledge, (*smMachine).seek,
	(*smMachine).acknowledgeAcrossSeek, (*smMachine).produceInTxn, (*smMachine).endTxn, (*smMachine).idle,
	(*smMachine).recreateTopic, (*smMachine).rebalance, (*smMachine).commitHeld, (*smMachine).restart,
	(*smMachine).pause, (*smMachine).resume, (*smMachine).moveLeader, (*smMachine).deleteRecords,
	(*smMachine).commitAll, (*smMachine).produceInTxn, (*smMachine).endTxn, (*smMachine).resume,
	(*smMachine).poll, (*smMachine).acknowledgeByOffset, (*smMachine).keepPolling, (*smMachine).compact,
	(*smMachine).produceUndecodable, (*smMachine).produceUnlistedAbort, (*smMachine).handleErrors, (*smMachine).slowLink,
	(*smMachine).slowMetadata, (*smMachine).throttle, (*smMachine).silenceBroker, (*smMachine).lagFollower,
	(*smMachine).closeInOutage, (*smMachine).produce, (*smMachine).idle, (*smMachine).poll,
}

func smDrawSteps(t *rapid.T) []smStep {
	step := rapid.Custom(func(t *rapid.T) smStep {
		return smStep{
			action:    smDrawUniform(t, len(smActions), "action"),
			actor:     rapid.IntRange(0, 1).Draw(t, "actor"),
			partition: rapid.Int32Range(0, smPartitions-1).Draw(t, "partition"),
			n:         rapid.IntRange(0, 31).Draw(t, "n"),
		}
	})
	// rapid's slices average five elements. Several of them make a long sequence
	// that, unlike one with a minimum length, can still shrink to nothing.
	return slices.Concat(rapid.SliceOfN(rapid.SliceOf(step), 10, 10).Draw(t, "steps")...)
}

// smDrawUniform draws an index below n. rapid's own integers favour small values.
func smDrawUniform(t *rapid.T, n int, label string) int {
	const prime = 7919
	return rapid.IntRange(0, 1<<20).Draw(t, label) * prime % n
}
