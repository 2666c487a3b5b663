package rcconsumer_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kafkatest"
)

// revocation is an ACL that is revoked while the consumer is running.
type revocation struct {
	name    string
	acl     func(topic, group string) kafkatest.Right
	grouped bool
	wantErr error
}

func topicRead(topic, _ string) kafkatest.Right { return kafkatest.OnTopic(kadm.OpRead, topic) }
func groupRead(_, group string) kafkatest.Right { return kafkatest.OnGroup(kadm.OpRead, group) }

var revocations = []revocation{
	{"topic READ", topicRead, false, kerr.TopicAuthorizationFailed},
	{"topic READ, in a group", topicRead, true, kerr.TopicAuthorizationFailed},
	{"group READ", groupRead, true, kerr.GroupAuthorizationFailed},
}

func TestRealRevokedAndRestoredACLLosesNoRecords(t *testing.T) {
	t.Parallel()
	c := kafkatest.Secured(t, kafkatest.Config{})
	tests := make(map[string]func(*testing.T))
	for _, r := range revocations {
		addConsumerTests(tests, c, r.name, r.grouped, r.check)
	}
	runConcurrently(t, tests)
}

func (r revocation) check(t *testing.T, c *kafkatest.SecuredCluster, opts []kgo.Opt) {
	l, user, group := newExpectedLog(t, c.Cluster, kafkatest.TopicConfig{}), c.User(t), kafkatest.Name(t)
	c.Grant(t, user.Name, topicRead(l.topic, group), groupRead(l.topic, group))
	opts = append(listenerOpts(c, kafkatest.SASL, kgo.SASL(user.SHA256())), opts...)
	if r.grouped {
		opts = append(opts, kgo.ConsumerGroup(group), kgo.ConsumeTopics(l.topic), kgo.DisableAutoCommit(), kgo.HeartbeatInterval(500*time.Millisecond))
	} else {
		opts = append(opts, consumeFrom(l.topic, 0, exactly(0)))
	}
	consumer, rec := newRecordedConsumer(t, c, opts...)
	col, w := newCollector(consumer), l.writer(t, "w", kafkatest.ProducerConfig{})
	writeTxnPairs(t, w, 5, 0)
	col.pollTo(t, l.topic, 0, l.waitStable(t, 0))
	if r.grouped {
		require.NoError(t, consumer.CommitUncommittedOffsets(t.Context()))
	}

	c.Revoke(t, user.Name, r.acl(l.topic, group))
	col.pollUntil(t, "the error", func() bool { return len(col.errs) > 0 })
	writeTxnPairs(t, w, 5, 0) // only after the error, because uncommitted records would be redelivered, as in kgo
	before := rec.sent()
	col.pollFor(t, time.Second)
	col.pollFor(t, 2*time.Second)
	for _, err := range col.errs {
		require.ErrorIs(t, err, r.wantErr)
		var session *kgo.ErrGroupSession
		require.Equal(t, errors.Is(r.wantErr, kerr.GroupAuthorizationFailed), errors.As(err, &session))
	}
	t.Logf("%d requests in 3 s without the ACL: %s; %d errors, the first: %v", rec.sent()-before, rec.requestSummary(), len(col.errs), col.errs[0])
	require.LessOrEqual(t, rec.sent()-before, 3*maxDeniedRequestRate)

	c.Grant(t, user.Name, r.acl(l.topic, group))
	writeTxnPairs(t, w, 1, 0)
	end := l.waitStable(t, 0)
	col.pollUntil(t, "the remaining records", func() bool { pos, ok := consumer.Position(l.topic, 0); return ok && pos.Next >= end })
	require.Equal(t, l.visible(0, false, 0, end), col.records[l.topic][0], "no record may be lost or duplicated")
	rec.requireNoSecrets(t, []string{user.Password}, fmt.Sprint(col.errs))
}
