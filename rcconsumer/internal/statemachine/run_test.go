package statemachine

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
	"example.com/readcommitted/rcconsumer/internal/testhook"
)

// smMachine runs one sequence against the cluster and the model.
type smMachine struct {
	env       *rctest.Env
	cluster   *kafkatest.Cluster
	link      *smLink
	config    smConfig
	settle    func() // waits for background work that needs no time
	producers [smProducers]*kafkatest.Producer
	members   []*smMember
	// hasCommitted is set once the application has asked for a commit. The starts of its other partitions then get one too.
	hasCommitted bool

	logs        []*[smPartitions]smLog // by incarnation
	recreations atomic.Int32           // also read by callbacks

	lastAnomaly atomic.Pointer[rcconsumer.Anomaly]

	runs     rctest.AheadRuns
	process  kgo.Opt // gives the members their own read-ahead memory
	backlogs int     // calls of enterBacklog that had to start a run
	// duringRun holds the names of the actions that began while a range was in flight or cached.
	duringRun map[string]bool

	disturbedUntil time.Time // see disturb
	obscuredUntil  time.Time // see obscure
	unwatchedUntil time.Time // see slowMetadata
	awaitedUntil   time.Time // a join may wait until then for a member that has closed
	linkFailed     bool      // a fault may have delayed the group protocol
	exceededWait   bool      // the list has decided a transaction whose marker no request could reach

	trace     []string
	traced    string // the last line, without its time
	violation string // the first invariant that failed
}

// smRun runs the steps up to the first violation.
func smRun(env *rctest.Env, config smConfig, steps []smStep, settle func()) *smMachine {
	m := &smMachine{
		env: env, config: config, settle: settle, logs: []*[smPartitions]smLog{{}},
		process: rctest.SeparateProcessWithFastLogins(), duringRun: make(map[string]bool),
		cluster: kafkatest.Attach(env.T, env.Cluster, env.Options()...),
		link: &smLink{
			env: env, config: config, changed: make(chan struct{}), batchBytes: make(map[smBatchKey]int),
			sessions: make(map[int32]*smSession), traffic: smTraffic{requests: make(map[string]int)},
		},
	}
	env.T.Cleanup(m.link.close)
	require.NoError(env.T, env.DeleteTopic(rctest.Topic)) // it lacks the drawn settings
	m.createTopic(rctest.Topic, smPartitions)
	if config.padding > 0 {
		m.createTopic(smPaddingTopic, config.padding)
		m.link.paddingID = env.TopicInfo(smPaddingTopic).TopicID
	}
	if !config.startEmpty {
		for p := range int32(smPartitions) {
			m.produce(smStep{partition: p, n: 5})
		}
	}
	m.members = []*smMember{m.newMember("A")}
	if config.realClock {
		m.members = append(m.members, m.newMember("B"))
	}
	for _, step := range steps {
		m.runStep(step)
	}
	m.check()
	if m.violation == "" {
		m.finish()
	}
	m.endFaults(false)
	for _, c := range m.members {
		m.closeMember(c)
	}
	m.checkCommits()
	m.checkReadAheadEnded("cost: read-ahead outlasts Close", 0)
	return m
}

func (m *smMachine) runStep(s smStep) {
	if s.inBacklog && m.violation == "" {
		m.enterBacklog(s)
	}
	m.check()
	if m.violation != "" {
		return
	}
	action := smActions[s.action]
	if m.holdsRanges() {
		m.duringRun[action.name()] = true
	}
	action.run(m, s)
}

func (m *smMachine) createTopic(name string, partitions int32) {
	var configs map[string]string
	if m.config.compacted {
		configs = map[string]string{"cleanup.policy": "compact"}
	}
	require.NoError(m.env.T, m.env.CreateTopic(name, partitions, configs))
	for p := range partitions { // kfake picks leaders at random
		require.NoError(m.env.T, m.env.MoveTopicPartition(name, p, p%smBrokers))
		if m.config.followers {
			m.env.SetFollowers(name, p, []int32{smNearBroker})
		}
	}
}

