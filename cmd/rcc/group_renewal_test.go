package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// Otherwise the commits of a job that finds nothing new would expire.
func TestRunWithoutRecordsRenewsCommitsOnlyUnderKIP848(t *testing.T) {
	t.Parallel()
	eachProtocol(t, kafkatest.Fake(t, fastHeartbeats()), func(t *testing.T, g *newGroup) {
		g.produce("old")
		require.Equal(t, []string{"old", "old"}, g.read("-e stable"))

		commits := g.cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Group: g.name, Observe: true, Count: -1})
		require.Empty(t, g.read("-e stable"))
		require.Equal(t, strings.HasPrefix(g.protocol, "group.protocol"), commits.Hits() > 0)
		require.Equal(t, []int64{1, 1}, g.commits())
	})
}
