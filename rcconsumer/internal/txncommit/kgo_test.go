package txncommit

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/testkit/kafkatest"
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
