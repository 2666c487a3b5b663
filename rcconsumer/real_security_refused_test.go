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
	unknown := kafkatest.User{Name: "nobody", Password: "nobodys-Secret-0"}
	withTLS := kgo.DialTLSConfig(kafkatest.ClientTLS(certs.CA))
	denied := isA(kerr.SaslAuthenticationFailed)
	return []badLogin{
		{"wrong password, PLAIN over TLS", listenerOpts(c, kafkatest.SASLOverTLS, withTLS, plainAuth(kafkatest.PlainUser, wrong.Password)), denied, true},
		{"wrong password, SCRAM-SHA-256", listenerOpts(c, kafkatest.SASL, kgo.SASL(wrong.SHA256())), denied, true},
		{"wrong password, SCRAM-SHA-512 over TLS", listenerOpts(c, kafkatest.SASLOverTLS, withTLS, kgo.SASL(wrong.SHA512())), denied, true},
		{"unknown user", listenerOpts(c, kafkatest.SASL, kgo.SASL(unknown.SHA512())), denied, true},
		{"unknown CA", listenerOpts(c, kafkatest.TLS, kgo.DialTLSConfig(kafkatest.ClientTLS(certs.UnknownCA))), isUnknownAuthority, true},
		{"no client certificate", listenerOpts(c, kafkatest.MutualTLS, withTLS), isTLSAlert, true},
		{"unknown client certificate", listenerOpts(c, kafkatest.MutualTLS, kgo.DialTLSConfig(kafkatest.ClientTLS(certs.CA, certs.UnknownClient))), isTLSAlert, true},
		{"plaintext at a TLS listener", listenerOpts(c, kafkatest.TLS), isUnexpectedTLS, false},
		{"no SASL at a SASL listener", listenerOpts(c, kafkatest.SASL), isDisconnect, false},
		{"TLS at a plaintext listener", listenerOpts(c, kafkatest.SASL, withTLS), isDisconnect, false},
	}, []string{wrong.Password, unknown.Password, user.Password}
}

// isTLSAlert reports whether the broker sent a TLS alert, as it does for a
// missing or untrusted certificate.
func isTLSAlert(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "remote error"
}

// isDisconnect reports whether the broker closed the connection, during this
// request or another one in flight.
func isDisconnect(err error) bool {
	var first *kgo.ErrFirstReadEOF
	return errors.As(err, &first) || kgo.IsRetryableBrokerErr(err)
}

// isUnexpectedTLS reports whether a plaintext client received a TLS response.
func isUnexpectedTLS(err error) bool { return err != nil && strings.Contains(err.Error(), "tls alert") }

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
	runConcurrently(t, tests)
}

const (
	deniedWindow = 4 * time.Second
	maxDials     = 8 // per deniedWindow
)

// direct checks that a direct consumer keeps retrying, and that polls, Ping and
// OnFetchError report the error.
func (r badLogin) direct(t *testing.T, c *kafkatest.SecuredCluster, topic string, secrets []string) {
	consumer, rec := newRecordedConsumer(t, c, append(r.opts, consumeFrom(topic, 0, exactly(0)))...)
	pollErrs := countPollErrors(consumer, topic)
	require.LessOrEqual(t, rec.connections(), maxDials)
	r.checkPolls(t, consumer, pollErrs)
	kafkatest.Wait(t, "OnFetchError to report the error", func(context.Context) (string, bool) { return rec.failures(), rec.sawError(r.is) })

	ping, end := context.WithTimeout(t.Context(), 10*time.Second)
	defer end()
	err := consumer.Ping(ping)
	require.True(t, r.is(err), "%v", err)
	rec.requireNoSecrets(t, secrets, fmt.Sprint(err))
	t.Logf("%d connections in %v; %v", rec.connections(), deniedWindow, err)
}

// inGroup checks a group member. kgo does not join without metadata, so the
// error must come from the consumer's Metadata request.
func (r badLogin) inGroup(t *testing.T, c *kafkatest.SecuredCluster, topic string, secrets []string) {
	join := append(r.opts, kgo.ConsumerGroup(kafkatest.Name(t)), kgo.ConsumeTopics(topic))
	consumer, rec := newRecordedConsumer(t, c, join...)
	ref := newClientRecorder()
	client := c.Client(t, append(ref.opts(), join...)...)
	kgoErrsCh := make(chan map[string]int)
	go func() { kgoErrsCh <- countPollErrors(client, topic) }()
	pollErrs := countPollErrors(consumer, topic)
	require.Empty(t, <-kgoErrsCh, "kgo's polls return no error")
	kafkatest.Wait(t, "OnFetchError to report the error", func(context.Context) (string, bool) { return rec.failures(), rec.sawError(r.is) })
	t.Logf("%d connections in %v, kgo made %d", rec.connections(), deniedWindow, ref.connections())
	require.LessOrEqual(t, rec.connections(), maxDials)
	r.checkPolls(t, consumer, pollErrs)
	rec.requireNoSecrets(t, secrets)
}

// checkPolls verifies the errors that polls have returned, or waits for the first.
func (r badLogin) checkPolls(t *testing.T, c poller, pollErrs map[string]int) {
	t.Helper()
	switch {
	case !r.polled:
		require.Empty(t, pollErrs)
	case len(pollErrs) == 0:
		err := poll(c, testTimeout).Err()
		require.True(t, r.is(err), "%v", err)
	}
}
