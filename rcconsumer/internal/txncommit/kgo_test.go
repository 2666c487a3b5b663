package txncommit

import (
	"cmp"
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer/internal/monitor"
)

// These tests pin the behaviour of kgo that this package relies on or works around. If one
// fails after an upgrade, read the comment of the code that it names.

// kgoSession is a kgo session that never joins its group, like a Producer's.
type kgoSession struct {
	*kgo.GroupTransactSession
	t      *testing.T
	fake   *kfake.Cluster
	topic  string
	counts requestCounts
}

func withKgoSession(t *testing.T, test func(*testing.T, *kgoSession), opts ...kgo.Opt) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		s := &kgoSession{t: t, fake: c.Fake(), topic: c.Topic(t, kafkatest.TopicConfig{})}
		opts = append(opts, kgo.ConsumerGroup("g"), kgo.TransactionalID("id"), kgo.DefaultProduceTopic(s.topic), kgo.WithHooks(&s.counts))
		var err error
		s.GroupTransactSession, err = kgo.NewGroupTransactSession(append(c.Options(), opts...)...)
		require.NoError(t, err)
		t.Cleanup(s.Close)
		test(t, s)
	})
}

func (s *kgoSession) beginAndProduce() {
	s.counts.beginTransaction()
	require.NoError(s.t, s.Begin())
	require.NoError(s.t, s.ProduceSync(s.t.Context(), kgo.StringRecord("x")).FirstErr())
}

func (s *kgoSession) failEndTxnOnce(err *kerr.Error) {
	s.fake.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.EndTxn}, Err: err})
}

// See freshSession.
func TestKgoSessionFailsForGoodButItsCopyDoesNot(t *testing.T) {
	withKgoSession(t, func(t *testing.T, s *kgoSession) {
		used := freshSession(s.GroupTransactSession)
		s.beginAndProduce()
		s.failEndTxnOnce(kerr.UnknownServerError)
		_, err := used.End(t.Context(), kgo.TryCommit)
		require.ErrorIs(t, err, kerr.UnknownServerError)
		require.NoError(t, s.Client().EndTransaction(t.Context(), kgo.TryCommit), "the client can repeat the request")

		s.beginAndProduce()
		_, err = used.End(t.Context(), kgo.TryCommit)
		require.ErrorIs(t, err, kerr.UnknownServerError, "the session recovers, so the copy is unnecessary")
		committed, err := freshSession(s.GroupTransactSession).End(t.Context(), kgo.TryCommit)
		require.NoError(t, err)
		require.True(t, committed)
	})
}

// See commitThroughSession.
func TestKgoSendsEndTxnOnlyAfterItsOwnTxnOffsetCommit(t *testing.T) {
	withKgoSession(t, func(t *testing.T, s *kgoSession) {
		end := func(topics ...kmsg.TxnOffsetCommitRequestTopic) {
			require.NoError(t, s.Begin())
			ctx := kgo.PreTxnCommitFnContext(t.Context(), func(req *kmsg.TxnOffsetCommitRequest) error {
				req.Topics = topics
				return nil
			})
			committed, err := s.End(ctx, kgo.TryCommit)
			require.NoError(t, err)
			require.True(t, committed)
		}
		end()
		require.Zero(t, s.counts.endTxnSent.Load())
		end(kmsg.TxnOffsetCommitRequestTopic{Topic: s.topic})
		require.EqualValues(t, 1, s.counts.offsetResponses.Load())
		require.EqualValues(t, 1, s.counts.endTxnSent.Load())
	}, kgo.MaxVersions(kversion.V3_9_0()))
}

// See requestCounts.
func TestKgoReportsEachEndTxnToHooks(t *testing.T) {
	withKgoSession(t, func(t *testing.T, s *kgoSession) {
		s.beginAndProduce()
		s.failEndTxnOnce(kerr.CoordinatorLoadInProgress)
		require.NoError(t, s.Client().EndTransaction(t.Context(), kgo.TryCommit))
		require.EqualValues(t, 2, s.counts.endTxnSent.Load())
	})
}

