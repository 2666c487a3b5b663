package rcconsumer

import (
	"fmt"
	"slices"
	"time"
)

// life finds what keeps the whole consumer from its work for good, or by the
// caller's own doing, and reports whether it can come back to it.
func (c *Consumer) life(f findings) (live bool) {
	c.mu.Lock()
	closed := c.closedAt
	c.mu.Unlock()
	over := c.ctx.Err() != nil
	switch {
	case over && closed.IsZero():
		f.add(CauseClosed, spot{}, later(c.ctxEndedAt.get(c.watch.began), c.watch.began), "its context has ended")
	case over:
		f.add(CauseClosed, spot{}, closed, "")
	case !closed.IsZero():
		f.add(CauseClosed, spot{}, closed, "it is about to be")
	case c.group != nil:
		return c.group.life(f)
	}
	return !over
}

// trouble finds everything else.
func (c *Consumer) trouble(now time.Time, f findings) {
	c.mu.Lock()
	known, brokers := c.known, make([]*broker, 0, len(c.brokers))
	for _, b := range c.brokers {
		brokers = append(brokers, b)
	}
	c.mu.Unlock()
	c.outage(now, known, brokers, f)
	c.startFindings(now, f)
	f.addDialFailures(c.watch.broken(now, known))
	for _, b := range brokers {
		b.findings(now, f)
	}
	c.meta.findings(f)
	var offsetsOverdue time.Time
	if c.group != nil {
		c.group.findings(now, f)
		if since, long := c.group.unanswered(now); long {
			offsetsOverdue = since
		}
	}
	var waiting []finding
	full := false
	for _, p := range c.allPartitions() {
		paused := c.pauses.paused(p.topic, p.id)
		p.mu.Lock()
		p.findingsLocked(now, paused, offsetsOverdue, f)
		if !paused && p.deliverableLocked() {
			waiting = append(waiting, finding{at: spotOf(p.key()), since: p.waits})
			full = full || !p.roomLocked()
		}
		p.mu.Unlock()
	}
	c.callerFindings(now, waiting, full, f)
}

// outage tells that no broker can be reached. That nothing answers is not enough:
// there may be one that was not asked. Metadata asks any.
func (c *Consumer) outage(now time.Time, known map[int32]bool, brokers []*broker, f findings) {
	late := lateBrokers(brokers, now)
	if !c.meta.ails.look().on() && !c.watch.allFail(known, late) {
		return
	}
	if s := c.watch.unreachable(now, earliest(late)); s.on() {
		f.add(CauseUnreachable, spot{}, s.since, brief(s.err))
	}
}

// startFindings tells that the consumer has not come to its work yet.
func (c *Consumer) startFindings(now time.Time, f findings) {
	w := c.watch
	first := w.FirstResponse()
	named, all := c.subscribed()
	switch {
	case first.IsZero() && (c.group != nil || all || len(named) > 0):
		f.add(CauseStarting, spot{}, w.began, "no broker has answered yet")
	case c.group == nil || c.group.joined.isSet():
	case w.GroupContacted() || now.Sub(first) < joinPatience, w.CoordinatorRequested() && c.mayJoin(named):
		text := "the member has not joined " + c.group.spot().String() + " yet"
		if since := w.JoinPendingSince(); !since.IsZero() && now.Sub(since) > joinWait {
			text += ": the coordinator waits for other members, or for the session of one that is gone to end"
		}
		f.add(CauseStarting, spot{}, w.began, text)
	}
}

// joinWait is how long a JoinGroup may be unanswered before that is told.
const joinWait = 3 * time.Second

// mayJoin reports whether there is a topic for which a member joins its group,
// as far as is known: of patterns kgo alone knows what they match.
func (c *Consumer) mayJoin(named []string) bool {
	if c.cfg.regex {
		return len(c.cl.GetConsumeTopics()) > 0
	}
	return slices.ContainsFunc(named, func(topic string) bool {
		return !c.meta.topics.failing(key{topic: topic, partition: -1})
	})
}

// joinPatience is how long kgo may take to find a topic to join the group for.
// There is none after that.
const joinPatience = 5 * time.Second

// findingsLocked tells what is amiss with the partition.
func (p *partition) findingsLocked(now time.Time, paused bool, offsetsOverdue time.Time, f findings) {
	at := spotOf(p.key())
	if p.leaving || p.gone {
		return
	}
	if !paused && p.phase != resting { // else nobody tries
		f.streak(CauseFetch, at, p.ails.fetch)
	}
	if p.phase == awaiting || p.phase == fetching && p.doubted { // else nobody asks
		f.streak(CauseListOffsets, at, p.ails.list)
	}
	if p.pos.Next <= p.ails.decodeAt {
		f.streak(CauseUnreadable, at, p.ails.decode)
	}
	if s := p.ails.stopped; p.phase == resting && s.on() {
		f.add(CauseStopped, at, s.since, brief(s.err))
	}
	if p.phase == assigned {
		if !offsetsOverdue.IsZero() {
			f.add(CauseGroupOffsets, at, offsetsOverdue, "")
		}
		return
	}
	if paused {
		return
	}
	heard, told := later(p.pos.UpdatedAt, p.began), p.ails.fetch.on() || p.ails.list.on() // an error came, and says more
	if !told && now.Sub(heard) > lateAfter*p.cfg.stableInterval {
		f.add(CauseLate, at, heard, "")
	}
	if since := p.probe.since; p.phase == fetching && !since.IsZero() && now.Sub(since) >= noDataAfter {
		f.add(CauseNoData, at, since, fmt.Sprintf("fetch offset %d", p.fetchOffset))
	}
	if p.blockedLocked(now) {
		f.add(CauseBlocked, at, p.heldSince, fmt.Sprintf("last stable offset %d, high watermark %d", p.pos.LastStableOffset, p.pos.HighWatermark))
	}
}

