package systemtest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// missingACL is a test case in which the consumer lacks one ACL. READ implies
// DESCRIBE.
type missingACL struct {
	name         string
	topic, group kadm.ACLOperation // granted operations; OpUnknown means none
	grouped      bool
	want         string // poll error, as formatted by formatPollErrors
}

const (
	topicDenied          = "TOPIC_AUTHORIZATION_FAILED"
	groupDenied          = "GROUP_AUTHORIZATION_FAILED"
	allPartitions        = " topic/-1"
	firstPartition       = " topic/0"
	noTopicSession       = " /0 session"
	maxDeniedRequestRate = 15 // requests per second, including SASL
)

var missingACLs = []missingACL{
	{name: "topic DESCRIBE", want: topicDenied + allPartitions},
	{name: "topic READ", topic: kadm.OpDescribe, want: topicDenied + firstPartition},
	{name: "topic DESCRIBE, in a group", group: kadm.OpRead, grouped: true, want: topicDenied + allPartitions},
	{name: "topic READ, in a group", topic: kadm.OpDescribe, group: kadm.OpRead, grouped: true, want: topicDenied + firstPartition},
	{name: "group DESCRIBE", topic: kadm.OpRead, grouped: true, want: groupDenied + noTopicSession},
	{name: "group READ", topic: kadm.OpRead, group: kadm.OpDescribe, grouped: true, want: groupDenied + noTopicSession},
}

// formatPollErrors formats each error as its Kafka error name, topic and
// partition, so that kgo.Client and Consumer can be compared.
func formatPollErrors(fs kgo.Fetches, topic string) (all []string) {
	fs.EachError(func(at string, partition int32, err error) {
		if errors.Is(err, context.DeadlineExceeded) {
			return
		}
		var class *kerr.Error
		var session *kgo.ErrGroupSession
		text := err.Error()
		if errors.As(err, &class) {
			text = class.Message
		}
		text += fmt.Sprintf(" %s/%d", strings.ReplaceAll(at, topic, "topic"), partition)
		if errors.As(err, &session) {
			text += " session"
		}
		all = append(all, text)
	})
	return all
}

// countPollErrors polls for deniedWindow and tallies the formatted errors.
func countPollErrors(p rctest.Poller, topic string) map[string]int {
	counts := make(map[string]int)
	for deadline := time.Now().Add(deniedWindow); time.Now().Before(deadline); {
		for _, text := range formatPollErrors(rctest.Poll(p, time.Until(deadline)), topic) {
			counts[text]++
		}
	}
	return counts
}

// countFromFirstError is countPollErrors with a window that begins at the first error, because
// the login alone can outlast it on a busy machine.
func countFromFirstError(p rctest.Poller, topic string) map[string]int {
	first := formatPollErrors(rctest.Poll(p, rctest.Timeout), topic)
	counts := countPollErrors(p, topic)
	for _, text := range first {
		counts[text]++
	}
	return counts
}

func TestRealMissingACLIsReportedUntilGranted(t *testing.T) {
	t.Parallel()
	c := kafkatest.Secured(t, kafkatest.Config{})
	tests := make(map[string]func(*testing.T))
	for _, acl := range missingACLs {
		addConsumerTests(tests, c, acl.name, acl.grouped, acl.check)
	}
	runConcurrently(t, tests)
}