func (m *smMachine) addTrace(line string) {
	if m.violation == "" && line != m.traced {
		m.trace = append(m.trace, fmt.Sprintf("%6.2fs %s", m.env.Elapsed().Seconds(), line))
		m.traced = line
	}
}

// fail records a violation. The detail goes to the trace, because rapid shrinks
// only failures whose message repeats exactly.
func (m *smMachine) fail(invariant, detail string) {
	if m.violation == "" && !smIgnores(invariant) {
		m.addTrace("VIOLATION: " + detail)
		m.violation = invariant
	}
}

func (m *smMachine) incarnation() int           { return int(m.recreations.Load()) }
func (m *smMachine) log(partition int32) *smLog { return &m.logs[m.incarnation()][partition] }
func (m *smMachine) member(s smStep) *smMember  { return m.members[s.actor%len(m.members)] }
func (m *smMachine) grouped() bool              { return m.config.group != smNoGroup }

// holdsRanges reports whether a member has a range in flight or cached.
func (m *smMachine) holdsRanges() bool {
	m.settle()
	return m.config.readsAhead() && testhook.HoldsRanges(m.members[0].Consumer)
}

// scaled shortens a duration on the real clock.
func (m *smMachine) scaled(d time.Duration) time.Duration { return m.env.Scaled(d) }

func (m *smMachine) locate(r *kgo.Record) (*smLog, smLocation) {
	l, err := smParseLocation(string(r.Value))
	if err != nil { // require is too slow for every record
		m.env.T.Fatal(err)
	}
	return &m.logs[l.incarnation][r.Partition], l
}

// observe updates the model with what the members did in the background.
func (m *smMachine) observe() {
	m.settle()
	for _, c := range m.members {
		m.applyAssignments(c, false)
	}
}

// PollAll polls each member once and checks the invariants.
func (m *smMachine) pollAll() {
	began := time.Now()
	for _, c := range m.members {
		m.pollMember(c, 0)
	}
	if time.Now().Equal(began) { // a poll that keeps failing must not stop the clock
		time.Sleep(20 * time.Millisecond)
	}
	m.check()
}

// keepPolling is an application that does nothing but poll.
func (m *smMachine) keepPolling(s smStep) {
	d := []time.Duration{7 * time.Second, 2 * time.Second, 7 * time.Second, 25 * time.Second}[s.n%4]
	m.addTrace(fmt.Sprintf("poll for %v", d))
	for _, c := range m.members {
		for p := range c.partitions {
			c.partitions[p].waitingSince = time.Time{}
		}
	}
	m.link.takeTraffic()
	began := time.Now()
	for m.violation == "" && time.Since(began) < d {
		m.pollAll()
		m.checkStalls()
	}
	m.checkTraffic("economy: too much traffic", smBusyBudget, time.Since(began))
	if m.calm() && d >= rcconsumer.DefaultStableOffsetInterval && m.flows() {
		m.checkHealthy("truth: a flowing consumer has a Health reason")
	}
}

// finish checks progress: first with the open transactions in place, then with
// one more record in every partition, which the group must be able to commit.
func (m *smMachine) finish() {
	if m.config.compacted {
		m.compact(smStep{}) // a log with a compacted tail is the hardest to call consumed
	}
	if !m.config.realClock { // the state that the steps left must be reported truly
		m.idle(smStep{})
		m.keepPolling(smStep{})
	}
	m.addTrace("finish: faults end and all partitions resume")
	m.endFaults(true)
	for i := range m.members {
		for p := range int32(smPartitions) {
			if m.members[i].partitions[p].paused {
				m.resume(smStep{actor: i, partition: p})
			}
		}
	}
	m.pollUntil("progress: the consumer did not reach the LSO", m.reachedLSO)
	m.endFaults(false)
	if !m.config.realClock {
		m.checkIdle()
	}
	m.endAllTxns()
	for p := range int32(smPartitions) {
		m.produce(smStep{partition: p})
	}
	m.pollUntil("progress: the consumer did not reach the LSO", m.reachedLSO)
	if m.config.ahead.catchUp {
		m.checkCatchUp()
	}
	if !m.grouped() {
		return
	}
	m.pollUntil("progress: the group did not commit the LSO", func(p int32) bool {
		m.commitEverything()
		return m.env.Committed(p) == m.log(p).lso()
	})
}

