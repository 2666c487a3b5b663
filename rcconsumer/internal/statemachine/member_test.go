package statemachine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// smMember is a consumer and the state of the application that uses it.
type smMember struct {
	*rcconsumer.Consumer
	name        string
	incarnation int           // of the topic when the member started
	held        []*kgo.Record // every record returned so far
	partitions  [smPartitions]smPartition
	polledAt    time.Time
	usage       smUsage

	mu          sync.Mutex
	assignments [smPartitions][]smLocation         // not yet in the cursors; the offset is negative without a commit
	gotPadding  bool                               // partitions of smPaddingTopic were assigned; not yet applied
	anomalies   [smPartitions]*smLocation          // where AnomalyFail has stopped a partition
	revoked     [smPartitions]*rcconsumer.Position // as OnPartitionsRevoked saw it; not yet checked
}

// smPartition is the model of a member's state in one partition.
type smPartition struct {
	cursor smCursor
	// deferredSeek was made while the group's offsets were being fetched. It
	// overrides the next start offset, unless that assignment is revoked first.
	deferredSeek smCursor
	// mustReset is set from the deletion of a topic that the member was reading until
	// its next assignment.
	mustReset bool
	// mayMisread is set if a Fetch by name may read a new topic at the old position.
	mayMisread bool
	// mayResetLate is set until such a member has had time to notice the new topic.
	mayResetLate bool

	paused, sought bool
	resumeAt       *int64    // where to seek to handle the latest poll error
	repairAt       *int64    // a corrupt batch that no seek can skip, because it may hide a marker
	waitingSince   time.Time // since when the position has been waitingAt although a record is due
	waitingAt      int64
	waitingFetched int64 // the highest fetch offset at that position
}

func (m *smMachine) newMember(name string) *smMember {
	c := &smMember{name: name, incarnation: m.incarnation(), polledAt: time.Now()}
	opts := append(m.config.consumerOptions(name),
		m.link.option(&c.usage), kgo.WithContext(m.link.context()), kgo.FetchMaxWait(m.scaled(m.config.maxWait)))
	opts = append(opts, m.process, rcconsumer.WithSlog(slog.New(m.runs.Handler())), rcconsumer.WithHooks(smAnomalyHook{m, c}))
	if m.grouped() && m.config.commitMode == smManual { // in other modes it would replace the final commit
		opts = append(opts, rcconsumer.OnPartitionsRevoked(c.onRevoked))
	}
	if m.grouped() {
		assigned := func(_ context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
			c.mu.Lock()
			defer c.mu.Unlock()
			for p, o := range offsets[rctest.Topic] {
				c.assignments[p] = append(c.assignments[p], smLocation{m.incarnation(), o.EpochOffset().Offset})
				c.anomalies[p] = nil
			}
			if len(offsets[smPaddingTopic]) > 0 {
				c.gotPadding = true
			}
			return offsets, nil
		}
		opts = append(opts, kgo.AdjustFetchOffsetsFn(assigned),
			kgo.HeartbeatInterval(m.scaled(time.Second)), kgo.AutoCommitInterval(m.scaled(2*time.Second)))
	} else {
		for p := range c.partitions {
			c.partitions[p].cursor = smCursor{m.config.start.in(m.incarnation())}
		}
	}
	c.Consumer = m.env.Consumer(opts...)
	m.disturb(0)
	return c
}

func (c *smMember) onRevoked(_ context.Context, consumer *rcconsumer.Consumer, revoked map[string][]int32) {
	for _, p := range revoked[rctest.Topic] {
		pos, _ := consumer.Position(rctest.Topic, p)
		c.mu.Lock()
		c.revoked[p] = &pos
		c.mu.Unlock()
	}
}

func (c *smMember) takeRevoked(p int32) (pos *rcconsumer.Position) {
	c.mu.Lock()
	defer c.mu.Unlock()
	pos = c.revoked[p]
	c.revoked[p] = nil
	return pos
}

type smAnomalyHook struct {
	machine *smMachine
	member  *smMember
}

func (h smAnomalyHook) OnAnomaly(a rcconsumer.Anomaly) {
	h.machine.lastAnomaly.Store(&a)
	if h.machine.config.anomalyFail {
		h.member.setAnomaly(a.Partition, &smLocation{h.machine.incarnation(), a.Offset})
	}
}

func (c *smMember) setAnomaly(p int32, at *smLocation) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.anomalies[p] = at
}

func (c *smMember) anomaly(p int32) *smLocation {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.anomalies[p]
}

