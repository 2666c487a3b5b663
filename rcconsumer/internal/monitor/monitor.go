// Package monitor records connection, request and group failures for the consumer's
// health checks.
package monitor

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// unreachableAfter is how long nothing may answer before a consumer is not
	// ready: a broker that restarts is away for a moment.
	unreachableAfter = 5 * time.Second
	// FailureTTL is how long a failed connection is told of if nobody tries
	// again: nothing is known of the broker after that.
	FailureTTL = time.Minute
	// StableSessionAge is how long a session of a group must last to be one: kgo
	// tries for some 30 seconds to fetch offsets.
	StableSessionAge = time.Minute
)

// Monitor is a hook of the client underneath. It hears of what kgo does on its
// own, and would retry without a word: connections and the group's membership.
// An answer costs it one atomic store.
type Monitor struct {
	Start                time.Time
	onDialFailure        func()      // called when a connection has failed
	lastResponse         AtomicTime  // the latest answer of any broker
	firstResponse        AtomicTime  // the first one
	lastHeartbeat        AtomicTime  // the latest answer to a request of the group's membership
	prevHeartbeat        AtomicTime  // the one before
	joinSent             AtomicTime  // since when a JoinGroup waits for the other members; unset if none does
	groupContacted       atomic.Bool // the group was asked for something
	coordinatorRequested atomic.Bool // a coordinator was looked for: the group's, a transaction's or somebody else's
	groupFailures        SharedStreak
	sessionStart         AtomicTime  // the latest session of the group that began well
	fetchingOffsets      atomic.Bool // the group has not said yet where to begin

	mu           sync.Mutex
	outage       Streak // failures since the latest answer
	dialFailures map[int32]DialFailure
}

var _ interface {
	kgo.HookBrokerConnect
	kgo.HookBrokerRead
	kgo.HookBrokerWrite
	kgo.HookGroupManageError
} = (*Monitor)(nil)

// DialFailure is a broker that could not be connected to.
type DialFailure struct {
	Streak
	Broker kgo.BrokerMetadata
}

// AtomicTime is a time that can be set without a lock, by a monotonic clock.
type AtomicTime struct{ n atomic.Int64 }

func (t *AtomicTime) Set(base, now time.Time) { t.n.Store(max(1, int64(now.Sub(base)))) }

func (t *AtomicTime) IsSet() bool { return t.n.Load() > 0 }

func (t *AtomicTime) Clear() { t.n.Store(0) }

// Get returns the time, zero if it is not set.
func (t *AtomicTime) Get(base time.Time) time.Time {
	if n := t.n.Load(); n > 0 {
		return base.Add(time.Duration(n))
	}
	return time.Time{}
}

func New(onDialFailure func()) *Monitor {
	return &Monitor{Start: time.Now(), onDialFailure: onDialFailure, dialFailures: make(map[int32]DialFailure)}
}

// OnBrokerConnect hears of every attempt to connect, log-in included.
func (m *Monitor) OnBrokerConnect(meta kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	switch {
	case err == nil:
		m.mu.Lock()
		delete(m.dialFailures, meta.NodeID)
		m.mu.Unlock()
	case !IsCancelled(err):
		m.dialFailed(meta, err)
		m.onDialFailure()
	}
}

func (m *Monitor) dialFailed(meta kgo.BrokerMetadata, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	d := m.dialFailures[meta.NodeID]
	d.Broker = meta
	d.Fail(err, time.Now())
	m.dialFailures[meta.NodeID] = d
	m.failedLocked(err)
}

// OnBrokerWrite hears of requests.
func (m *Monitor) OnBrokerWrite(_ kgo.BrokerMetadata, k int16, _ int, _, _ time.Duration, err error) {
	switch kmsg.Key(k) {
	case kmsg.JoinGroup:
		m.groupContacted.Store(true)
		if err == nil {
			m.joinSent.Set(m.Start, time.Now())
		}
	case kmsg.ConsumerGroupHeartbeat:
		m.groupContacted.Store(true)
	case kmsg.FindCoordinator:
		m.coordinatorRequested.Store(true)
	default:
	}
}

// OnBrokerRead hears of answers. What belongs to the opening of a connection is
// none: a broker that refuses the log-in says that much.
func (m *Monitor) OnBrokerRead(_ kgo.BrokerMetadata, k int16, _ int, _, _ time.Duration, err error) {
	if kmsg.Key(k) == kmsg.JoinGroup {
		m.joinSent.Clear()
	}
	if err != nil {
		return
	}
	now := time.Now()
	switch kmsg.Key(k) {
	case kmsg.ApiVersions, kmsg.SASLHandshake, kmsg.SASLAuthenticate:
		return
	case kmsg.JoinGroup, kmsg.SyncGroup, kmsg.Heartbeat, kmsg.ConsumerGroupHeartbeat:
		m.prevHeartbeat.n.Store(m.lastHeartbeat.n.Load())
		m.lastHeartbeat.Set(m.Start, now)
	default:
	}
	m.lastResponse.Set(m.Start, now)
	if !m.firstResponse.IsSet() {
		m.firstResponse.Set(m.Start, now)
	}
}

