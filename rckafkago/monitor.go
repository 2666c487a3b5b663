package rckafkago

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// electionTime is how long a cluster may take to replace a dead leader.
const electionTime = 30 * time.Second

// monitor counts events for Stats, and decides when a retried failure becomes an error.
type monitor struct {
	logger logger
	// reportResets is set if an offset beyond the end of the log is an error.
	reportResets bool

	messages, bytes, offset atomic.Int64
	reset                   atomic.Bool // such an offset was reset

	mu      sync.Mutex
	stats   kafka.ReaderStats // since the last call of Stats
	connect streak            // ends with a response from any broker
	fetch   streak            // ends with a Fetch response
	join    streak            // ends with a Heartbeat response
}

// streak is a series of failures. It becomes an error when it has both enough failures and
// enough time between its first and last.
type streak struct {
	minCount    int
	minDuration time.Duration

	count int // 0 ends the streak
	since time.Time
	err   error // the latest failure if the streak has become an error, otherwise nil
}

func (s *streak) fail(err error) {
	s.count++
	if s.count == 1 {
		s.since = time.Now()
		s.err = nil
	}
	if s.count >= s.minCount && time.Since(s.since) >= s.minDuration {
		s.err = err
	}
}

func newMonitor(c *kafka.ReaderConfig, g *kafka.ConsumerGroupConfig) *monitor {
	backoff := c.ReadBackoffMax
	if c.GroupID != "" {
		backoff = g.JoinGroupBackoff
	}
	// This is about as long as kafka-go's attempts take. The limits prevent an overflow.
	minDuration := time.Duration(min(max(c.MaxAttempts, 1), 1<<20)-1) * min(backoff, time.Hour)
	return &monitor{
		logger: logger{c.Logger, c.ErrorLogger}, reportResets: c.OffsetOutOfRangeError,
		connect: streak{minCount: 2 * len(c.Brokers), minDuration: minDuration}, // kgo and the consumer each try the seeds
		fetch:   streak{minDuration: max(minDuration, electionTime)},
		join:    streak{minCount: 2, minDuration: minDuration}, // the first failure may only have ended a session
	}
}

func (m *monitor) update(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
}

// failed counts and logs an error.
func (m *monitor) failed(err error) {
	m.update(func() { m.stats.Errors++ })
	m.logger.Log(kgo.LogLevelError, err.Error())
}

func (m *monitor) delivered(message *kafka.Message) {
	m.messages.Add(1)
	m.bytes.Add(int64(len(message.Key) + len(message.Value)))
	m.offset.Store(message.Offset + 1)
}

// takeFailure returns the error of a streak that has become one, and ends the streak.
func (m *monitor) takeFailure() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range []*streak{&m.connect, &m.fetch, &m.join} {
		if s.count > 0 && s.err != nil {
			s.count = 0
			return s.err
		}
	}
	return nil
}

// takeReset returns an error once after an offset beyond the end of the log was reset.
func (m *monitor) takeReset() error {
	if m.reportResets && m.reset.Swap(false) {
		return kafka.OffsetOutOfRange
	}
	return nil
}

// OnOffsetReset implements rcconsumer.HookOffsetReset.
func (m *monitor) OnOffsetReset(_ string, _ int32, from, to int64) {
	if to < from {
		m.reset.Store(true)
	}
}

// OnFetchError implements rcconsumer.HookFetchError. The consumer logs the error itself.
func (m *monitor) OnFetchError(_ string, _ int32, err error) {
	m.update(func() {
		if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() || errors.Is(err, kerr.RequestTimedOut) {
			m.stats.Timeouts++
		} else {
			m.stats.Errors++
		}
		if _, answered := errors.AsType[*kerr.Error](err); !answered {
			m.fetch.fail(err)
		}
	})
}

// OnGroupManageError implements kgo.HookGroupManageError. kgo logs the error itself.
func (m *monitor) OnGroupManageError(err error) {
	m.update(func() {
		m.stats.Errors++
		if !isRebalance(err) {
			m.join.fail(err)
		}
	})
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (m *monitor) OnBrokerConnect(_ kgo.BrokerMetadata, took time.Duration, _ net.Conn, err error) {
	m.update(func() {
		m.stats.Dials++
		observe(&m.stats.DialTime, took)
		if err != nil && !errors.Is(err, context.Canceled) {
			m.connect.fail(err)
		}
	})
}

// OnBrokerE2E implements kgo.HookBrokerE2E.
func (m *monitor) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, e kgo.BrokerE2E) {
	k := kmsg.Key(key)
	if err := e.Err(); err != nil && k == kmsg.Metadata && !errors.Is(err, context.Canceled) {
		m.update(func() { m.connect.fail(err) }) // a broker that requires SASL closes the connection here
	}
	if e.Err() != nil || k == kmsg.ApiVersions || k == kmsg.SASLHandshake || k == kmsg.SASLAuthenticate {
		return
	}
	m.update(func() {
		m.connect.count = 0
		switch k {
		case kmsg.Heartbeat:
			m.join.count = 0
		case kmsg.Fetch:
			m.fetch.count = 0
			m.stats.Fetches++
			observe(&m.stats.WaitTime, e.DurationE2E())
		default:
		}
	})
}

// toKafkaError replaces an error that has a Kafka error code with kafka-go's value for it.
func toKafkaError(err error) error {
	if code, ok := errors.AsType[*kerr.Error](err); ok {
		return kafka.Error(code.Code)
	}
	if errors.Is(err, io.EOF) { // callers take it for a closed reader
		return fmt.Errorf("%w: %s", io.ErrUnexpectedEOF, err.Error())
	}
	return err
}

// logger passes kgo's log to the loggers of a config, which may be nil.
type logger struct{ info, errors kafka.Logger }

func (l logger) Level() kgo.LogLevel {
	switch {
	case l.info != nil:
		return kgo.LogLevelInfo
	case l.errors != nil:
		return kgo.LogLevelWarn
	default:
		return kgo.LogLevelNone
	}
}

func (l logger) Log(level kgo.LogLevel, message string, keyvals ...any) {
	to := l.info
	if level <= kgo.LogLevelWarn && l.errors != nil {
		to = l.errors
	}
	if to == nil || level > kgo.LogLevelInfo {
		return
	}
	var line strings.Builder
	for i := 0; i+1 < len(keyvals); i += 2 {
		fmt.Fprintf(&line, " %v=%q", keyvals[i], fmt.Sprint(keyvals[i+1]))
	}
	to.Printf("%s%s", message, line.String())
}
