package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/internal/kafkatest"
)

// These tests run the commands with which docs/brokers.md checks that a broker keeps its markers.

func TestMarkerCheckFindsRemovedMarkers(t *testing.T) {
	t.Parallel()
	plain := func(offset int64) batchtest.Batch { return batchtest.Data(offset, offset) }
	txn := func(offset int64) batchtest.Batch { return plain(offset).Txn(7) }
	for name, log := range map[string]batchtest.Log{
		"all":                      {txn(0), txn(2), plain(4)},
		"old ones":                 {txn(0), txn(2), batchtest.Commit(3, 7)},
		"old ones, between fences": {plain(0), txn(2), txn(5), batchtest.Commit(6, 7)},
	} {
		t.Run(name, func(t *testing.T) {
			cluster, _ := ordersCluster(t, 1)
			cluster.ForgeLog(t, "orders", nil, log...)
			require.Contains(t, string(requireExit(t, cli.ExitUndecided, "count", "orders", "-b", cluster.Addrs()[0])), "UNKNOWN")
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
