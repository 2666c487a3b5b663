package rckafkago

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
)

// electionTime is how long a cluster may take to replace a dead leader.
const electionTime = 30 * time.Second

// monitor counts events for Stats, and decides when a retried failure becomes an error.
type monitor struct {
	logger *logger
	clock  *awakeClock // for every limit on retries
	// retryTime is about as long as kafka-go's MaxAttempts take.
	retryTime time.Duration
	seeds     int
	// reportResets is set if an offset beyond the end of the log is an error.
	reportResets bool
	// wakeup ends the wait of a poll, for a new error.
	wakeup func()

	optional optionalConns

	messages, bytes, offset atomic.Int64
	reset                   atomic.Bool           // such an offset was reset
	stall                   atomic.Pointer[error] // a partition has not been fetched for too long
	// failing is set from a failed fetch, join or connection until a message is returned or a position
	// moves. Connections count only once they fail to as many brokers as there are seeds.
	failing atomic.Bool
	// beforeJoin is set until a group member begins its first join. Until then, kgo reports no failure.
	beforeJoin atomic.Bool
	loggedIn   atomic.Bool // a broker has accepted a connection

	mu         sync.Mutex
	stats      kafka.ReaderStats // since the last call of Stats
	connect    streak            // ends with a response from any broker
	login      streak            // the rejected logins of connect; a commit that waits for a join sees no poll error
	join       streak            // ends with a Heartbeat response
	fetchError error             // the latest that the consumer has retried, apart from missing topics
	// dials has an entry for each broker whose latest dial has failed.
	dials map[int32]failedDials
	// outage ends, and is replaced, at each failure of a streak that has become an error.
	outage    context.Context
	endOutage context.CancelCauseFunc
}

// streak is a series of failures. It becomes an error when it has both enough failures and
// enough time between its first and last.
type streak struct {
	minCount int

	count int // 0 ends the streak
	since time.Time
	err   error // the latest failure if the streak has become an error, otherwise nil
}

// failedDials is a series of failed connections to one broker.
type failedDials struct {
	count  int
	since  time.Time
	latest error
}

// add counts failures, of which the first was at since.
func (s *streak) add(count int, since time.Time) {
	if s.count == 0 {
		s.since = since
		s.err = nil
	}
	s.count += count
}

func (s *streak) fail(err error, now time.Time, minDuration time.Duration) {
	s.add(1, now)
	if s.count >= s.minCount && now.Sub(s.since) >= minDuration {
		s.err = err
	}
}

func newMonitor(c *kafka.ReaderConfig, g *kafka.ConsumerGroupConfig, wakeup func()) *monitor {
	backoff := c.ReadBackoffMax
	if c.GroupID != "" {
		backoff = g.JoinGroupBackoff
	}
	retryTime := timesAttempts(c.MaxAttempts-1, backoff)
	m := &monitor{
		logger: newLogger(c.Logger, c.ErrorLogger), retryTime: retryTime, seeds: len(c.Brokers), reportResets: c.OffsetOutOfRangeError, wakeup: wakeup,
		connect: streak{minCount: 2 * len(c.Brokers)}, // kgo and the consumer each try the seeds
		join:    streak{minCount: 2},                  // the first failure may only have ended a session
		clock:   newAwakeClock(),
		dials:   map[int32]failedDials{},
	}
	m.optional.monitor = m
	m.outage, m.endOutage = context.WithCancelCause(context.Background())
	m.beforeJoin.Store(c.GroupID != "")
	return m
}

// timesAttempts multiplies without an overflow.
func timesAttempts(attempts int, each time.Duration) time.Duration {
	return time.Duration(min(max(attempts, 0), 1<<20)) * min(each, time.Hour)
}

// retryLimit returns how long failures must last to become an error.
func (m *monitor) retryLimit() time.Duration {
	if m.optional.mayCrowdOut() {
		return max(m.retryTime, yieldTime)
	}
	return m.retryTime
}

func (m *monitor) update(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
}

// failed counts and logs an error.
func (m *monitor) failed(message string, err error) {
	m.failing.Store(true)
	m.update(func() { m.stats.Errors++ })
	m.logger.Log(kgo.LogLevelError, message, "err", err)
}

// failLocked adds a failure to a streak. Once that is an error, it ends the waiting calls.
func (m *monitor) failLocked(s *streak, err error, limit time.Duration) {
	s.fail(err, m.clock.now(), limit)
	if s.err == nil {
		return
	}
	m.endOutage(s.err)
	m.outage, m.endOutage = context.WithCancelCause(context.Background())
	m.wakeup()
}

// nextOutage returns a context whose cause is the next failure that is an error.
func (m *monitor) nextOutage() context.Context {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.outage
}

func (m *monitor) delivered(message *kafka.Message) {
	setFlag(&m.failing, false)
	m.messages.Add(1)
	m.bytes.Add(int64(len(message.Key) + len(message.Value)))
	m.offset.Store(message.Offset + 1)
}