// OnGroupManageError hears of errors that end a session of the group.
func (m *Monitor) OnGroupManageError(err error) {
	m.groupContacted.Store(true)
	if IsCancelled(err) {
		return
	}
	now := time.Now()
	if began := m.sessionStart.Get(m.Start); began.After(m.groupFailures.Load().Last) && m.sessionWasHealthy(began, now) {
		m.groupFailures.Reset()
	}
	m.groupFailures.Fail(err, now)
}

// sessionWasHealthy reports whether a session that began well has worked: it may have failed
// at its first step, as others before it. Two heartbeats were answered in one that
// works; the first of them was no error, since that would have ended it. But one
// that has yet to learn where to begin must last.
func (m *Monitor) sessionWasHealthy(began, now time.Time) bool {
	return !m.fetchingOffsets.Load() && m.prevHeartbeat.Get(m.Start).After(began) || now.Sub(began) > StableSessionAge
}

// RequestFailed notes that a request got no answer.
func (m *Monitor) RequestFailed(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.failedLocked(err)
}

func (m *Monitor) failedLocked(err error) {
	if m.outage.Active() && m.lastResponse.Get(m.Start).After(m.outage.Since) {
		m.outage.Reset()
	}
	m.outage.Fail(err, time.Now())
}

// ErrNoResponse is what an outage tells while no failure says more.
var ErrNoResponse = errors.New("no answer")

// Outage returns what has failed since the latest answer of any broker, if
// that was long ago. An answer that a broker owes since owed counts as well, if
// one does: its request fails much later.
func (m *Monitor) Outage(now, overdueSince time.Time) Streak {
	m.mu.Lock()
	s := m.outage
	m.mu.Unlock()
	lastResponse := m.lastResponse.Get(m.Start)
	if s.Active() && (lastResponse.After(s.Since) || now.Sub(s.Last) > FailureTTL) {
		s = Streak{}
	}
	switch {
	case overdueSince.IsZero() || lastResponse.After(overdueSince):
	case !s.Active():
		s.Fail(ErrNoResponse, overdueSince)
	case overdueSince.Before(s.Since):
		s.Since = overdueSince
	}
	if min(now.Sub(lastResponse), now.Sub(m.Start)) < unreachableAfter {
		return Streak{}
	}
	return s
}

// AllFailing reports whether every one of the brokers known is late or could not be
// connected to.
func (m *Monitor) AllFailing(known map[int32]bool, late map[int32]time.Time) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id := range known {
		_, failed := m.dialFailures[id]
		if _, isLate := late[id]; !failed && !isLate {
			return false
		}
	}
	return true
}

// DialFailures tells of brokers that cannot be connected to. A seed broker is tried
// only while no other is known.
func (m *Monitor) DialFailures(now time.Time, known map[int32]bool) (failures []DialFailure) {
	m.mu.Lock()
	defer m.mu.Unlock()
	lastResponse := m.lastResponse.Get(m.Start)
	for id, d := range m.dialFailures {
		switch {
		case now.Sub(d.Last) > FailureTTL, id >= 0 && len(known) > 0 && !known[id], id < 0 && lastResponse.After(d.Last):
			delete(m.dialFailures, id)
		default:
			failures = append(failures, d)
		}
	}
	return failures
}

// FirstResponse returns when a broker first responded, or the zero time.
func (m *Monitor) FirstResponse() time.Time { return m.firstResponse.Get(m.Start) }

// LastHeartbeat returns when the coordinator last responded to a heartbeat,
// JoinGroup or SyncGroup request, or the zero time.
func (m *Monitor) LastHeartbeat() time.Time { return m.lastHeartbeat.Get(m.Start) }

// JoinPendingSince returns when the JoinGroup in flight was sent, or the zero time.
func (m *Monitor) JoinPendingSince() time.Time { return m.joinSent.Get(m.Start) }

// GroupContacted reports whether the client has tried to join its group.
func (m *Monitor) GroupContacted() bool { return m.groupContacted.Load() }

// CoordinatorRequested reports whether the client has sent a FindCoordinator
// request, for any group or transaction.
func (m *Monitor) CoordinatorRequested() bool { return m.coordinatorRequested.Load() }

// SessionStarted records that the member has its assignment and committed offsets.
func (m *Monitor) SessionStarted() { m.sessionStart.Set(m.Start, time.Now()) }

// SetFetchingOffsets records whether the member is waiting for OffsetFetch.
func (m *Monitor) SetFetchingOffsets(fetching bool) { m.fetchingOffsets.Store(fetching) }

// GroupFailure returns the streak of failed group sessions. The streak is inactive
// if a session has started since the last failure.
func (m *Monitor) GroupFailure() Streak {
	if s := m.groupFailures.Load(); !m.sessionStart.Get(m.Start).After(s.Last) {
		return s
	}
	return Streak{}
}
