// Package monitor records connection, request and group failures for the consumer's
// health checks.
package monitor

import (
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// unreachableAfter is how long all brokers may be silent before Outage reports
	// it. The delay tolerates a broker restart.
	unreachableAfter = 5 * time.Second
	// FailureTTL is how long a connection failure is reported if it is not retried.
	FailureTTL = time.Minute
	// StableSessionAge is the age at which a group session is considered healthy.
	// It exceeds the roughly 30 seconds for which kgo retries OffsetFetch.
	StableSessionAge = time.Minute
)

// Monitor is a kgo hook that observes connections and group membership, whose
// failures kgo retries silently. It is safe for concurrent use. A Fetch response
// costs one atomic store.
type Monitor struct {
	Start           time.Time // creation time, and the base for AtomicTime values
	Logins          Logins
	onDialFailure   func()
	onLostBroker    func()
	lastResponse    AtomicTime // from any broker
	firstResponse   AtomicTime
	lastHeartbeat   AtomicTime // see LastHeartbeat
	prevHeartbeat   AtomicTime // the response before lastHeartbeat
	joinSent        AtomicTime // unset unless a JoinGroup is in flight
	groupContacted  atomic.Bool
	usesKIP848      atomic.Bool
	coordinator     atomic.Pointer[int32]
	metadataBroker  atomic.Int32
	groupFailures   SharedStreak
	sessionStart    AtomicTime // see SessionStarted
	fetchingOffsets atomic.Bool
	roundTrip       atomic.Int64 // see RoundTrip; in nanoseconds, 0 if unknown

	mu           sync.Mutex
	outage       Streak // failures since lastResponse
	dialFailures map[int32]DialFailure
	connectedAt  map[int32]time.Time
	cutFetches   map[int32]time.Time // see FetchInterruptedAt
}

var _ interface {
	kgo.HookBrokerConnect
	kgo.HookBrokerRead
	kgo.HookBrokerWrite
	kgo.HookGroupManageError
} = (*Monitor)(nil)

// DialFailure describes consecutive failures to connect to a broker.
type DialFailure struct {
	Streak
	Broker kgo.BrokerMetadata
}

// AtomicTime is a lock-free time, stored as a monotonic offset from a base time.
// All calls on a value must use the same base. The zero value is unset.
type AtomicTime struct {
	n atomic.Int64 // the offset in nanoseconds plus 1, so that the base itself can be stored
}

// Set stores now.
func (t *AtomicTime) Set(base, now time.Time) { t.n.Store(max(0, int64(now.Sub(base))) + 1) }

// IsSet reports whether a time is stored.
func (t *AtomicTime) IsSet() bool { return t.n.Load() > 0 }

// Clear unsets the time.
func (t *AtomicTime) Clear() { t.n.Store(0) }

// Get returns the time, zero if it is not set.
func (t *AtomicTime) Get(base time.Time) time.Time {
	if n := t.n.Load(); n > 0 {
		return base.Add(time.Duration(n - 1))
	}
	return time.Time{}
}

// New returns a monitor that calls onDialFailure after each failed connection.
func New(onDialFailure func()) *Monitor {
	return &Monitor{
		Start: time.Now(), onDialFailure: onDialFailure, onLostBroker: func() {},
		dialFailures: make(map[int32]DialFailure), connectedAt: make(map[int32]time.Time), cutFetches: make(map[int32]time.Time),
	}
}

// OnLostBroker sets a function to call at each sign that a broker may have another address:
// a request times out, or a member looks for its coordinator again. It must be set before
// the monitor is passed to a client.
func (m *Monitor) OnLostBroker(fn func()) { m.onLostBroker = fn }