// expectRecreation adds the next incarnation to the cursors.
func (c *smMember) expectRecreation(config smConfig, incarnation int) {
	for p := range int32(smPartitions) {
		state := &c.partitions[p]
		state.mayMisread = config.byName
		state.mayResetLate = config.byName
		if len(state.cursor) == 0 {
			continue
		}
		pos, _ := c.Position(rctest.Topic, p)
		state.mustReset = pos.Next >= 0 && pos.LogStartOffset >= 0
		if !state.mustReset {
			state.cursor = append(state.cursor, config.start.in(incarnation))
		}
		state.cursor = append(state.cursor, config.reset.in(incarnation))
	}
}

// applyAssignments moves new start offsets into the cursors. If they were
// concurrent with a call, that call may still have seen the previous assignment.
func (m *smMachine) applyAssignments(c *smMember, concurrent bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.gotPadding {
		c.gotPadding = false
		m.disturb(0) // the member may open connections to new leaders and followers
	}
	for p, assignments := range c.assignments {
		state := &c.partitions[p]
		for _, at := range assignments {
			if !concurrent {
				state.cursor = nil
			}
			switch {
			case at.offset >= 0:
				state.cursor = append(state.cursor, smStart{smLocation: at})
			case state.mustReset:
				state.cursor = append(state.cursor, m.config.reset.in(at.incarnation))
			case c.incarnation < at.incarnation:
				state.cursor = append(state.cursor, m.config.start.in(at.incarnation), m.config.reset.in(at.incarnation))
			default:
				state.cursor = append(state.cursor, m.config.start.in(at.incarnation))
			}
			state.mustReset = false
			m.followLookups(c) // the next assignment may start at the commit of this lookup
			if !m.config.realClock && (m.config.start == smAtEnd || m.config.reset == smAtEnd) {
				m.disturb(0) // a lookup follows
			}
		}
		if len(assignments) > 0 {
			state.cursor = append(state.cursor, state.deferredSeek...)
			c.assignments[p] = nil
			state.deferredSeek = nil
			state.resumeAt = nil
			state.waitingSince = time.Time{}
		}
	}
	m.followLookups(c)
}

// followLookups extends the starts that may resolve to the current end of the log.
// The records before such a start count as skipped.
func (m *smMachine) followLookups(c *smMember) {
	for p := range int32(smPartitions) {
		if c.partitions[p].mayResetLate && m.config.reset == smAtEnd {
			m.log(p).lookPast(m.log(p).lso())
		}
		for i := range c.partitions[p].cursor {
			s := &c.partitions[p].cursor[i]
			log := &m.logs[s.incarnation][p]
			outOfRange := m.config.reset == smAtEnd && max(s.offset, 0) < log.start
			s.lookingUp = s.lookingUp || outOfRange
			if s.lookingUp {
				s.upTo = log.lso()
				log.lookPast(s.upTo)
			}
		}
	}
}

// endLookups records that a member which has been polled without faults has found
// its start offsets.
func (m *smMachine) endLookups(c *smMember) {
	for p := range int32(smPartitions) {
		state := &c.partitions[p]
		if state.paused || state.resumeAt != nil || state.repairAt != nil || c.anomaly(p) != nil {
			continue
		}
		state.mayResetLate = false
		for i := range state.cursor {
			if s := &state.cursor[i]; s.lookingUp {
				s.lookingUp = false
				s.offset = max(s.offset, m.logs[s.incarnation][p].start)
			}
		}
	}
}

func (m *smMachine) acknowledgeRecords(records ...*kgo.Record) {
	for _, r := range records {
		if log, l := m.locate(r); !log.entries[l.offset].acknowledged {
			log.acknowledgeReturned(l.offset)
		}
	}
}

// pollMember polls up to n records, or all if n is 0, and checks them. Under
// BlockRebalanceOnPoll, an odd n blocks rebalances until the next poll.
func (m *smMachine) pollMember(c *smMember, n int) {
	if m.config.commitMode == smAuto {
		m.acknowledgeRecords(c.held...)
	}
	c.AllowRebalance()
	if m.config.maxPollInterval && time.Since(c.polledAt) >= smMaxPollInterval {
		m.disturb(0) // the member rejoins
	}
	ctx, cancel := context.WithTimeout(m.env.T.Context(), m.scaled(600*time.Millisecond))
	defer cancel()
	m.applyAssignments(c, false)
	fetches := c.PollRecords(ctx, n)
	m.applyAssignments(c, true)
	c.polledAt = time.Now()
	if n%2 == 0 || m.config.realClock {
		c.AllowRebalance()
	}

	line := fmt.Appendf(nil, "%s polls %d:", c.name, n)
	fetches.EachRecord(func(r *kgo.Record) { line = fmt.Appendf(line, " p%d:%s", r.Partition, r.Value) })
	m.addTrace(string(line))
	if n > 0 && fetches.NumRecords() > n {
		m.fail("a poll exceeded its limit", string(line))
	}
	fetches.EachRecord(func(r *kgo.Record) { m.checkDelivery(c, r) })
	if !rctest.TimedOut(fetches) {
		fetches.EachError(func(_ string, p int32, err error) { m.checkError(c, p, err) })
	}
	for r := range fetches.RecordsAll() {
		if m.config.reuse {
			r = new(*r)
			r.Value = slices.Clone(r.Value)
		}
		c.held = append(c.held, r)
	}
	if m.config.commitMode == smGreedy {
		m.acknowledgeRecords(fetches.Records()...)
	}
}

