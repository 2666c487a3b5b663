package main

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// No kind of commit is sent: for a record, a start or a marker, periodically, on revocation or on exit.
func TestGroupWithoutAutoCommitSendsNoCommit(t *testing.T) {
	t.Parallel()
	const look = "-X enable.auto.commit=false -X auto.commit.interval.ms=100 "
	eachProtocol(t, kafkatest.Fake(t, fastHeartbeats()), func(t *testing.T, g *newGroup) {
		commits := g.cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Group: g.name, Observe: true, Count: -1})
		g.produce("old")
		for _, from := range []string{"end", "@-1h"} {
			require.Empty(t, g.read(look+"-e stable --from "+from))
		}
		require.Equal(t, []string{"old", "old"}, g.read(look+"-e stable"))
		require.Zero(t, commits.Hits())

		require.Equal(t, []string{"old", "old"}, g.read("-e stable"))
		byService := commits.Hits()
		producer := g.cluster.Producer(t, kafkatest.ProducerConfig{TransactionalID: g.name})
		producer.Produce(t, g.name, 0, kafkatest.Values("aborted"))
		producer.Abort(t)
		g.cluster.Produce(t, g.name, 1, kafkatest.Values("new"))

		first := g.start(look)
		first.waitForRecords(t, 1)
		second := g.start(look)
		second.waitForStderr(t, "assigned: ")
		second.interrupt(t)
		first.interrupt(t)
		require.Equal(t, byService, commits.Hits())
		require.NotContains(t, first.errs.String(), "marks")
		require.Equal(t, []string{"new"}, g.read("-e stable"))
	})
}
