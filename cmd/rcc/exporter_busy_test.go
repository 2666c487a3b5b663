package main

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// hourOld returns a batch of n records whose timestamps are an hour old.
func hourOld(n int) kafkatest.Batch {
	b := kafkatest.Values(slices.Repeat([]string{"v"}, n)...)
	b.Timestamp = time.Now().Add(-time.Hour).UnixMilli()
	return b
}

// keepWriting produces to a topic, and lets a group consume it, until the test ends.
func keepWriting(t *testing.T, c *kafkatest.Cluster, topic, group string) {
	client := c.Client(t, kgo.DefaultProduceTopic(topic), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()), kgo.AutoCommitInterval(100*time.Millisecond))
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for t.Context().Err() == nil {
			if err := client.ProduceSync(t.Context(), kgo.StringRecord("v")).FirstErr(); t.Context().Err() == nil {
				assert.NoError(t, err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			client.PollFetches(ctx)
			<-ctx.Done()
			cancel()
		}
	})
}

// joinShareGroup creates a share group.
func joinShareGroup(t *testing.T, c *kafkatest.Cluster, topic, share string) {
	client := c.Client(t)
	kafkatest.Wait(t, "the share group", func(ctx context.Context) (string, bool) {
		req := kmsg.NewPtrShareGroupHeartbeatRequest()
		req.GroupID = share
		req.MemberID = "member"
		req.SubscribedTopicNames = []string{topic}
		resp, err := req.RequestWith(ctx, client)
		return fmt.Sprint(resp, err), err == nil && resp.ErrorCode == 0
	})
}

// joinStreamsGroup sends the first heartbeat of a member of a Streams group (KIP-1071).
func joinStreamsGroup(t *testing.T, c *kafkatest.Cluster, topic, streams string) *kmsg.StreamsGroupHeartbeatResponse {
	req := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	req.Group = streams
	req.MemberID = "member"
	req.ProcessID = new("process")
	req.RebalanceTimeoutMillis = 600_000
	req.ActiveTasks = []kmsg.TaskIDs{}
	req.StandbyTasks = []kmsg.TaskIDs{}
	req.WarmupTasks = []kmsg.TaskIDs{}
	req.Topology = &kmsg.StreamsGroupHeartbeatRequestTopology{
		Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{{SubtopologyID: "0", SourceTopics: []string{topic}}},
	}
	return streamsHeartbeat(t, c, req)
}

func streamsHeartbeat(t *testing.T, c *kafkatest.Cluster, req *kmsg.StreamsGroupHeartbeatRequest) *kmsg.StreamsGroupHeartbeatResponse {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.StreamsGroupHeartbeat.Int16(), 0)
	client := c.Client(t, kgo.MaxVersions(versions))
	defer client.Close()
	resp, err := req.RequestWith(t.Context(), client.SeedBrokers()[0]) // kgo does not route it
	require.NoError(t, err)
	require.NoError(t, kerr.ErrorForCode(resp.ErrorCode), resp.ErrorMessage)
	return resp
}

// The member has both partitions, and commits only on the first.
func TestRealStreamsTaskWithoutACommitHasLag(t *testing.T) {
	t.Parallel()
	kafkatest.LocalTier(t, "needs Streams groups")
	c := kafkatest.Real(t, kafkatest.Config{Version: localkafka.DefaultVersion})
	group, topic := kafkatest.Name(t), c.Topic(t, kafkatest.TopicConfig{Partitions: 2})
	lagCommit(t, c, group, topic, 0)
	resp := joinStreamsGroup(t, c, topic, group)
	kafkatest.Wait(t, "the tasks", func(context.Context) (string, bool) {
		if len(resp.ActiveTasks) == 0 {
			req := kmsg.NewPtrStreamsGroupHeartbeatRequest()
			req.Group = group
			req.MemberID = "member"
			req.MemberEpoch = resp.MemberEpoch
			resp = streamsHeartbeat(t, c, req)
		}
		return fmt.Sprint(resp), len(resp.ActiveTasks) > 0
	})

	exporter := startExporter(t, "-b", c.Addrs()[0], "--group", regexp.QuoteMeta(group)+".*")
	waitFor := func(series string) {
		kafkatest.Wait(t, series, func(ctx context.Context) (string, bool) {
			text, err := httpGet(ctx, exporter+"/metrics")
			return fmt.Sprint(text, err), strings.Contains(text, series+"\n")
		})
	}
	labels := fmt.Sprintf(`{group=%q,topic=%q,partition="1"}`, group, topic)
	waitFor("rcc_group_no_commit_records" + labels + " 0")
	c.Produce(t, topic, 1, kafkatest.Values("a", "b", "c"))
	waitFor("rcc_group_readable_lag_records" + labels + " 3")
	waitFor(fmt.Sprintf("rcc_group_members{group=%q} 1", group))
}

