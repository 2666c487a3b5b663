package statemachine

import (
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
	"example.com/readcommitted/rcconsumer/internal/testhook"
)

const (
	// smRecoveryTime is how long the consumer may take to return to normal after a
	// disturbance. It covers the longest backoff and a refresh of the end offsets.
	smRecoveryTime = 12 * time.Second
	// smStallTime is how long a stall may last without a Health reason.
	smStallTime = 20 * time.Second
	// smSlowStallTime applies on a slow link. A partition that changes its replica waits for three
	// responses, and each may take 10 s before it is overdue.
	smSlowStallTime = 35 * time.Second
	// smIdleTime is how long checkIdle measures the traffic.
	smIdleTime = 8 * time.Second

	smQuickClose = 3 * time.Second
	// smSlowClose allows for kgo's retries of a commit and of LeaveGroup.
	smSlowClose = 5 * time.Minute
)

// smBudget is the traffic that a member may cause per second.
type smBudget struct{ requests, dials float64 }

var (
	// smIdleBudget allows for two Fetch requests per broker, a heartbeat and the
	// refresh of end offsets, with as much again to spare.
	smIdleBudget = smBudget{requests: 14, dials: 0.3}
	// smBusyBudget holds during faults and while records flow.
	smBusyBudget = smBudget{requests: 150, dials: 10}
)

// calm reports whether the consumer has had time to recover from all disturbances.
func (m *smMachine) calm() bool {
	return !m.config.realClock && !m.link.currentFaults().slowLink && time.Since(m.disturbedUntil) >= smRecoveryTime
}

// check verifies the invariants that hold at any time.
func (m *smMachine) check() {
	m.observe()
	m.checkCommits()
	if m.link.sawBusyLoop() {
		m.fail("economy: a busy loop", fmt.Sprint(m.link.takeTraffic()))
	}
	if seen := m.link.seenLookAheads(); seen.stray > 0 {
		m.fail("an ordinary Fetch was at read_uncommitted", fmt.Sprintf("%+v", seen))
	}
	if m.config.realClock {
		return
	}
	m.checkAnomalies()
	for _, c := range m.members {
		m.checkConnections(c)
		for p := range int32(smPartitions) {
			m.checkPosition(c, p)
		}
	}
}

// checkAnomalies requires a cause for an anomaly. A consumer that misreads the aborted
// transactions of a response would otherwise be saved by the markers.
func (m *smMachine) checkAnomalies() {
	mayMisread := m.config.byName && m.incarnation() > 0 // a transaction of the old topic may meet a marker of the new one
	if a := m.lastAnomaly.Load(); a != nil && !mayMisread && !m.link.hasOmittedAbort() {
		m.fail("truth: an anomaly has no cause", fmt.Sprintf("%+v", *a))
	}
}

func (m *smMachine) checkCommits() {
	mode := m.config.commitMode
	commitsStart := mode == smAuto || mode == smGreedy || mode == smMarks || (m.hasCommitted && m.config.start == smAtEnd)
	for p := range int32(smPartitions) {
		if committed, limit := m.env.Committed(p), m.log(p).commitLimit(commitsStart); committed > limit {
			m.fail("a commit passed an unacknowledged record", fmt.Sprintf("p%d is committed at %d, the limit is %d", p, committed, limit))
		}
	}
}

// checkPosition compares a member's end offsets and lag with the model.
func (m *smMachine) checkPosition(c *smMember, p int32) {
	if pos := c.takeRevoked(p); pos != nil && c.incarnation == m.incarnation() && m.omitsRecords(p, *pos) {
		m.fail("truth: the lag omits unread records", fmt.Sprintf("p%d in OnPartitionsRevoked: %+v", p, *pos))
	}
	pos, assigned := c.Position(rctest.Topic, p)
	informed := !m.link.currentFaults().slowLink && time.Since(m.obscuredUntil) >= smRecoveryTime
	expired := m.config.maxPollInterval && time.Since(c.polledAt) >= smMaxPollInterval
	unwatched := time.Now().Before(m.unwatchedUntil)
	if !assigned || pos.Next < 0 || c.incarnation < m.incarnation() && (!informed || expired || unwatched) {
		return // the position may belong to a deleted topic
	}
	fresh := informed && !expired && pos.LastStableOffset >= 0
	log := m.log(p)
	switch {
	case pos.LastStableOffset > log.lso():
		m.fail("truth: the reported LSO is too high", m.describe(p))
	case m.omitsRecords(p, pos):
		m.fail("truth: the lag omits unread records", m.describe(p))
	case fresh && pos.LastStableOffset < log.lsoAt(time.Now().Add(-rcconsumer.DefaultStableOffsetInterval)):
		m.fail("truth: the reported LSO is older than StableOffsetInterval", m.describe(p))
	}
}

func (m *smMachine) omitsRecords(p int32, pos rcconsumer.Position) bool {
	unread := m.log(p).records(pos.Next, pos.LastStableOffset)
	return pos.Next >= 0 && (pos.ReadableLag() < unread || pos.CaughtUp() && unread > 0)
}

// checkStalls follows a poll of each member. A member that has not advanced
// in a partition with unread records for smStallTime needs a Health reason. A new highest
// fetch offset is an advance, because a transaction may wait for later responses.
func (m *smMachine) checkStalls() {
	limit := smStallTime
	if m.link.currentFaults().slowLink {
		limit = smSlowStallTime
	}
	for _, c := range m.members {
		if m.calm() {
			m.endLookups(c)
		}
		for p := range int32(smPartitions) {
			state, log := &c.partitions[p], m.log(p)
			pos, assigned := c.Position(rctest.Topic, p)
			fetched := testhook.FetchOffset(c.Consumer, rctest.Topic, p)
			switch {
			case !assigned || state.paused || log.records(pos.Next, log.lso()) == 0 || len(c.Health().Reasons) > 0:
				state.waitingSince = time.Time{}
			case state.waitingSince.IsZero() || state.waitingAt != pos.Next || fetched > state.waitingFetched:
				state.waitingSince = time.Now()
				state.waitingAt = pos.Next
				state.waitingFetched = fetched
			case time.Since(state.waitingSince) >= limit:
				m.fail("truth: a stalled consumer has no Health reason", m.describe(p))
			}
		}
	}
}

