package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// These tests run the commands with which docs/brokers.md checks that a broker keeps its markers.

// Redpanda's Cloud Topics remove the markers of old data, and keep the transactional bit.
func TestMarkerCheckFindsRemovedMarkers(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	plain := func(offset int64) batchtest.Batch { return batchtest.Data(offset, offset) }
	txn := func(offset int64) batchtest.Batch { return plain(offset).Txn(7) }
	for name, tt := range map[string]struct {
		log     batchtest.Log
		records string
	}{
		"all":                      {batchtest.Log{txn(0), txn(2), plain(4)}, "0 2 4 "},
		"old ones":                 {batchtest.Log{txn(0), txn(2), batchtest.Commit(3, 7)}, "0 2 "},
		"old ones, between fences": {batchtest.Log{plain(0), txn(2), txn(5), batchtest.Commit(6, 7)}, "0 2 5 "},
	} {
		t.Run(name, func(t *testing.T) {
			cluster, _ := ordersCluster(t, 1)
			cluster.ForgeLog(t, "orders", nil, tt.log...)
			require.Contains(t, string(requireExit(t, cli.ExitUndecided, "count", "orders", "-b", cluster.Addrs()[0])), "UNKNOWN")
			printed := requireExit(t, cli.ExitOK, "consume", "orders", "-b", cluster.Addrs()[0], "--until", "stable", "-f", "%o ")
			require.Equal(t, tt.records, string(printed), "the default needs no markers")
		})
	}
}

func TestRealMarkerCheckPassesOnOldData(t *testing.T) {
	cluster := kafkatest.Tiered(t)
	topic, _ := cluster.TieredTopic(t, 1, 3)
	counts := requireExit(t, cli.ExitOK, "count", topic, "-b", cluster.Addrs()[0])
	require.Regexp(t, `COMMITTED +ABORTED +OPEN +MARKERS +GAPS\n.* 200 +100 +0 +3 +0\n`, string(counts))
	requireExit(t, cli.ExitOK, "consume", topic, "-b", cluster.Addrs()[0], "--require-markers", "--until", "stable")
}