// check compares a Consumer with a kgo.Client while the ACL is missing, and then
// grants it.
func (m missingACL) check(t *testing.T, c *kafkatest.SecuredCluster, opts []kgo.Opt) {
	l, user, group := newExpectedLog(t, c.Cluster, kafkatest.TopicConfig{}), c.User(t), kafkatest.Name(t)
	writeTxnPairs(t, l.writer(t, "w", kafkatest.ProducerConfig{}), 3, 0)
	end := l.waitStable(t, 0)
	m.grant(t, c, user, l.topic, group, m.topic, m.group)
	ref, ours := m.consumeOpts(group+"-kgo", l.topic), m.consumeOpts(group, l.topic)
	login := append(listenerOpts(c, kafkatest.SASL, kgo.SASL(user.SHA256())), opts...)
	consumer, rec := newRecordedConsumer(t, c, append(login, ours...)...)
	kgoRec := newClientRecorder()
	client := c.Client(t, slices.Concat(kgoRec.opts(), login, ref)...)

	began := time.Now()
	kgoErrsCh := make(chan map[string]int, 1)
	go func() { kgoErrsCh <- countFromFirstError(client, l.topic) }()
	pollErrs := countFromFirstError(consumer, l.topic)
	took := time.Since(began)
	t.Logf("rcconsumer %v in %v: %s; hook %v", pollErrs, took, rec.requestSummary(), rec.failures())
	require.Equal(t, []string{m.want}, slices.Collect(maps.Keys(pollErrs)))
	require.LessOrEqual(t, rec.sent(), maxDeniedRequestRate*int(took.Seconds()))
	require.LessOrEqual(t, rec.fetches(), 8, "expected fetches at 0, 0.25, 0.75, 1.75 and 3.75 s")
	require.LessOrEqual(t, rec.connections(), 8)
	kgoErrs := <-kgoErrsCh
	t.Logf("kgo %v: %s", kgoErrs, kgoRec.requestSummary())
	require.Contains(t, kgoErrs, m.want, "kgo must return the same error") // kgo reports it twice for a directly assigned partition

	m.grant(t, c, user, l.topic, group, kadm.OpRead, kadm.OpRead)
	col := rctest.NewCollector(consumer)
	col.PollUntil(t, "the records after the grant", func() bool { pos, ok := consumer.Position(l.topic, 0); return ok && pos.Next >= end })
	require.Equal(t, l.visible(0, false, 0, end), col.Records[l.topic][0])
	rec.requireNoSecrets(t, []string{user.Password}, fmt.Sprint(pollErrs))
}

// grant creates ACLs on the topic and on the groups of both clients.
func (m missingACL) grant(t *testing.T, c *kafkatest.SecuredCluster, u kafkatest.User, topic, group string, onTopic, onGroup kadm.ACLOperation) {
	t.Helper()
	if onTopic != kadm.OpUnknown {
		c.Grant(t, u.Name, kafkatest.OnTopic(onTopic, topic))
	}
	if onGroup != kadm.OpUnknown {
		c.Grant(t, u.Name, kafkatest.OnGroup(onGroup, group), kafkatest.OnGroup(onGroup, group+"-kgo"))
	}
}

func (m missingACL) consumeOpts(group, topic string) []kgo.Opt {
	if !m.grouped {
		return []kgo.Opt{consumeFrom(topic, 0, rctest.Exactly(0))}
	}
	return []kgo.Opt{kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic)}
}

// revocation is an ACL that is revoked while the consumer is running.
type revocation struct {
	name    string
	acl     func(topic, group string) kafkatest.ACL
	grouped bool
	wantErr error
}

func topicRead(topic, _ string) kafkatest.ACL { return kafkatest.OnTopic(kadm.OpRead, topic) }
func groupRead(_, group string) kafkatest.ACL { return kafkatest.OnGroup(kadm.OpRead, group) }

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
		opts = append(opts, consumeFrom(l.topic, 0, rctest.Exactly(0)))
	}
	consumer, rec := newRecordedConsumer(t, c, opts...)
	col, w := rctest.NewCollector(consumer), l.writer(t, "w", kafkatest.ProducerConfig{})
	writeTxnPairs(t, w, 5, 0)
	col.PollTo(t, l.topic, 0, l.waitStable(t, 0))
	if r.grouped {
		require.NoError(t, consumer.CommitUncommittedOffsets(t.Context()))
	}

	c.Revoke(t, user.Name, r.acl(l.topic, group))
	col.PollUntil(t, "the error", func() bool { return len(col.Errors) > 0 })
	writeTxnPairs(t, w, 5, 0) // only after the error, because uncommitted records would be redelivered, as in kgo
	before := rec.sent()
	col.PollFor(t, time.Second)
	col.PollFor(t, 2*time.Second)
	for _, err := range col.Errors {
		require.ErrorIs(t, err, r.wantErr)
		var session *kgo.ErrGroupSession
		require.Equal(t, errors.Is(r.wantErr, kerr.GroupAuthorizationFailed), errors.As(err, &session))
	}
	t.Logf("%d requests in 3 s without the ACL: %s; %d errors, the first: %v", rec.sent()-before, rec.requestSummary(), len(col.Errors), col.Errors[0])
	require.LessOrEqual(t, rec.sent()-before, 3*maxDeniedRequestRate)

	c.Grant(t, user.Name, r.acl(l.topic, group))
	writeTxnPairs(t, w, 1, 0)
	end := l.waitStable(t, 0)
	col.PollUntil(t, "the remaining records", func() bool { pos, ok := consumer.Position(l.topic, 0); return ok && pos.Next >= end })
	require.Equal(t, l.visible(0, false, 0, end), col.Records[l.topic][0], "no record may be lost or duplicated")
	rec.requireNoSecrets(t, []string{user.Password}, fmt.Sprint(col.Errors))
}