func (m *smMachine) checkDelivery(c *smMember, r *kgo.Record) {
	log, l := m.locate(r)
	entry, state := &log.entries[l.offset], &c.partitions[r.Partition]
	inOrder, anomaly := state.cursor.advance(log, l), c.anomaly(r.Partition)
	switch {
	case entry.visibility != smVisible || l.offset >= log.lso():
		m.fail("an aborted or unstable record was delivered", fmt.Sprintf("p%d:%v, LSO %d", r.Partition, l, log.lso()))
	case entry.undecodable:
		m.fail("a record of an undecodable batch was delivered", fmt.Sprintf("p%d:%v", r.Partition, l))
	case anomaly != nil && anomaly.incarnation == l.incarnation && anomaly.offset <= l.offset && !state.mayMisread && !m.mayBeInOverlap(r.Partition, anomaly):
		m.fail("a record after an anomaly was delivered", fmt.Sprintf("p%d:%v, anomaly at %v", r.Partition, l, *anomaly))
	case r.Offset != l.offset || !inOrder && !state.mayMisread:
		m.fail("a record was delivered out of order", fmt.Sprintf("p%d:%v as offset %d, expected from %v", r.Partition, l, r.Offset, state.cursor))
	}
	entry.delivered = true
	state.waitingSince = time.Time{}
	state.resumeAt = nil
}

// mayBeInOverlap reports whether a range of read-ahead may have shown an anomaly below the fetch
// offset. The records in between then stem from a correct response.
func (m *smMachine) mayBeInOverlap(p int32, anomaly *smLocation) bool {
	return m.config.readsAhead() && m.link.hasListed(p, anomaly.offset)
}

// checkError checks that the model explains a poll error.
func (m *smMachine) checkError(c *smMember, p int32, err error) {
	m.addTrace("poll error: " + err.Error())
	var (
		batch   *rcconsumer.BatchError
		anomaly *rcconsumer.AnomalyError
	)
	switch {
	case errors.As(err, &batch) && m.wasUndecodable(p, batch.BaseOffset) && batch.LastOffset < 0:
		if !m.mayHideMarker(p, batch.BaseOffset) {
			m.fail("truth: a BatchError withholds its last offset", err.Error())
		}
		c.partitions[p].repairAt = &batch.BaseOffset
	case errors.As(err, &batch) && m.wasUndecodable(p, batch.BaseOffset):
		c.partitions[p].resumeAt = new(batch.LastOffset + 1)
	case errors.As(err, &anomaly) && m.config.anomalyFail:
		pos, _ := c.Position(rctest.Topic, p)
		c.partitions[p].resumeAt = &pos.Next
	case errors.As(err, new(*rcconsumer.PollIntervalError)) && m.config.maxPollInterval:
	case errors.As(err, new(*kgo.ErrGroupSession)) && m.sessionMayFail(err):
		m.disturb(0)
	case m.incarnation() == 0:
		m.fail("a poll failed without a cause", err.Error())
	}
}

// mayHideMarker reports whether records may wait for a marker beyond the batch at an offset. Their
// transaction spans that batch, or is of a deleted topic.
func (m *smMachine) mayHideMarker(p int32, offset int64) bool {
	inTxn := offset > 0 && !slices.Contains(m.log(p).boundaries, offset)
	return m.config.requireMarkers && (inTxn || m.incarnation() > 0)
}

// sessionMayFail reports whether the case explains an error that ended a group session.
func (m *smMachine) sessionMayFail(err error) bool {
	switch {
	case m.linkFailed, m.config.blockRebalance:
		return true
	case m.config.group == smKIP848:
		// kfake leaves a static member's replacement at epoch 0 while it must revoke,
		// and takes its next heartbeat for a join.
		return m.config.static && errors.Is(err, kerr.InvalidRequest)
	default: // a join waits for a static member that has closed
		return m.config.static && errors.Is(err, os.ErrDeadlineExceeded)
	}
}

func (m *smMachine) wasUndecodable(p int32, offset int64) bool {
	return slices.ContainsFunc(m.logs, func(logs *[smPartitions]smLog) bool {
		return offset >= 0 && offset < logs[p].end() && (logs[p].entries[offset].undecodable || logs[p].entries[offset].repaired)
	})
}