// OnBrokerConnect records the result of a connection attempt, including
// authentication.
func (m *Monitor) OnBrokerConnect(meta kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	m.Logins.record(meta.NodeID, err, time.Now())
	switch {
	case err == nil:
		m.mu.Lock()
		delete(m.dialFailures, meta.NodeID)
		m.connectedAt[meta.NodeID] = time.Now()
		m.mu.Unlock()
	case !IsAbandonedLogin(err):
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

// OnBrokerWrite records requests to find the coordinator or join the group.
func (m *Monitor) OnBrokerWrite(meta kgo.BrokerMetadata, k int16, _ int, _, _ time.Duration, err error) {
	switch kmsg.Key(k) {
	case kmsg.Heartbeat:
		m.coordinator.Store(new(meta.NodeID))
	case kmsg.JoinGroup:
		m.coordinator.Store(new(meta.NodeID))
		m.groupContacted.Store(true)
		m.usesKIP848.Store(false)
		if err == nil {
			m.joinSent.Set(m.Start, time.Now())
		}
	case kmsg.ConsumerGroupHeartbeat:
		m.coordinator.Store(new(meta.NodeID))
		m.groupContacted.Store(true)
		m.usesKIP848.Store(true)
	case kmsg.FindCoordinator:
		if m.groupContacted.Load() {
			m.onLostBroker()
		}
	default:
	}
}

// OnBrokerRead records a response. It ignores the connection handshake, to which
// a broker responds even if it rejects the credentials.
func (m *Monitor) OnBrokerRead(meta kgo.BrokerMetadata, k int16, bytesRead int, readWait, timeToRead time.Duration, err error) {
	if kmsg.Key(k) == kmsg.JoinGroup {
		m.joinSent.Clear()
	}
	if err != nil {
		if errors.Is(err, os.ErrDeadlineExceeded) {
			m.onLostBroker()
		}
		if kmsg.Key(k) == kmsg.Fetch && bytesRead > 0 {
			m.mu.Lock()
			m.cutFetches[meta.NodeID] = time.Now()
			m.mu.Unlock()
		}
		return
	}
	now := time.Now()
	switch kmsg.Key(k) {
	case kmsg.ApiVersions:
		m.recordRoundTrip(readWait + timeToRead)
		return
	case kmsg.SASLHandshake, kmsg.SASLAuthenticate:
		return
	case kmsg.Metadata:
		m.metadataBroker.Store(meta.NodeID)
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

func (m *Monitor) recordRoundTrip(d time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if shortest := m.RoundTrip(); shortest == 0 || d < shortest {
		m.roundTrip.Store(int64(max(1, d)))
	}
}

// RoundTrip returns the shortest time that a broker has taken to respond to ApiVersions, or 0.
// That request needs no storage, so it measures the network.
func (m *Monitor) RoundTrip() time.Duration { return time.Duration(m.roundTrip.Load()) }

// MetadataBroker returns the broker or seed that has last responded to Metadata, and so has an open connection.
func (m *Monitor) MetadataBroker() int32 { return m.metadataBroker.Load() }

// ConnectedAt returns the time of the latest connection to a broker, or the zero time.
func (m *Monitor) ConnectedAt(broker int32) time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.connectedAt[broker]
}

// FetchInterruptedAt returns when a Fetch response of a broker last failed after it had
// begun to arrive, or the zero time.
func (m *Monitor) FetchInterruptedAt(broker int32) time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.cutFetches[broker]
}

// OnGroupManageError records an error that ended a group session.
func (m *Monitor) OnGroupManageError(err error) {
	m.groupContacted.Store(true)
	if IsCancelled(err) {
		return
	}
	now := time.Now()
	if start := m.sessionStart.Get(m.Start); start.After(m.groupFailures.Load().Last) && m.sessionWasHealthy(start, now) {
		m.groupFailures.Reset()
	}
	m.groupFailures.Fail(err, now)
}

// sessionWasHealthy reports whether the session that began at start worked
// before it failed. It must have lasted for StableSessionAge, or have fetched
// its offsets and received two heartbeat responses. A second response proves
// that the first had no error.
func (m *Monitor) sessionWasHealthy(start, now time.Time) bool {
	return (!m.fetchingOffsets.Load() && m.prevHeartbeat.Get(m.Start).After(start)) || now.Sub(start) > StableSessionAge
}

// RequestFailed records a request that failed without a response.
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

// ErrNoResponse is the error of an outage in which requests hang but none has
// failed yet.
var ErrNoResponse = errors.New("no response")

// Outage returns the failures since the last response from any broker, if that
// response is at least five seconds old. overdueSince is the send time of the
// oldest overdue request, or zero. Such a request is treated as failed, because
// its timeout comes much later.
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

// AllFailing reports whether every known broker is late or has a dial failure.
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

// DialFailures returns the current connection failures. It discards those that
// have expired or whose broker has left the cluster. A seed broker's failure
// ends with any response, because kgo then stops dialing seeds.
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

// LatestDialFailure returns the streak of the broker to which a connection failed last.
func (m *Monitor) LatestDialFailure() (latest Streak) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, d := range m.dialFailures {
		if d.Last.After(latest.Last) {
			latest = d.Streak
		}
	}
	return latest
}

// FirstResponse returns when a broker first responded, or the zero time.
func (m *Monitor) FirstResponse() time.Time { return m.firstResponse.Get(m.Start) }

// LastHeartbeat returns when the coordinator last responded to a heartbeat,
// JoinGroup or SyncGroup request, or the zero time.
func (m *Monitor) LastHeartbeat() time.Time { return m.lastHeartbeat.Get(m.Start) }

// JoinPendingSince returns when the JoinGroup in flight was sent, or the zero time.
func (m *Monitor) JoinPendingSince() time.Time { return m.joinSent.Get(m.Start) }

// Coordinator returns the broker of the latest join or heartbeat, or -1.
func (m *Monitor) Coordinator() int32 {
	if id := m.coordinator.Load(); id != nil {
		return *id
	}
	return -1
}

// UsesKIP848 reports whether the latest attempt to join the group was of that protocol.
func (m *Monitor) UsesKIP848() bool { return m.usesKIP848.Load() }

// GroupContacted reports whether the client has tried to join its group.
func (m *Monitor) GroupContacted() bool { return m.groupContacted.Load() }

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
