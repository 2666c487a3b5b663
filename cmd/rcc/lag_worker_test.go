package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcworker"
)

// stickAtSecondRecord runs a worker until it has finished all records but offset 1.
func stickAtSecondRecord(t *testing.T, c *kafkatest.Cluster, group, topic string, records int) {
	var b kafkatest.Batch
	for i := range records {
		b.Records = append(b.Records, kafkatest.Record{Key: fmt.Append(nil, i)})
	}
	c.Produce(t, topic, 0, b)
	w, err := rcworker.New(rcworker.Config{IsolateKeys: true, Retries: math.MaxInt, Handle: func(_ context.Context, r *kgo.Record) error {
		return map[int64]error{1: errors.New("stuck")}[r.Offset]
	}}, kgo.SeedBrokers(c.Addrs()...), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.WithLogger(kgo.BasicLogger(t.Output(), kgo.LogLevelError, nil)))
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	result := make(chan error, 1)
	go func() { result <- w.Run(ctx) }()
	kafkatest.Wait(t, "the other keys", func(context.Context) (string, bool) { return "", w.Stats().Handled == int64(records-1) })
	stop()
	require.NoError(t, <-result)
}

func TestLagToolsReadTheWorkersMetadata(t *testing.T) {
	kafkatest.Each(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic, other, group := c.Topic(t, kafkatest.TopicConfig{}), c.Topic(t, kafkatest.TopicConfig{}), kafkatest.Name(t)
		stickAtSecondRecord(t, c, group, topic, 2001)
		c.Produce(t, topic, 0, kafkatest.Values("a", "b", "c"))
		text := requireLag(t, 3, lagBrokers(c), "-g", group, "--max-readable", "2002")
		require.Contains(t, text, " 1 2004 2004 2003 0 lagging: 1 unfinished key, 2000 described\n")
		require.Contains(t, text, "2003 readable, 0 held back; 2000 of the readable are described, with 1 unfinished key; exceeds")
		require.Contains(t, text, "the worker's log names it")
		described := func(group string) (all []map[string]json.RawMessage) {
			var report struct{ Groups, Partitions []map[string]json.RawMessage }
			require.NoError(t, json.Unmarshal([]byte(requireLag(t, 0, lagBrokers(c), "-g", group, "-J")), &report))
			return append(report.Groups, report.Partitions...)
		}
		for _, object := range described(group) {
			require.Equal(t, "2000 1", fmt.Sprintf("%s %s", object["described_lag"], object["unfinished_keys"]))
		}

		committed, err := c.Admin().FetchOffsets(t.Context(), group)
		require.NoError(t, err)
		metadata := committed[topic][0].Metadata
		c.Produce(t, other, 0, kafkatest.Values("a", "b", "c"))
		for name, copied := range map[string]kadm.Offset{
			"offset": {Topic: topic, At: 2, Metadata: metadata},
			"topic":  {Topic: other, At: 1, Metadata: metadata},
			"cut":    {Topic: topic, At: 1, Metadata: metadata[:len(metadata)-1]},
		} {
			var offsets kadm.Offsets
			offsets.Add(copied)
			require.NoError(t, c.Admin().CommitAllOffsets(t.Context(), group+name, offsets))
			for _, object := range described(group + name) {
				require.NotContains(t, object, "described_lag", name)
			}
		}

		exporter := startExporter(t, "-b", c.Addrs()[0], "--group", group+".*")
		labels := fmt.Sprintf(`{group=%q,topic=%q,partition="0"}`, group, topic)
		waitForMetric(t, exporter, "rcc_group_described_lag_records"+labels+" 2000")
		page, err := httpGet(t.Context(), exporter+"/metrics")
		require.NoError(t, err)
		require.Contains(t, page, "rcc_group_unfinished_keys"+labels+" 1\n")
		require.Contains(t, page, "rcc_group_readable_lag_seconds"+labels)
		require.Equal(t, 2, strings.Count(page, "\nrcc_group_described_lag_records")+strings.Count(page, "\nrcc_group_unfinished_keys"))

		c.DeleteRecords(t, topic, 0, 1500)
		require.Contains(t, requireLag(t, 0, lagBrokers(c), "-g", group), " 504 0 below log start: offsets below 1500 were deleted, 1 unfinished key, 501 described\n")
	})
}

func TestAbortedRecordsAfterAFailingKeyAreNoLag(t *testing.T) {
	kafkatest.Each(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic, group := c.Topic(t, kafkatest.TopicConfig{}), kafkatest.Name(t)
		stickAtSecondRecord(t, c, group, topic, 3)
		producer := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: group})
		producer.Produce(t, topic, 0, kafkatest.Values(slices.Repeat([]string{"v"}, 3000)...))
		producer.Abort(t)
		c.WaitLSO(t, topic, 0, 3004)
		require.Contains(t, requireLag(t, 0, lagBrokers(c), "-g", group, "--max-readable", "2"),
			" 1 3004 3004 2 0 lagging: nothing deliverable after the described part, 1 unfinished key, 2 described\n")
		require.Contains(t, requireLag(t, 0, lagBrokers(c), "-g", group, "--classify", "100"),
			" 3003 0 lagging: after the described part, nothing deliverable below offset 103; raise --classify")

		exporter := startExporter(t, "-b", c.Addrs()[0], "--group", group, "--no-partition-labels")
		waitForMetric(t, exporter, fmt.Sprintf("rcc_group_readable_lag_records{group=%q,topic=%q} 2", group, topic))
	})
}