func (m *smMachine) commitEverything() {
	for i, c := range m.members {
		m.acknowledgeRecords(c.held...)
		c.MarkCommitRecords(c.held...)
		m.commitAll(smStep{actor: i})
	}
}

func (m *smMachine) reachedLSO(p int32) bool {
	log := m.log(p)
	for _, c := range m.members {
		pos, ok := c.Position(rctest.Topic, p)
		passedMarkers := pos.Next >= log.lso() || m.config.compacted && log.records(pos.Next, log.lso()) == 0
		if ok && pos.CaughtUp() && pos.LastStableOffset == log.lso() && passedMarkers {
			return log.firstUndelivered() >= log.lso()
		}
	}
	return false
}

// smProgressTimeout is how long the members may deliver nothing. It covers a
// session timeout, and several read timeouts on a slow link.
const smProgressTimeout = 3 * time.Minute

// PollUntil polls all members and handles their errors, until done has held for
// each partition.
func (m *smMachine) pollUntil(invariant string, done func(partition int32) bool) {
	timeout := smProgressTimeout
	if m.config.realClock {
		timeout = rctest.Timeout
	}
	for p := range int32(smPartitions) {
		deadline, undelivered := time.Now().Add(timeout), m.log(p).firstUndelivered()
		furthest, fetched := m.progressFor(p), m.furthestFetch(p)
		// A JoinGroup that began during a fault may time out after it. The member then restarts at its
		// commit, and a slow link may need minutes to regain its position. A second rewind gets no more time.
		mayRewind := m.grouped() && m.linkFailed
		for m.violation == "" && !done(p) {
			if next := m.progressFor(p); next < furthest && mayRewind {
				mayRewind = false
				furthest = next
			}
			if next := m.progressFor(p); next > furthest { // records may be delivered again
				deadline = time.Now().Add(timeout)
				furthest = next
			}
			if next := m.log(p).firstUndelivered(); next != undelivered {
				deadline = time.Now().Add(timeout)
				undelivered = next
			}
			if next := m.furthestFetch(p); next > fetched { // a marker may be minutes away
				deadline = time.Now().Add(timeout)
				fetched = next
			}
			if time.Now().After(deadline) {
				m.fail(invariant, m.describe(p))
				return
			}
			m.handleErrors(smStep{})
			m.pollAll()
			if !m.config.realClock {
				m.checkStalls()
			}
		}
	}
}

// progressFor returns a number that grows while the members get closer to the end of p. An
// empty response proves no compacted tail while another partition's backlog fills it.
func (m *smMachine) progressFor(p int32) (sum int64) {
	log, next := m.log(p), m.furthestPosition(p)
	if !m.config.compacted || next >= log.lso() || log.records(next, log.lso()) > 0 {
		return next
	}
	for other := range int32(smPartitions) {
		sum += m.furthestPosition(other)
	}
	return sum
}

func (m *smMachine) furthestPosition(p int32) (furthest int64) {
	for _, c := range m.members {
		pos, _ := c.Position(rctest.Topic, p)
		furthest = max(furthest, pos.Next)
	}
	return furthest
}

func (m *smMachine) furthestFetch(p int32) (furthest int64) {
	for _, c := range m.members {
		furthest = max(furthest, testhook.FetchOffset(c.Consumer, rctest.Topic, p))
	}
	return furthest
}

func (m *smMachine) describe(p int32) string {
	text := fmt.Sprintf("p%d: LSO %d, first undelivered %d, committed %d", p, m.log(p).lso(), m.log(p).firstUndelivered(), m.env.Committed(p))
	for _, c := range m.members {
		pos, assigned := c.Position(rctest.Topic, p)
		text += fmt.Sprintf("; %s: assigned %t, next %d, LSO %d, lag %d, caught up %t, health %q",
			c.name, assigned, pos.Next, pos.LastStableOffset, pos.ReadableLag(), pos.CaughtUp(), c.Health().Reasons)
	}
	return text
}
