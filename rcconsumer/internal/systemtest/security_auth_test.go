package systemtest

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestRealConsumeWithEachAuthMethod(t *testing.T) {
	t.Parallel()
	c := kafkatest.Secured(t, kafkatest.Config{})
	l := newExpectedLog(t, c.Cluster, kafkatest.TopicConfig{})
	w, p := l.writer(t, "w", kafkatest.ProducerConfig{}), l.nonTxnWriter(t, "plain")
	for range 5 {
		w.writeTxn(t, 0, commit, 5, 2)
		w.writeTxn(t, 0, abort, 4)
		p.batch(t, 0, 1)
	}
	w.writeTxn(t, 0, commit, 3000) // large enough for the buffers of ReuseRecords
	w.writeTxn(t, 0, abort, 3)
	end := l.waitStable(t, 0)
	want := l.visible(0, false, 0, end)
	for _, auth := range authMethods(t, c) {
		t.Run(auth.name, func(t *testing.T) {
			group := kafkatest.Name(t)
			if auth.principal != "" {
				c.Grant(t, auth.principal, kafkatest.OnTopic(kadm.OpRead, l.topic), kafkatest.OnGroup(kadm.OpRead, group))
			}
			direct, rec := newRecordedConsumer(t, c, append(auth.opts, consumeFrom(l.topic, 0, rctest.Exactly(0)))...)
			require.NoError(t, direct.Ping(t.Context()))
			require.Equal(t, want, rctest.NewCollector(direct).PollTo(t, l.topic, 0, end))
			require.Zero(t, direct.Stats()[l.topic][0].Anomalies)
			rec.requireNoSecrets(t, auth.secrets)

			reusing, _ := newRecordedConsumer(t, c, append(auth.opts, consumeFrom(l.topic, 0, rctest.Exactly(0)), rcconsumer.ReuseRecords())...)
			require.Equal(t, want, rctest.NewCollector(reusing).PollTo(t, l.topic, 0, end))

			member, rec := newRecordedConsumer(t, c, append(auth.opts, kgo.ConsumerGroup(group), kgo.ConsumeTopics(l.topic), kgo.DisableAutoCommit())...)
			require.Equal(t, want, rctest.NewCollector(member).PollTo(t, l.topic, 0, end))
			require.NoError(t, member.CommitUncommittedOffsets(t.Context()))
			waitForGroupCommits(t, l, []string{group}, end)
			rec.requireNoSecrets(t, auth.secrets)
		})
	}
}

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

