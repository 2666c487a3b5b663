package rckafkago

import (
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

// monitor counts events for Stats, and decides when a retried failure becomes an error.
type monitor struct {
	logger logger
	// patience is how long kafka-go's MaxAttempts would take.
	patience time.Duration
	// reportResets is set if a group's offset beyond the end of the log is an error.
	reportResets bool

	messages, bytes, offset atomic.Int64
	reset                   atomic.Bool // such an offset was reset

	mu            sync.Mutex
	stats         kafka.ReaderStats // since the last call of Stats
	connect, join streak
}

// streak is a series of failures. The zero value has none.
type streak struct {
	since time.Time
	err   error // the latest
}

func (s *streak) fail(err error) {
	if s.err == nil {
		s.since = time.Now()
	}
	s.err = err
}

func newMonitor(c *kafka.ReaderConfig, g *kafka.ConsumerGroupConfig) *monitor {
	m := &monitor{logger: logger{c.Logger, c.ErrorLogger}, reportResets: c.OffsetOutOfRangeError && c.GroupID != ""}
	const maxAttempts = 1 << 16 // keeps the sum from overflowing
	for attempt := 1; attempt <= min(c.MaxAttempts, maxAttempts); attempt++ {
		if c.GroupID == "" {
			m.patience += min(time.Duration(attempt*attempt)*c.ReadBackoffMin, c.ReadBackoffMax)
		} else if attempt > 1 {
			m.patience += g.JoinGroupBackoff
		}
	}
	return m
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

func (m *monitor) joinFailed(err error) {
	m.failed(err)
	m.update(func() { m.join.fail(err) })
}

func (m *monitor) joined() {
	m.update(func() { m.stats.Rebalances, m.join = m.stats.Rebalances+1, streak{} })
}

func (m *monitor) delivered(message *kafka.Message) {
	m.messages.Add(1)
	m.bytes.Add(int64(len(message.Key) + len(message.Value)))
	m.offset.Store(message.Offset + 1)
}

// takeFailure returns the error of a streak that has outlasted the patience, and ends the streak.
func (m *monitor) takeFailure() (err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range []*streak{&m.connect, &m.join} {
		if s.err != nil && time.Since(s.since) >= m.patience {
			err, *s = s.err, streak{}
			return err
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
	})
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (m *monitor) OnBrokerConnect(_ kgo.BrokerMetadata, took time.Duration, _ net.Conn, err error) {
	m.update(func() {
		m.stats.Dials++
		if observe(&m.stats.DialTime, took); err != nil {
			m.connect.fail(err)
		}
	})
}

// OnBrokerE2E implements kgo.HookBrokerE2E. A response from any broker ends an outage.
func (m *monitor) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, e kgo.BrokerE2E) {
	k := kmsg.Key(key)
	if e.Err() != nil || k == kmsg.ApiVersions || k == kmsg.SASLHandshake || k == kmsg.SASLAuthenticate {
		return
	}
	m.update(func() {
		if m.connect = (streak{}); k == kmsg.Fetch {
			m.stats.Fetches++
			observe(&m.stats.WaitTime, e.DurationE2E())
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
