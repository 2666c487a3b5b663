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
	smCases = flag.Int("statemachine-cases", 60, "number of step sequences that TestStateMachine runs")
	smSeed  = flag.Uint64("statemachine-seed", 1, "seed of TestStateMachine; 0 picks a random one, -rapid.seed overrides it")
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
//   - the consumer finally reaches the LSO and can commit it.
//
// For a longer run:
//
//	go test ./rcconsumer -run TestStateMachine -statemachine-cases 5000 -statemachine-seed 0
func TestStateMachine(t *testing.T) {
	if flag.Lookup("rapid.seed").Value.String() == "0" {
		smSetFlag(t, "rapid.seed", strconv.FormatUint(*smSeed, 10))
	}
	groups := slices.Sorted(maps.Keys(balancerOpts))
	t.Run("fake clock", func(t *testing.T) {
		smSetFlag(t, "rapid.checks", strconv.Itoa(*smCases))
		smCheck(t, func(t *rapid.T) smConfig {
			return smDrawConfig(t, rapid.SampledFrom(append(groups, smNoGroup)).Draw(t, "group"), false)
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
			rt.Logf("%+v\n%s", config, strings.Join(slices.Compact(slices.Clone(m.trace)), "\n"))
			rt.Fatal(m.violation)
		}
	})
}

// smRunInEnv runs a sequence on a new cluster. It returns nil if the harness
// itself failed the test.
func smRunInEnv(t *testing.T, config smConfig, steps []smStep) (m *smMachine) {
	if !config.realClock {
		withSerialEnv(t, smBrokers, smPartitions, func(_ *testing.T, env *testEnv) { m = smRun(env, config, steps, synctest.Wait) })
		return m
	}
	t.Run("case", func(t *testing.T) {
		env := newTestEnv(t, smBrokers, smPartitions, func() {})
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

// Group kinds that need special handling; the others are keys of balancerOpts.
const (
	smNoGroup = "none"
	smKIP848  = "KIP-848"
)

type smCommitMode string

const (
	smManual smCommitMode = "manual"
	smMarks  smCommitMode = "marks"
	smAuto   smCommitMode = "auto"
	smGreedy smCommitMode = "greedy"
)

// smConfig is the consumer configuration of one sequence.
type smConfig struct {
	group       string
	commitMode  smCommitMode
	bufferBytes int64 // 0: default
	maxFetches  int   // -1: default
	oneBatch    bool  // one batch per Fetch response
	startEmpty  bool  // no records before the first step
	realClock   bool
	reuse       bool // ReuseRecords
}

// allowsTwoMembers reports whether a join may wait for another member. During a
// classic join kgo blocks commits and its auto-commit loop on a mutex, which stops
// a synctest clock.
func (c smConfig) allowsTwoMembers() bool {
	return c.realClock || c.group == smKIP848
}

func smDrawConfig(t *rapid.T, group string, realClock bool) smConfig {
	return smConfig{
		group:       group,
		realClock:   realClock,
		commitMode:  rapid.SampledFrom([]smCommitMode{smManual, smMarks, smAuto, smGreedy}).Draw(t, "commit mode"),
		bufferBytes: rapid.SampledFrom([]int64{0, 1, 4096}).Draw(t, "BufferBytes"),
		maxFetches:  rapid.SampledFrom([]int{-1, 1, 0}).Draw(t, "MaxConcurrentFetches"),
		oneBatch:    rapid.Bool().Draw(t, "one batch per response"),
		startEmpty:  rapid.IntRange(0, 3).Draw(t, "start") == 3,
		reuse:       rapid.Bool().Draw(t, "ReuseRecords"),
	}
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
	(*smMachine).poll,
}

func smDrawSteps(t *rapid.T) []smStep {
	step := rapid.Custom(func(t *rapid.T) smStep {
		return smStep{
			action:    rapid.IntRange(0, len(smActions)-1).Draw(t, "action"),
			actor:     rapid.IntRange(0, 1).Draw(t, "actor"),
			partition: rapid.Int32Range(0, smPartitions-1).Draw(t, "partition"),
			n:         rapid.IntRange(0, 31).Draw(t, "n"),
		}
	})
	// rapid's slices average five elements. Several of them make a long sequence
	// that, unlike one with a minimum length, can still shrink to nothing.
	return slices.Concat(rapid.SliceOfN(rapid.SliceOf(step), 10, 10).Draw(t, "steps")...)
}

// smLocation is an offset in one incarnation of the topic. Every record's value
// is its location.
type smLocation struct {
	incarnation int
	offset      int64
}

const smLocationFormat = "v%d@%d"

func (l smLocation) String() string { return fmt.Sprintf(smLocationFormat, l.incarnation, l.offset) }

type smVisibility int

const (
	smVisible   smVisibility = iota
	smUndecided              // in an open transaction
	smInvisible              // aborted, or a marker
)

// smEntry is the model of one offset.
type smEntry struct {
	visibility smVisibility
	producer   int // set for undecided records

	delivered, acknowledged, skipped bool
}

// smLog is the model of one incarnation of a partition.
type smLog struct {
	start   int64
	entries []smEntry // by offset, including deleted ones
}

func (l *smLog) end() int64 { return int64(len(l.entries)) }

// first returns the lowest matching offset at or after from, or the log end.
// It ignores deleted and invisible entries.
func (l *smLog) first(from int64, match func(smEntry) bool) int64 {
	for o := max(from, l.start); o < l.end(); o++ {
		if e := l.entries[o]; e.visibility != smInvisible && match(e) {
			return o
		}
	}
	return l.end()
}

func (l *smLog) lso() int64 {
	return l.first(0, func(e smEntry) bool { return e.visibility == smUndecided })
}

// nextRecord is the first offset that a consumer at from must not pass.
func (l *smLog) nextRecord(from int64) int64 {
	return l.first(from, func(smEntry) bool { return true })
}

// commitLimit is the highest offset that the group may commit.
func (l *smLog) commitLimit() int64 {
	return l.first(0, func(e smEntry) bool { return !e.acknowledged && !e.skipped })
}

func (l *smLog) firstUndelivered() int64 {
	return l.first(0, func(e smEntry) bool { return !e.delivered && !e.skipped })
}

// acknowledge covers a record and, as in Kafka, all records before it.
func (l *smLog) acknowledge(offset int64) {
	for o := range offset + 1 {
		l.entries[o].acknowledged = true
	}
}

// skip records a seek. A backward seek skips nothing.
func (l *smLog) skip(from, to int64) {
	for o := from; o < to; o++ {
		l.entries[o].skipped = true
	}
}

// endTxn decides a producer's open records and, if it has some, adds the marker.
func (l *smLog) endTxn(producer int, outcome smVisibility) (wasOpen bool) {
	for o, e := range l.entries {
		if e.visibility == smUndecided && e.producer == producer {
			l.entries[o].visibility, wasOpen = outcome, true
		}
	}
	if wasOpen {
		l.entries = append(l.entries, smEntry{visibility: smInvisible})
	}
	return wasOpen
}

// smCursor lists where a member may continue in a partition, oldest first. It has
// several elements only while the application cannot know the order of two
// events: an assignment and a poll, or a seek and the detection of a new topic.
type smCursor []smLocation

// offsetIn is where reading continues in an incarnation: a newer one starts at 0.
func (l smLocation) offsetIn(incarnation int) int64 {
	if l.incarnation < incarnation {
		return 0
	}
	return l.offset
}

// advance moves past a delivered record and reports whether it was next in order.
func (c *smCursor) advance(log *smLog, record smLocation) bool {
	i := slices.IndexFunc(*c, func(l smLocation) bool {
		from := l.offsetIn(record.incarnation)
		return l.incarnation <= record.incarnation && from <= record.offset && record.offset <= log.nextRecord(from)
	})
	if i < 0 {
		return false
	}
	*c = (*c)[i:]
	(*c)[0] = smLocation{record.incarnation, record.offset + 1}
	return true
}