func TestRealOnlyStalledGroupsAlertOnABusyCluster(t *testing.T) {
	t.Parallel()
	kafkatest.LocalTier(t, "needs share and Streams groups")
	program, err := exec.LookPath("prometheus")
	if err != nil {
		t.Skip("prometheus is not installed")
	}
	c := kafkatest.Real(t, kafkatest.Config{Version: localkafka.DefaultVersion})
	prefix := kafkatest.Name(t)
	group := func(name string) string { return prefix + "-" + name }
	topic := func(partitions int32) string { return c.Topic(t, kafkatest.TopicConfig{Partitions: partitions}) }
	producer := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: prefix, Timeout: 15 * time.Minute})
	abort := func(topic string, batches int) {
		for range batches {
			producer.Produce(t, topic, 0, hourOld(5000))
		}
		producer.Abort(t)
		c.WaitLSO(t, topic, 0, int64(batches*5000+1))
	}

	busy := topic(1)
	abort(busy, 4)
	c.Produce(t, busy, 0, hourOld(1))
	lagCommit(t, c, group("behind-aborts"), busy, 0)
	keepWriting(t, c, busy, group("healthy"))

	aborted := topic(1)
	abort(aborted, 10)
	lagCommit(t, c, group("only-aborts"), aborted, 0)

	quiet := topic(2)
	c.Produce(t, quiet, 0, hourOld(100))
	c.Produce(t, quiet, 1, hourOld(100))
	lagCommit(t, c, group("one-partition"), quiet, 100)
	c.Client(t, kgo.ConsumerGroup(group("at-end")), kgo.ConsumeTopics(quiet), kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()))
	joinShareGroup(t, c, quiet, group("share"))
	joinStreamsGroup(t, c, quiet, group("streams"))

	expired := topic(1)
	c.Produce(t, expired, 0, hourOld(50))
	lagCommit(t, c, group("expired"), expired, 0)
	c.DeleteRecords(t, expired, 0, 50)

	open := topic(1)
	producer.Produce(t, open, 0, kafkatest.Values("a", "b", "c"))
	c.WaitHW(t, open, 0, 3)
	lagCommit(t, c, group("uncommitted"), open, 1)

	for name, code := range map[string]int{"one-partition": 4, "expired": 4, "share": 4, "streams": 4, "only-aborts": 0, "behind-aborts": 3} {
		requireLag(t, code, lagBrokers(c), "-g", group(name), "--max-age", "5m", "--classify", "100000")
	}

	args := []string{"-b", c.Addrs()[0], "--group", regexp.QuoteMeta(prefix) + "-.*", "--timeout", "20s"}
	server := startPrometheus(t, program, startExporter(t, args...))
	withoutReads := startPrometheus(t, program, startExporter(t, append(args, "--classify", "off")...))
	const behind = `ALERTS{alertname="KafkaGroupFallingBehind"`
	withoutReads.waitFor(t, behind+`,group=%q}`, group("behind-aborts"))

	server.waitFor(t, behind+`,group=%q}`, group("behind-aborts"))
	server.waitFor(t, `ALERTS{alertname="KafkaGroupMissedRecords",group=%q} and on() rcc_group_deleted_unread_records == 50`, group("expired"))
	server.waitFor(t, `rcc_group_readable_lag_records{group=%q} == 0`, group("only-aborts"))
	server.waitFor(t, `rcc_group_readable_lag_records{group=%q} == 2`, group("uncommitted"))
	server.waitFor(t, `sum(rcc_group_no_commit_records{group=~"%s|%s"}) == 300`, group("at-end"), group("one-partition"))
	server.waitFor(t, `rcc_group_not_covered{group=%q,type="share"}`, group("share"))
	server.waitFor(t, `rcc_group_not_covered{group=%q,type="streams"}`, group("streams"))
	server.waitFor(t, `changes(rcc_group_committed_offset{group=%q}[1h]) > 1`, group("healthy"))
	server.waitFor(t, `count(`+behind+`}) == 1 and on() absent(last_over_time(`+behind+`,group=~".*-(healthy|at-end|one-partition)"}[1h]))`)
}