// takeFailure returns the error of a streak that has become one, and ends the streak.
func (m *monitor) takeFailure() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.failingLocked()
	if s == nil {
		return nil
	}
	s.count = 0
	return toKafkaError(s.err)
}

func (m *monitor) failingLocked() *streak {
	for _, s := range []*streak{&m.connect, &m.login, &m.join} {
		if s.count > 0 && s.err != nil {
			return s
		}
	}
	return nil
}

// takeUrgent returns, once, an error that precedes the buffered messages.
func (m *monitor) takeUrgent() error {
	if m.reportResets && m.reset.Swap(false) {
		return kafka.OffsetOutOfRange
	}
	if m.stall.Load() == nil { // this is cheaper than the swap, and runs for each message
		return nil
	}
	if err := m.stall.Swap(nil); err != nil {
		return *err
	}
	return nil
}

// dueError returns the error that takeUrgent or takeFailure would, and keeps it.
func (m *monitor) dueError() error {
	if m.reportResets && m.reset.Load() {
		return kafka.OffsetOutOfRange
	}
	if err := m.stall.Load(); err != nil {
		return *err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := m.failingLocked(); s != nil {
		return toKafkaError(s.err)
	}
	return nil
}

// reportStall makes FetchMessage return the latest fetch error. reason stands in if there is none.
func (m *monitor) reportStall(reason string) {
	err := fmt.Errorf("%s: %w", reason, kafka.RequestTimedOut)
	m.update(func() { err = cmp.Or(m.fetchError, err) })
	m.stall.Store(new(toKafkaError(err)))
	m.wakeup()
}

func (m *monitor) clearStall() { m.stall.Store(nil) }

// OnOffsetReset implements rcconsumer.HookOffsetReset.
func (m *monitor) OnOffsetReset(_ string, _ int32, from, to int64) {
	if to < from {
		m.reset.Store(true)
		m.wakeup()
	}
}

// OnFetchError implements rcconsumer.HookFetchError. The consumer logs the error itself.
func (m *monitor) OnFetchError(_ string, _ int32, err error) {
	m.failing.Store(true)
	m.update(func() {
		if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() || errors.Is(err, kerr.RequestTimedOut) {
			m.stats.Timeouts++
		} else {
			m.stats.Errors++
		}
		if !isMissingTopic(err) {
			m.fetchError = err
		}
	})
}

// OnGroupManageError implements kgo.HookGroupManageError. kgo logs the error itself.
func (m *monitor) OnGroupManageError(err error) {
	m.update(func() {
		m.stats.Errors++
		if isRebalance(err) {
			return
		}
		// kgo redials a coordinator for 30 s before it reports one failure.
		for _, dials := range m.dials {
			if errors.Is(err, dials.latest) {
				m.join.add(dials.count-1, dials.since)
			}
		}
		m.failing.Store(true)
		m.failLocked(&m.join, err, m.retryLimit())
	})
}

func (m *monitor) countDial(took time.Duration) {
	m.update(func() {
		m.stats.Dials++
		observe(&m.stats.DialTime, took)
	})
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (m *monitor) OnBrokerConnect(meta kgo.BrokerMetadata, took time.Duration, _ net.Conn, err error) {
	m.countDial(took)
	m.update(func() {
		switch {
		case err == nil:
			m.loggedIn.Store(true)
			delete(m.dials, meta.NodeID)
		case !errors.Is(err, context.Canceled):
			dials := m.dials[meta.NodeID]
			m.dials[meta.NodeID] = failedDials{count: dials.count + 1, since: cmp.Or(dials.since, m.clock.now()), latest: err}
			if len(m.dials) >= m.seeds {
				m.failing.Store(true)
			}
			m.failLocked(&m.connect, err, m.retryLimit())
			if broker.IsRejectedLogin(err) {
				m.failLocked(&m.login, err, broker.LoginGrace)
			}
		}
	})
}

// OnBrokerE2E implements kgo.HookBrokerE2E.
func (m *monitor) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, e kgo.BrokerE2E) {
	k := kmsg.Key(key)
	if err := e.Err(); err != nil && k == kmsg.Metadata && !errors.Is(err, context.Canceled) {
		m.failing.Store(true)
		m.update(func() { m.failLocked(&m.connect, err, m.retryLimit()) }) // a broker that requires SASL closes the connection here
	}
	if e.Err() != nil || k == kmsg.ApiVersions || k == kmsg.SASLHandshake || k == kmsg.SASLAuthenticate {
		return
	}
	m.update(func() {
		m.connect.count = 0
		m.login.count = 0
		switch k {
		case kmsg.Heartbeat:
			m.join.count = 0
		case kmsg.Fetch:
			m.stats.Fetches++
			observe(&m.stats.WaitTime, e.DurationE2E())
		default:
		}
	})
}