// direct checks that a direct consumer keeps retrying, and that polls, Ping
// and OnFetchError report the error.
func (r badLogin) direct(t *testing.T, c *kafkatest.SecuredCluster, topic string, secrets []string) {
	consumer, rec := newRecordedConsumer(t, c, append(r.opts, consumeFrom(topic, 0, rctest.Exactly(0)))...)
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

// InGroup checks a group member. kgo does not join without metadata, so the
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
func (r badLogin) checkPolls(t *testing.T, c rctest.Poller, pollErrs map[string]int) {
	t.Helper()
	switch {
	case !r.polled:
		require.Empty(t, pollErrs)
	case len(pollErrs) == 0:
		err := rctest.Poll(c, rctest.Timeout).Err()
		require.True(t, r.is(err), "%v", err)
	}
}

// rebalances tallies the rebalance callbacks that had partitions.
type rebalances struct{ assigned, revoked, lost atomic.Int32 }

func (r *rebalances) opts() []kgo.Opt {
	count := func(n *atomic.Int32) func(context.Context, *rcconsumer.Consumer, map[string][]int32) {
		return func(_ context.Context, _ *rcconsumer.Consumer, ps map[string][]int32) {
			if len(ps) > 0 {
				n.Add(1)
			}
		}
	}
	return []kgo.Opt{
		rcconsumer.OnPartitionsAssigned(count(&r.assigned)), rcconsumer.OnPartitionsRevoked(count(&r.revoked)),
		rcconsumer.OnPartitionsLost(count(&r.lost)),
	}
}

const reauthLogLine = "sasl expiry limit reached" // logged by kgo when it re-authenticates

func TestRealSASLReauthentication(t *testing.T) {
	t.Parallel()
	c := kafkatest.Secured(t, kafkatest.Config{})
	l := newExpectedLog(t, c.Cluster, kafkatest.TopicConfig{})
	user, group := c.User(t), kafkatest.Name(t)
	c.Grant(t, user.Name, kafkatest.OnTopic(kadm.OpRead, l.topic), kafkatest.OnGroup(kadm.OpRead, group))
	login := listenerOpts(c, kafkatest.Expiring, kgo.SASL(user.SHA512()))
	direct, directRec := newRecordedConsumer(t, c, append(login, consumeFrom(l.topic, 0, rctest.Exactly(0)))...)
	var callbacks rebalances
	join := append(callbacks.opts(), kgo.ConsumerGroup(group), kgo.ConsumeTopics(l.topic), kgo.AutoCommitInterval(100*time.Millisecond))
	member, memberRec := newRecordedConsumer(t, c, append(join, login...)...)

	w, directCol, groupCol := l.writer(t, "w", kafkatest.ProducerConfig{}), rctest.NewCollector(direct), rctest.NewCollector(member)
	for deadline := time.Now().Add(5 * kafkatest.SessionLifetime); time.Now().Before(deadline); {
		w.writeTxn(t, 0, commit, 20)
		w.writeTxn(t, 0, abort, 10)
		directCol.PollFor(t, 20*time.Millisecond)
		groupCol.PollFor(t, 20*time.Millisecond)
	}
	end := l.waitStable(t, 0)
	want := l.visible(0, false, 0, end)
	require.Equal(t, want, directCol.PollTo(t, l.topic, 0, end))
	require.Equal(t, want, groupCol.PollTo(t, l.topic, 0, end))
	groupCol.PollFor(t, 100*time.Millisecond) // makes the previous poll's records committable
	waitForGroupCommits(t, l, []string{group}, end)

	require.EqualValues(t, []int32{1, 0, 0}, []int32{callbacks.assigned.Load(), callbacks.revoked.Load(), callbacks.lost.Load()}, "re-authentication must not cause a rebalance")
	for name, rec := range map[string]*clientRecorder{"alone": directRec, "in a group": memberRec} {
		require.GreaterOrEqual(t, rec.logCount(reauthLogLine), 5, "%s: re-authentications", name)
		require.LessOrEqual(t, rec.connections(), 6, "%s: re-authentication must reuse connections", name)
		rec.requireNoSecrets(t, []string{user.Password})
		t.Logf("%s: %d records, %d re-authentications, %d connections, %s", name, len(want), rec.logCount(reauthLogLine), rec.connections(), rec.requestSummary())
	}
}

// lockouts returns ways to invalidate a connected user's credentials.
// SetPassword reverses each of them.
func lockouts(c *kafkatest.SecuredCluster) map[string]func(*testing.T, kafkatest.User) {
	return map[string]func(*testing.T, kafkatest.User){
		"user removed": func(t *testing.T, u kafkatest.User) { c.DeleteUser(t, u) },
		"password changed": func(t *testing.T, u kafkatest.User) {
			u.Password = "another-" + u.Password
			c.SetPassword(t, u)
		},
	}
}

func TestRealConsumerResumesAfterLockout(t *testing.T) {
	t.Parallel()
	c := kafkatest.Secured(t, kafkatest.Config{})
	tests := make(map[string]func(*testing.T))
	for name, deny := range lockouts(c) {
		tests[name] = func(t *testing.T) { testDirectLockout(t, c, deny) }
		tests[name+", in a group"] = func(t *testing.T) { testGroupLockout(t, c, deny) }
	}
	runConcurrently(t, tests)
}

func testDirectLockout(t *testing.T, c *kafkatest.SecuredCluster, deny func(*testing.T, kafkatest.User)) {
	l, user := newExpectedLog(t, c.Cluster, kafkatest.TopicConfig{}), c.User(t)
	c.Grant(t, user.Name, kafkatest.OnTopic(kadm.OpRead, l.topic))
	consumer, rec := newRecordedConsumer(t, c, append(listenerOpts(c, kafkatest.Expiring, kgo.SASL(user.SHA256())), consumeFrom(l.topic, 0, rctest.Exactly(0)))...)
	col, w := rctest.NewCollector(consumer), l.writer(t, "w", kafkatest.ProducerConfig{})
	writeTxnPairs(t, w, 3, 0)
	col.PollTo(t, l.topic, 0, l.waitStable(t, 0))

	deny(t, user)
	for deadline := time.Now().Add(2 * kafkatest.SessionLifetime); time.Now().Before(deadline); { // until the SASL session has expired
		writeTxnPairs(t, w, 1, 0)
		col.PollFor(t, 100*time.Millisecond)
	}
	require.True(t, rec.sawError(isA(kerr.SaslAuthenticationFailed)), "%v", rec.failures())
	before, records := rec.connections(), col.Total()
	col.PollFor(t, 3*time.Second)
	require.Equal(t, records, col.Total())
	t.Logf("denied: %d connections in 3 s", rec.connections()-before)
	require.LessOrEqual(t, rec.connections()-before, 12)

	c.SetPassword(t, user)
	writeTxnPairs(t, w, 1, 0)
	end := l.waitStable(t, 0)
	col.PollUntil(t, "the remaining records", func() bool { pos, ok := consumer.Position(l.topic, 0); return ok && pos.Next >= end })
	require.Equal(t, l.visible(0, false, 0, end), col.Records[l.topic][0], "no record may be lost or duplicated")
	require.NotEmpty(t, col.Errors)
	for _, err := range col.Errors {
		require.ErrorIs(t, err, kerr.SaslAuthenticationFailed)
	}
	rec.requireNoSecrets(t, []string{user.Password}, fmt.Sprint(col.Errors))
}

func testGroupLockout(t *testing.T, c *kafkatest.SecuredCluster, deny func(*testing.T, kafkatest.User)) {
	l, user, group := newExpectedLog(t, c.Cluster, kafkatest.TopicConfig{}), c.User(t), kafkatest.Name(t)
	c.Grant(t, user.Name, kafkatest.OnTopic(kadm.OpRead, l.topic), kafkatest.OnGroup(kadm.OpRead, group))
	join := append(listenerOpts(c, kafkatest.Expiring, kgo.SASL(user.SHA256())), kgo.ConsumerGroup(group), kgo.ConsumeTopics(l.topic),
		kgo.DisableAutoCommit(), kgo.HeartbeatInterval(500*time.Millisecond))
	consumer, rec := newRecordedConsumer(t, c, join...)
	col, w := rctest.NewCollector(consumer), l.writer(t, "w", kafkatest.ProducerConfig{})
	writeTxnPairs(t, w, 3, 0)
	col.PollTo(t, l.topic, 0, l.waitStable(t, 0))
	require.NoError(t, consumer.CommitUncommittedOffsets(t.Context()))

	deny(t, user)
	var session *kgo.ErrGroupSession
	col.PollUntil(t, "a group session error", func() bool { return errors.As(errors.Join(col.Errors...), &session) })
	require.ErrorIs(t, session, kerr.SaslAuthenticationFailed)
	writeTxnPairs(t, w, 1, 0)
	before := rec.connections()
	col.PollFor(t, 3*time.Second)
	t.Logf("denied: %d connections in 3 s, errors %v", rec.connections()-before, col.Errors)
	require.LessOrEqual(t, rec.connections()-before, 12)
	require.Empty(t, consumer.Positions(), "the member must lose its partitions")

	c.SetPassword(t, user)
	writeTxnPairs(t, w, 1, 0)
	end := l.waitStable(t, 0)
	col.PollUntil(t, "the remaining records", func() bool { pos, ok := consumer.Position(l.topic, 0); return ok && pos.Next >= end })
	require.Equal(t, l.visible(0, false, 0, end), col.Records[l.topic][0], "no record may be lost, and no committed record redelivered")
	rec.requireNoSecrets(t, []string{user.Password})
}
