package rcconsumer_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kafkatest"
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
	w.writeTxn(t, 0, abort, 3)
	end := l.waitStable(t, 0)
	want := l.visible(0, false, 0, end)
	for _, auth := range authMethods(t, c) {
		t.Run(auth.name, func(t *testing.T) {
			group := kafkatest.Name(t)
			if auth.principal != "" {
				c.Grant(t, auth.principal, kafkatest.OnTopic(kadm.OpRead, l.topic), kafkatest.OnGroup(kadm.OpRead, group))
			}
			direct, rec := newRecordedConsumer(t, c, append(auth.opts, consumeFrom(l.topic, 0, exactly(0)))...)
			require.NoError(t, direct.Ping(t.Context()))
			require.Equal(t, want, newCollector(direct).pollTo(t, l.topic, 0, end))
			require.Zero(t, direct.Stats()[l.topic][0].Anomalies)
			rec.requireNoSecrets(t, auth.secrets)

			member, rec := newRecordedConsumer(t, c, append(auth.opts, kgo.ConsumerGroup(group), kgo.ConsumeTopics(l.topic), kgo.DisableAutoCommit())...)
			require.Equal(t, want, newCollector(member).pollTo(t, l.topic, 0, end))
			require.NoError(t, member.CommitUncommittedOffsets(t.Context()))
			waitForGroupCommits(t, l, []string{group}, end)
			rec.requireNoSecrets(t, auth.secrets)
		})
	}
}
