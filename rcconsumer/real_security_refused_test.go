package rcconsumer_test

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kafkatest"
)

// badLogin is a client configuration that fails to connect or authenticate.
type badLogin struct {
	name   string
	opts   []kgo.Opt
	is     func(error) bool // matches the expected error
	polled bool             // whether polls return the error; a bare disconnect could be a broker restart
}

func isA(target error) func(error) bool {
	return func(err error) bool { return errors.Is(err, target) }
}

func isUnknownAuthority(err error) bool {
	var unknown x509.UnknownAuthorityError
	return errors.As(err, &unknown)
}

// badLogins returns the failing configurations and the passwords that must not
// leak.
func badLogins(t *testing.T, c *kafkatest.SecuredCluster) (all []badLogin, secrets []string) {
	t.Helper()
	certs, user := c.Certificates, c.User(t)
	wrong := kafkatest.User{Name: user.Name, Password: "wrong-" + user.Password}
	nobody := kafkatest.User{Name: "nobody", Password: "nobodys-Secret-0"}
	inside := kgo.DialTLSConfig(kafkatest.ClientTLS(certs.CA))
	denied := isA(kerr.SaslAuthenticationFailed)
	return []badLogin{
		{"wrong password, PLAIN over TLS", enter(c, kafkatest.SASLOverTLS, inside, byPlain(kafkatest.PlainUser, wrong.Password)), denied, true},
		{"wrong password, SCRAM-SHA-256", enter(c, kafkatest.SASL, kgo.SASL(wrong.SHA256())), denied, true},
		{"wrong password, SCRAM-SHA-512 over TLS", enter(c, kafkatest.SASLOverTLS, inside, kgo.SASL(wrong.SHA512())), denied, true},
		{"unknown user", enter(c, kafkatest.SASL, kgo.SASL(nobody.SHA512())), denied, true},
		{"unknown CA", enter(c, kafkatest.TLS, kgo.DialTLSConfig(kafkatest.ClientTLS(certs.UnknownCA))), isUnknownAuthority, true},
		{"no client certificate", enter(c, kafkatest.MutualTLS, inside), isAlert, true},
		{"unknown client certificate", enter(c, kafkatest.MutualTLS, kgo.DialTLSConfig(kafkatest.ClientTLS(certs.CA, certs.UnknownClient))), isAlert, true},
		{"plaintext at a TLS listener", enter(c, kafkatest.TLS), isForeign, false},
		{"no SASL at a SASL listener", enter(c, kafkatest.SASL), isHangUp, false},
		{"TLS at a plaintext listener", enter(c, kafkatest.SASL, inside), isHangUp, false},
	}, []string{wrong.Password, nobody.Password, user.Password}
}

// isTLSAlert reports whether the broker sent a TLS alert, as it does for a
// missing or untrusted certificate.
func isAlert(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "remote error"
}

// isDisconnect reports whether the broker closed the connection, during this
// request or another one in flight.
func isHangUp(err error) bool {
	var first *kgo.ErrFirstReadEOF
	return errors.As(err, &first) || kgo.IsRetryableBrokerErr(err)
}

// isUnexpectedTLS reports whether a plaintext client received a TLS response.
func isForeign(err error) bool { return err != nil && strings.Contains(err.Error(), "tls alert") }

func TestRealLoginFailureIsReportedWithBackoff(t *testing.T) {
	t.Parallel()
	c := kafkatest.Secured(t, kafkatest.Config{})
	topic := c.Topic(t, kafkatest.TopicConfig{})
	all, secrets := badLogins(t, c)
	tests := make(map[string]func(*testing.T))
	for _, r := range all {
		tests[r.name] = func(t *testing.T) { r.direct(t, c, topic, secrets) }
		tests[r.name+", in a group"] = func(t *testing.T) { r.inGroup(t, c, topic, secrets) }
	}
	together(t, tests)
}

const (
	refusedFor = 4 * time.Second
	maxDials   = 8 // per deniedWindow
)

// direct checks that a direct consumer keeps retrying, and that polls, Ping and
// OnFetchError report the error.
func (r badLogin) direct(t *testing.T, c *kafkatest.SecuredCluster, topic string, secrets []string) {
	consumer, w := secured(t, c, append(r.opts, from(topic, 0, at(0)))...)
	said := listen(consumer, topic)
	require.LessOrEqual(t, w.connections(), maxDials)
	r.checkPolls(t, consumer, said)
	kafkatest.Wait(t, "OnFetchError to report the error", func(context.Context) (string, bool) { return w.failures(), w.told(r.is) })

	ping, end := context.WithTimeout(t.Context(), 10*time.Second)
	defer end()
	err := consumer.Ping(ping)
	require.True(t, r.is(err), "%v", err)
	w.keeps(t, secrets, fmt.Sprint(err))
	t.Logf("%d connections in %v; %v", w.connections(), refusedFor, err)
}

// inGroup checks a group member. kgo does not join without metadata, so the
// error must come from the consumer's Metadata request.
func (r badLogin) inGroup(t *testing.T, c *kafkatest.SecuredCluster, topic string, secrets []string) {
	join := append(r.opts, kgo.ConsumerGroup(kafkatest.Name(t)), kgo.ConsumeTopics(topic))
	consumer, w := secured(t, c, join...)
	theirs := newWatch()
	client := c.Client(t, append(theirs.opts(), join...)...)
	kgoSays := make(chan map[string]int)
	go func() { kgoSays <- listen(client, topic) }()
	said := listen(consumer, topic)
	require.Empty(t, <-kgoSays, "kgo's polls return no error")
	kafkatest.Wait(t, "OnFetchError to report the error", func(context.Context) (string, bool) { return w.failures(), w.told(r.is) })
	t.Logf("%d connections in %v, kgo made %d", w.connections(), refusedFor, theirs.connections())
	require.LessOrEqual(t, w.connections(), maxDials)
	r.checkPolls(t, consumer, said)
	w.keeps(t, secrets)
}

// checkPolls verifies the errors that polls have returned, or waits for the first.
func (r badLogin) checkPolls(t *testing.T, c poller, said map[string]int) {
	t.Helper()
	switch {
	case !r.polled:
		require.Empty(t, said)
	case len(said) == 0:
		err := poll(c, patience).Err()
		require.True(t, r.is(err), "%v", err)
	}
}
