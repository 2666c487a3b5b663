package main

import (
	"bytes"
	"context"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/demo"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestInterruptedDemoCleansUp(t *testing.T) {
	for _, key := range []kmsg.Key{kmsg.Produce, kmsg.JoinGroup, kmsg.OffsetCommit, kmsg.EndTxn, kmsg.Fetch} {
		t.Run(key.Name(), func(t *testing.T) {
			cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
			require.NoError(t, err)
			defer cluster.Close()
			seen := cluster.Fault(kfake.Fault{Keys: []kmsg.Key{key}, Count: -1, Observe: true})
			ctx, cancel := context.WithCancel(t.Context())
			go func() {
				_ = seen.Wait(ctx, 1)
				cancel()
			}()
			var out, errs bytes.Buffer
			code := run(ctx, []string{"demo", "-b", cluster.ListenAddrs()[0]}, nil, &out, &errs)
			require.Equal(t, cli.ExitInterrupted, code, errs.String())
			require.Contains(t, errs.String(), "rcc: interrupted\n")
			require.Empty(t, topicNames(t, cluster))
			require.Empty(t, groupNames(t, cluster))
		})
	}
}

// A failed demo deletes its resources and reports any that it cannot delete.
func TestFailedDemoCleansUp(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for name, tt := range map[string]struct {
		faults []kfake.Fault
		want   string // pattern of stderr
		left   int
	}{
		"no leader": {
			[]kfake.Fault{{Keys: []kmsg.Key{kmsg.ListOffsets}, Err: kerr.LeaderNotAvailable, Count: -1}},
			`^rcc: error: topic rcc-demo-\w+ has no leader after 10s(: LEADER_NOT_AVAILABLE[^;]*)?\nrcc: check the broker logs: .*\n$`, 0,
		},
		"no leader and deletion denied": {
			[]kfake.Fault{
				{Keys: []kmsg.Key{kmsg.ListOffsets}, Err: kerr.LeaderNotAvailable, Count: -1},
				{Keys: []kmsg.Key{kmsg.DeleteTopics}, Err: kerr.TopicAuthorizationFailed, Count: -1},
			},
			`^rcc: failed to delete topic rcc-demo-\w+: TOPIC_AUTHORIZATION_FAILED.*\nrcc: error: topic rcc-demo-\w+ has no leader`, 1,
		},
		"refused": {
			[]kfake.Fault{
				{Keys: []kmsg.Key{kmsg.CreateTopics}, Err: kerr.TopicAuthorizationFailed, Count: -1},
				{Keys: []kmsg.Key{kmsg.DeleteTopics}, Err: kerr.TopicAuthorizationFailed, Count: -1},
			},
			`^rcc: error: create topic rcc-demo-\w+: TOPIC_AUTHORIZATION_FAILED.*\nrcc: check the ACLs: .*\n$`, 0,
		},
		"group access denied": {
			[]kfake.Fault{{Keys: []kmsg.Key{kmsg.JoinGroup, kmsg.DeleteGroups}, Err: kerr.GroupAuthorizationFailed, Count: -1}},
			`(?s)failed to delete group rcc-demo-\w+-rcc: GROUP_AUTHORIZATION_FAILED.*rcc: error: `, 0,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := newKfake(t)
			for _, f := range tt.faults {
				cluster.Fault(f)
			}
			var out, errs bytes.Buffer
			code := run(t.Context(), []string{"demo", "-b", cluster.ListenAddrs()[0]}, nil, &out, &errs)
			require.Equal(t, cli.ExitError, code, errs.String())
			require.Regexp(t, tt.want, errs.String())
			require.NotContains(t, errs.String(), "firewall")
			require.Len(t, topicNames(t, cluster), tt.left)
		})
	}
}

func topicNames(t *testing.T, cluster *kfake.Cluster) []string {
	admin, err := cli.NewApp(nil, nil, nil).Connect(t.Context(), cluster.ListenAddrs(), []kgo.Opt{kgo.SeedBrokers(cluster.ListenAddrs()...)})
	require.NoError(t, err)
	defer admin.Close()
	topics, err := admin.ListTopics(t.Context())
	require.NoError(t, err)
	return topics.Names()
}

func groupNames(t *testing.T, cluster *kfake.Cluster) []string {
	admin, err := cli.NewApp(nil, nil, nil).Connect(t.Context(), cluster.ListenAddrs(), []kgo.Opt{kgo.SeedBrokers(cluster.ListenAddrs()...)})
	require.NoError(t, err)
	defer admin.Close()
	groups, err := admin.ListGroups(t.Context())
	require.NoError(t, err)
	return groups.Groups()
}

func TestRealDemoFindsNoDifference(t *testing.T) {
	cluster := kafkatest.Real(t, kafkatest.Config{})
	var out, errs bytes.Buffer
	code := run(t.Context(), []string{"demo", "-J", "-b", cluster.Addrs()[0]}, nil, &out, &errs)
	require.Equal(t, cli.ExitOK, code, errs.String())
	var report demo.Report
	require.NoError(t, json.Unmarshal(out.Bytes(), &report))
	require.Empty(t, report.Differences)
	require.Equal(t, demo.Counts{Delivered: 28, Dropped: 10, Markers: 6}, report.ReadCommitted)
	require.Equal(t, demo.Counts{Delivered: 38, Markers: 6}, report.ReadUncommitted)
	cluster.WaitDeleted(t, report.Topic)
	require.Len(t, report.Groups, 3)
	for i, want := range []demo.GroupLag{
		{Title: "after billing aborted", HighWatermark: 28, LastStableOffset: 28, Committed: 28, Lag: 0, KgoCommitted: 23, KgoLag: 5},
		{Title: "while loader is open", HighWatermark: 43, LastStableOffset: 30, Committed: 30, Lag: 13, KgoCommitted: 30, KgoLag: 13},
		{Title: "after loader committed", HighWatermark: 44, LastStableOffset: 44, Committed: 44, Lag: 0, KgoCommitted: 43, KgoLag: 1},
	} {
		require.Equal(t, want, report.Groups[i])
	}
	groups, err := cluster.Admin().ListGroups(t.Context())
	require.NoError(t, err)
	require.NotContains(t, groups.Groups(), report.Topic+"-rcc")
	require.NotContains(t, groups.Groups(), report.Topic+"-kgo")
}