// See coordinator.follow.
func TestKgoAddsPartitionsOnlyBeforeTransactionVersion2(t *testing.T) {
	for adds, versions := range []*kversion.Versions{kversion.Stable(), kversion.V3_9_0()} {
		withKgoSession(t, func(t *testing.T, s *kgoSession) {
			for range 2 {
				s.beginAndProduce()
				require.EqualValues(t, adds, s.counts.addsSent.Load())
				require.NoError(t, s.Client().EndTransaction(t.Context(), kgo.TryCommit))
			}
		}, kgo.MaxVersions(versions))
	}
}

// See rejections.
func TestKgoFailsARecordWhoseTopicAHookBlanks(t *testing.T) {
	g := new(Gate)
	withKgoSession(t, func(t *testing.T, s *kgoSession) {
		g.cl = s.Client()
		require.NoError(t, s.Begin())
		record := kgo.StringRecord("x")
		result := make(chan error)
		g.reject(t.Context(), record, func(_ *kgo.Record, err error) { result <- err }, context.Canceled)
		require.ErrorIs(t, <-result, context.Canceled)
		require.Equal(t, s.topic, record.Topic)
		require.ErrorIs(t, g.output.take().failure, context.Canceled)
		require.Zero(t, s.fake.PartitionInfo(s.topic, 0).HighWatermark)
	}, kgo.WithHooks(&g.output, gateHook{g}))
}

// endAfterRejectedLogin commits a transaction, whose EndTxn meets one rejected login on a new connection.
func endAfterRejectedLogin(t *testing.T, retries bool) (err error) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		var rejects atomic.Bool
		fake := c.Fake()
		fake.ControlKey(kmsg.SASLHandshake.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			fake.KeepControl()
			return req.ResponseKind(), nil, true
		})
		fake.ControlKey(kmsg.SASLAuthenticate.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			fake.KeepControl()
			resp := req.ResponseKind().(*kmsg.SASLAuthenticateResponse)
			if rejects.Swap(false) {
				resp.ErrorCode = kerr.SaslAuthenticationFailed.Code
				resp.ErrorMessage = new(strings.Repeat("invalid credentials ", 10))
			}
			return resp, nil, true
		})
		m := monitor.New(func() {})
		opts := append(c.Options(), kgo.SASL(plain.Auth{User: "u", Pass: "p"}.AsMechanism()), kgo.TransactionalID("id"), kgo.WithHooks(m))
		if retries {
			opts = append(opts, RetryLogins(c.Client(t), &m.Logins)...)
		}
		cl, newErr := kgo.NewClient(opts...)
		require.NoError(t, newErr)
		defer cl.Close()
		require.NoError(t, cl.BeginTransaction())
		require.NoError(t, cl.ProduceSync(t.Context(), &kgo.Record{Topic: c.Topic(t, kafkatest.TopicConfig{})}).FirstErr())

		rejects.Store(true)
		c.Interrupt(0, kafkatest.Outage{})()
		err = cmp.Or(cl.EndTransaction(t.Context(), kgo.TryCommit), cl.BeginTransaction())
		require.False(t, rejects.Load(), "a login was rejected")
	})
	return err
}

// See RetryLogins.
func TestKgoFailsItsProducerAtARejectedLogin(t *testing.T) {
	require.ErrorIs(t, endAfterRejectedLogin(t, false), kerr.SaslAuthenticationFailed)
}

// See loginConn.
func TestKgoRetriesEndTxnAfterARecentRejection(t *testing.T) {
	require.NoError(t, endAfterRejectedLogin(t, true))
}

// See RetryLogins.
func TestKgoAcceptsADialerAfterTLSIsUnset(t *testing.T) {
	source, err := kgo.NewClient(kgo.DialTLS())
	require.NoError(t, err)
	defer source.Close()
	require.NoError(t, kgo.ValidateOpts(append([]kgo.Opt{kgo.DialTLS()}, RetryLogins(source, new(monitor.Logins))...)...))
}