const (
	// offsetsPatience is how long the group may take to say where to begin.
	offsetsPatience = 5 * time.Second
	// lateAfter is in intervals of StableOffsetInterval, within which two
	// attempts to learn the ends of a partition are made.
	lateAfter = 3
	// noDataAfter is how long empty responses last before Health reports them.
	noDataAfter = 2 * time.Second
)

// blockedLocked reports whether everything readable was read, and an open
// transaction has held back the rest for long.
func (p *partition) blockedLocked(now time.Time) bool {
	return !p.pos.readUncommitted && p.phase == fetching && p.pos.HeldBack() > 0 && p.positionLocked().CaughtUp() &&
		!p.heldSince.IsZero() && now.Sub(p.heldSince) >= p.cfg.blockedAfter
}

// findings tells what is amiss with the broker as far as Fetch is concerned.
func (b *broker) findings(now time.Time, f findings) {
	s, cause := b.ails.look(), CauseFetch
	if s.on() && isTransport(s.err) {
		cause = CauseBroker
	}
	if now.Sub(s.last) < max(connectMemory, 2*b.c.cfg.requestTimeout) { // else nobody tries any more
		f.streak(cause, brokerSpot(b.id), s)
	}
	if sent := b.late(now); !s.on() && !sent.IsZero() { // the failure that follows says more
		f.add(CauseLate, brokerSpot(b.id), sent, "Fetch")
	}
}

// lateBrokers are the brokers that are late, and since when.
func lateBrokers(brokers []*broker, now time.Time) map[int32]time.Time {
	late := make(map[int32]time.Time)
	for _, b := range brokers {
		if sent := b.late(now); !sent.IsZero() {
			late[b.id] = sent
		}
	}
	return late
}

// earliest is the first of some times, zero if there is none.
func earliest(times map[int32]time.Time) (first time.Time) {
	for _, t := range times {
		if first.IsZero() || t.Before(first) {
			first = t
		}
	}
	return first
}

// findings tells what is amiss with metadata, and with topics as it has them.
func (m *metadata) findings(f findings) {
	if s := m.ails.look(); s.on() {
		cause, at := causeOf(s.err, CauseMetadata), spot{}
		if cause != CauseMetadata {
			at.own = "metadata"
		}
		f.streak(cause, at, s)
	}
	m.topics.each(func(k key, s streak) { f.streak(CauseMetadata, spotOf(k), s) })
}

func (g *group) spot() spot {
	name := g.c.cfg.group
	if len(name) > maxGroupName {
		name = name[:maxGroupName] + "..."
	}
	return spot{own: "group " + name}
}

// maxGroupName is how much of a group's name is told: the names of topics end
// there by themselves.
const maxGroupName = 249

// life tells that the member has left, and reports whether it can come back to
// work.
func (g *group) life(f findings) (live bool) {
	began := g.c.watch.began
	late, why := g.guard.overdue.Load(), ""
	switch {
	case late == nil:
	case late.Left:
		why = "no poll for " + late.Interval.String()
	default:
		f.add(CausePollInterval, g.spot(), late.Since, "no poll for "+late.Interval.String())
	}
	if leaves := g.leaves.get(began); !leaves.IsZero() {
		f.add(CauseLeftGroup, g.spot(), leaves, why)
	}
	return !g.left.isSet()
}

// findings tells what is amiss with the membership and with commits.
func (g *group) findings(now time.Time, f findings) {
	f.streak(CauseCommit, g.spot(), g.commits.ails.look())
	if f.has(CauseLeftGroup, CausePollInterval) {
		return
	}
	w := g.c.watch
	if s := w.GroupFailure(); s.on() {
		f.streak(CauseGroup, g.spot(), s)
		return
	}
	heard := later(w.LastHeartbeat(), g.joined.get(w.began))
	if !g.joined.isSet() || !w.JoinPendingSince().IsZero() || now.Sub(heard) < g.silence() {
		return
	}
	f.add(CauseGroup, g.spot(), heard, "no answer to a heartbeat")
}

// silence is how long a coordinator may answer no heartbeat. A server that
// chooses the interval of heartbeats itself (KIP-848) keeps below the first.
func (g *group) silence() time.Duration {
	return max(g.c.cfg.sessionTimeout/2, 3*g.c.cfg.heartbeatInterval)
}

// pollPatience is how long records may wait for a poll before that is told.
const pollPatience = time.Minute

// callerFindings tells that nobody takes what waits.
func (c *Consumer) callerFindings(now time.Time, waiting []finding, full bool, f findings) {
	c.noteStir()
	if c.polls.Load() > 0 {
		return
	}
	last, detail := c.pollEnded.get(c.watch.began), ""
	if full || c.budget.full() {
		detail = "the buffer is full"
	}
	for _, w := range waiting {
		if since := later(w.since, last); now.Sub(since) >= pollPatience {
			f.add(CauseNotPolled, w.at, since, detail)
		}
	}
}