// checkIdle checks the health and the traffic of members that have caught up.
func (m *smMachine) checkIdle() {
	for deadline := time.Now().Add(smProgressTimeout); m.violation == "" && !m.calm(); {
		if time.Now().After(deadline) {
			m.fail("progress: the group does not settle", m.describe(0))
			return
		}
		m.handleErrors(smStep{})
		m.pollAll()
	}
	m.pollUntil("progress: the consumer did not reach the LSO", m.reachedLSO)
	if m.grouped() {
		m.commitEverything() // Health reports a failed commit until one succeeds
	}
	m.addTrace("idle")
	m.link.takeTraffic()
	began := time.Now()
	for m.violation == "" && time.Since(began) < smIdleTime {
		m.pollAll()
	}
	if !m.calm() {
		return // a static member's session has expired meanwhile
	}
	m.checkTraffic("economy: too much idle traffic", smIdleBudget, time.Since(began))
	m.checkHealthy("truth: a caught-up consumer has a Health reason")
	m.checkReadAheadEnded("cost: read-ahead outlasts the backlog", rctest.AheadIdleTime+time.Second)
	for _, c := range m.members {
		m.endLookups(c)
	}
}

// flows reports whether nothing but a pause or an open transaction holds a member up.
func (m *smMachine) flows() bool {
	for p := range int32(smPartitions) {
		for _, c := range m.members {
			pos, _ := c.Position(rctest.Topic, p)
			undecodable := m.log(p).first(pos.Next, func(e smEntry) bool { return e.undecodable }) < m.log(p).end()
			if undecodable || c.partitions[p].resumeAt != nil || c.anomaly(p) != nil || m.link.replicas[p].follower != nil {
				return false
			}
		}
	}
	return time.Now().After(m.awaitedUntil)
}

func (m *smMachine) checkHealthy(invariant string) {
	// A failed connection is reported for a minute if the member has no use for the broker.
	mayIgnoreBroker := m.linkFailed && time.Since(m.disturbedUntil) < time.Minute
	for _, c := range m.members {
		usesBoth := len(m.members) == 1 && !m.config.followers && m.env.LeaderFor(rctest.Topic, 0) != m.env.LeaderFor(rctest.Topic, 1)
		unfounded := func(r rcconsumer.Reason) bool {
			return r.Cause != rcconsumer.CauseBlocked && (r.Cause != rcconsumer.CauseBroker || !mayIgnoreBroker || usesBoth) &&
				(r.Cause != rcconsumer.CauseCommit || c.UncommittedOffsets() == nil) // lasts until a commit succeeds
		}
		if health := c.Health(); !health.Ready || slices.ContainsFunc(health.Details, unfounded) {
			m.fail(invariant, fmt.Sprintf("%s: %q", c.name, health.Reasons))
		}
	}
}

// checkTraffic checks the traffic of the last d.
func (m *smMachine) checkTraffic(invariant string, budget smBudget, d time.Duration) {
	traffic, requests := m.link.takeTraffic(), 0
	for _, n := range traffic.requests {
		requests += n
	}
	if scale := d.Seconds() * float64(len(m.members)); float64(requests) > budget.requests*scale || float64(traffic.dials) > budget.dials*scale {
		m.fail(invariant, fmt.Sprintf("%d connections and %v in %v", traffic.dials, traffic.requests, d))
	}
}

// closeMember closes a member. It may take long only if it needs a coordinator
// that may be slow to respond.
func (m *smMachine) closeMember(c *smMember) {
	m.observe()
	limit := smQuickClose
	delayed := m.link.currentFaults().outage || !m.config.sparesGroupProtocol() && !m.calm()
	awaitsMember := !m.config.sparesGroupProtocol() && time.Now().Before(m.awaitedUntil)
	if awaitsMember || m.grouped() && delayed && m.needsCoordinator(c) {
		limit = smSlowClose
	}
	began := time.Now()
	c.CloseAllowingRebalance()
	m.applyAssignments(c, false)
	if took := time.Since(began); took > limit && !m.config.realClock {
		m.fail("economy: Close took too long", fmt.Sprintf("%s took %v, the limit is %v", c.name, took, limit))
	}
	m.disturb(0)
	if m.grouped() && (delayed || m.config.static && len(m.members) > 1) {
		m.awaitedUntil = time.Now().Add(smSlowClose)
	}
}

// needsCoordinator reports whether Close must leave the group, or may have to
// finish a join or commit a returned record or a seek. A commit of markers is
// optional.
func (m *smMachine) needsCoordinator(c *smMember) bool {
	mayBeJoining := !m.config.sparesGroupProtocol() && (len(m.members) > 1 || !m.calm())
	if !m.config.static || m.config.group == smKIP848 || mayBeJoining {
		return true
	}
	uncommitted := func(r *kgo.Record) bool {
		_, l := m.locate(r)
		return l.incarnation < m.incarnation() || r.Offset >= m.env.Committed(r.Partition)
	}
	sought := func(p smPartition) bool { return p.sought }
	return m.config.commitMode != smManual && (slices.ContainsFunc(c.held, uncommitted) || slices.ContainsFunc(c.partitions[:], sought))
}
