package rckafkago_test

import (
	"context"
	"crypto/tls"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl/plain"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rckafkago"
)

// logins rejects the passwords or the certificates of a reader while rejecting is set.
type logins struct {
	*fixture
	rejecting atomic.Bool
	err       error // as the reader returns it
}

var errBadCertificate = tls.AlertError(42)

func eachRejection(t *testing.T, name string, test func(*testing.T, *logins)) {
	for kind, err := range map[string]error{"SASL": kafka.SASLAuthenticationFailed, "TLS": errBadCertificate} {
		t.Run(name+"/"+kind, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				l := &logins{fixture: f, err: err}
				for _, key := range []kmsg.Key{kmsg.SASLHandshake, kmsg.SASLAuthenticate} {
					f.Fake().ControlKey(key.Int16(), l.respond)
				}
				test(t, l)
			})
		})
	}
}

func (l *logins) respond(req kmsg.Request) (kmsg.Response, error, bool) {
	l.Fake().KeepControl()
	resp := req.ResponseKind()
	if login, ok := resp.(*kmsg.SASLAuthenticateResponse); ok && l.rejecting.Load() {
		login.ErrorCode = kerr.SaslAuthenticationFailed.Code
	}
	return resp, nil, true
}

func (l *logins) reader(config kafka.ReaderConfig) *rckafkago.Reader {
	config.Dialer = &kafka.Dialer{SASLMechanism: plain.Mechanism{}}
	config.Dialer.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if l.rejecting.Load() && l.err == errBadCertificate { //nolint:errorlint // it is not wrapped
			return nil, l.err
		}
		return l.dial(ctx, network, address)
	}
	return l.fixture.reader(config)
}

// reconnect closes the connections, and rejects logins for a time.
func (l *logins) reconnect(rejectFor time.Duration) {
	l.rejecting.Store(true)
	l.cut()
	l.down.Store(false)
	timer := time.AfterFunc(rejectFor, func() { l.rejecting.Store(false) })
	l.t.Cleanup(func() { timer.Stop() })
}

// brokerCalls has the calls that wait for a broker. The reader has returned the messages at 0, 1 and 6.
var brokerCalls = map[string]struct {
	group string
	call  func(context.Context, *rckafkago.Reader, []kafka.Message) error
}{
	"FetchMessage":            {"", awaitMessage},
	"FetchMessage in a group": {"g", awaitMessage},
	"CommitMessages": {"g", func(ctx context.Context, r *rckafkago.Reader, fetched []kafka.Message) error {
		return r.CommitMessages(ctx, fetched...)
	}},
	"ReadLag": {"", func(ctx context.Context, r *rckafkago.Reader, _ []kafka.Message) error {
		_, err := r.ReadLag(ctx)
		return err
	}},
	"SetOffsetAt": {"", func(ctx context.Context, r *rckafkago.Reader, _ []kafka.Message) error {
		return r.SetOffsetAt(ctx, time.Time{})
	}},
}

// awaitMessage reads until the message at offset 8.
func awaitMessage(ctx context.Context, r *rckafkago.Reader, _ []kafka.Message) error {
	for {
		if m, err := r.FetchMessage(ctx); err != nil || m.Offset == 8 {
			return err
		}
	}
}

func TestRejectedLoginsAreAnOutage(t *testing.T) {
	t.Parallel()
	for name, test := range brokerCalls {
		eachRejection(t, name, func(t *testing.T, l *logins) {
			r := l.reader(kafka.ReaderConfig{GroupID: test.group, MaxAttempts: 6})
			fetched := l.fetch(r, 0, 1, 6)
			l.reconnect(3 * time.Second)
			l.Produce(t, l.topic, 0, kafkatest.Values("8"))
			require.NoError(t, test.call(l.within(time.Minute), r, fetched))
		})
	}
}

func TestLastingRejectionsAreAnError(t *testing.T) {
	t.Parallel()
	for name, test := range brokerCalls {
		for attempts, limit := range map[int]time.Duration{3: 35 * time.Second, 1000: 70 * time.Second} {
			eachRejection(t, name, func(t *testing.T, l *logins) {
				r := l.reader(kafka.ReaderConfig{GroupID: test.group, MaxAttempts: attempts})
				fetched := l.fetch(r, 0, 1, 6)
				l.reconnect(time.Hour)
				require.ErrorIs(t, test.call(l.within(limit), r, fetched), l.err)
			})
		}
	}
}

func TestARejectionAtTheStartIsAnErrorAtOnce(t *testing.T) {
	t.Parallel()
	for name, test := range brokerCalls {
		if name == "CommitMessages" { // it has no message
			continue
		}
		eachRejection(t, name, func(t *testing.T, l *logins) {
			l.rejecting.Store(true)
			r := l.reader(kafka.ReaderConfig{GroupID: test.group, MaxAttempts: 1000})
			require.ErrorIs(t, test.call(l.within(2*time.Second), r, nil), l.err)
		})
	}
}
