package rcconsumer_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// pollFor polls once for up to d. A timeout is not a failure.
func (col *collector) pollFor(t *testing.T, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	_ = col.poll(ctx, t, 0)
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
	direct, directRec := newRecordedConsumer(t, c, append(login, consumeFrom(l.topic, 0, exactly(0)))...)
	var callbacks rebalances
	join := append(callbacks.opts(), kgo.ConsumerGroup(group), kgo.ConsumeTopics(l.topic), kgo.AutoCommitInterval(100*time.Millisecond))
	member, memberRec := newRecordedConsumer(t, c, append(join, login...)...)

	w, directCol, groupCol := l.writer(t, "w", kafkatest.ProducerConfig{}), newCollector(direct), newCollector(member)
	for deadline := time.Now().Add(5 * kafkatest.SessionLife); time.Now().Before(deadline); {
		w.writeTxn(t, 0, commit, 20)
		w.writeTxn(t, 0, abort, 10)
		directCol.pollFor(t, 20*time.Millisecond)
		groupCol.pollFor(t, 20*time.Millisecond)
	}
	end := l.waitStable(t, 0)
	want := l.visible(0, false, 0, end)
	require.Equal(t, want, directCol.pollTo(t, l.topic, 0, end))
	require.Equal(t, want, groupCol.pollTo(t, l.topic, 0, end))
	groupCol.pollFor(t, 100*time.Millisecond) // makes the previous poll's records committable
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
	consumer, rec := newRecordedConsumer(t, c, append(listenerOpts(c, kafkatest.Expiring, kgo.SASL(user.SHA256())), consumeFrom(l.topic, 0, exactly(0)))...)
	col, w := newCollector(consumer), l.writer(t, "w", kafkatest.ProducerConfig{})
	writeTxnPairs(t, w, 3, 0)
	col.pollTo(t, l.topic, 0, l.waitStable(t, 0))

	deny(t, user)
	for deadline := time.Now().Add(2 * kafkatest.SessionLife); time.Now().Before(deadline); { // until the SASL session has expired
		writeTxnPairs(t, w, 1, 0)
		col.pollFor(t, 100*time.Millisecond)
	}
	require.True(t, rec.sawError(isA(kerr.SaslAuthenticationFailed)), "%v", rec.failures())
	before, records := rec.connections(), col.total()
	col.pollFor(t, 3*time.Second)
	require.Equal(t, records, col.total())
	t.Logf("denied: %d connections in 3 s", rec.connections()-before)
	require.LessOrEqual(t, rec.connections()-before, 12)

	c.SetPassword(t, user)
	writeTxnPairs(t, w, 1, 0)
	end := l.waitStable(t, 0)
	col.pollUntil(t, "the remaining records", func() bool { pos, ok := consumer.Position(l.topic, 0); return ok && pos.Next >= end })
	require.Equal(t, l.visible(0, false, 0, end), col.records[l.topic][0], "no record may be lost or duplicated")
	require.NotEmpty(t, col.errs)
	for _, err := range col.errs {
		require.ErrorIs(t, err, kerr.SaslAuthenticationFailed)
	}
	rec.requireNoSecrets(t, []string{user.Password}, fmt.Sprint(col.errs))
}

func testGroupLockout(t *testing.T, c *kafkatest.SecuredCluster, deny func(*testing.T, kafkatest.User)) {
	l, user, group := newExpectedLog(t, c.Cluster, kafkatest.TopicConfig{}), c.User(t), kafkatest.Name(t)
	c.Grant(t, user.Name, kafkatest.OnTopic(kadm.OpRead, l.topic), kafkatest.OnGroup(kadm.OpRead, group))
	join := append(listenerOpts(c, kafkatest.Expiring, kgo.SASL(user.SHA256())), kgo.ConsumerGroup(group), kgo.ConsumeTopics(l.topic),
		kgo.DisableAutoCommit(), kgo.HeartbeatInterval(500*time.Millisecond))
	consumer, rec := newRecordedConsumer(t, c, join...)
	col, w := newCollector(consumer), l.writer(t, "w", kafkatest.ProducerConfig{})
	writeTxnPairs(t, w, 3, 0)
	col.pollTo(t, l.topic, 0, l.waitStable(t, 0))
	require.NoError(t, consumer.CommitUncommittedOffsets(t.Context()))

	deny(t, user)
	var session *kgo.ErrGroupSession
	col.pollUntil(t, "a group session error", func() bool { return errors.As(errors.Join(col.errs...), &session) })
	require.ErrorIs(t, session, kerr.SaslAuthenticationFailed)
	writeTxnPairs(t, w, 1, 0)
	before := rec.connections()
	col.pollFor(t, 3*time.Second)
	t.Logf("denied: %d connections in 3 s, errors %v", rec.connections()-before, col.errs)
	require.LessOrEqual(t, rec.connections()-before, 12)
	require.Empty(t, consumer.Positions(), "the member must lose its partitions")

	c.SetPassword(t, user)
	writeTxnPairs(t, w, 1, 0)
	end := l.waitStable(t, 0)
	col.pollUntil(t, "the remaining records", func() bool { pos, ok := consumer.Position(l.topic, 0); return ok && pos.Next >= end })
	require.Equal(t, l.visible(0, false, 0, end), col.records[l.topic][0], "no record may be lost, and no committed record redelivered")
	rec.requireNoSecrets(t, []string{user.Password})
}
