package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
)

func TestAuditSummaryCountsReplicas(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{Nodes: 3})
	single, triple := c.Topic(t, kafkatest.TopicConfig{}), c.Topic(t, kafkatest.TopicConfig{Replication: 3})
	c.Produce(t, single, 0, kafkatest.Values("v"))
	c.Produce(t, triple, 0, kafkatest.Values("v"))
	require.NotContains(t, auditJSON(t, cli.ExitOK, single, "-b", c.Addrs()[0]).Summary, "follower")
	require.Contains(t, auditJSON(t, cli.ExitOK, triple, "-b", c.Addrs()[0]).Summary, "2 followers not checked (add --replicas)")
	require.Contains(t, auditJSON(t, cli.ExitOK, single, "-b", c.Addrs()[0], "--replicas").Summary, "1 of 1 replica audited")
	require.Contains(t, checkreport.NewAudit(nil, []audit.Result{{AssumedCompaction: true}}, time.Now(), "", false).Summary, "taken for compaction")
	require.Equal(t, 3, bytes.Count(requireExit(t, cli.ExitOK, "check", "about", "AU1", "au2", "AU3"), []byte("checked by rcc check audit")))
}

// It applies the repairs of the manual's page on Kafka's faults.
func TestRealAuditFindsReplicaFaultsUntilRepaired(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Private: true, Control: true, Version: localkafka.DefaultVersion})
	follower, random := c.Local().Node(2), rand.New(rand.NewPCG(testseed.Add(t, 0), 0))
	b := "-b=" + c.Addrs()[0]
	requireFault := func(topic string, want audit.KnownFault) audit.Finding {
		auditJSON(t, cli.ExitOK, topic, b) // the leader is healthy
		report := auditJSON(t, cli.ExitFindings, topic, b, "--replicas")
		text, findings := report.Text(checkreport.Style{Width: 120}), report.Partitions[0].Findings
		t.Log(text)
		for _, f := range findings {
			require.Equal(t, follower.ID(), f.Broker)
		}
		require.Equal(t, want, findings[0].KnownFault)
		require.Contains(t, text, string(want))
		require.Contains(t, text, "docs/kafka-faults.md#")

		next := regexp.MustCompile(`\n3 .* follower .* rcc (.*) LOG_DIR/(.*)`).FindStringSubmatch(text)
		require.NotNil(t, next)
		var stdout, stderr bytes.Buffer
		run(t.Context(), append(strings.Fields(next[1]), filepath.Join(follower.PartitionDir(topic, 0), "..", next[2])), nil, &stdout, &stderr)
		t.Log(&stdout, &stderr)
		require.Contains(t, stdout.String()+stderr.String(), "transaction")
		return findings[0]
	}

	var cases []*kafkatest.LostMarker
	for i := range 10 {
		cases = append(cases, &kafkatest.LostMarker{TransactionVersion: int16(min(2, 1+i%3)), Stuck: i%3 == 2, Before: random.IntN(12)})
	}
	c.LoseMarkers(t, follower, cases...)
	for _, lost := range cases {
		want := audit.LostMarker
		if lost.TransactionVersion == 1 { // a missed tombstone looks the same
			want = ""
		}
		require.Equal(t, lost.Offset, requireFault(lost.Topic, want).Offset)
		c.Reassign(t, lost.Topic, 0, []int32{1, 2})
		kafkatest.Wait(t, "the replica's deletion", func(context.Context) (string, bool) {
			_, err := os.Stat(follower.PartitionDir(lost.Topic, 0))
			return fmt.Sprint(err), os.IsNotExist(err)
		})
		c.Reassign(t, lost.Topic, 0, []int32{1, 2, 3})
	}

	var topics []string
	for i := range int32(10) {
		topics = append(topics, c.OmitTransactions(t, random, 1+i%2, follower.ID()))
	}
	for _, topic := range topics {
		requireFault(topic, audit.OmittedTransactions)
	}
	require.NoError(t, follower.Stop(t.Context()))
	auditJSON(t, cli.ExitUndecided, topics[0], b, "--replicas")
	for _, topic := range topics {
		withAborts, err := filepath.Glob(filepath.Join(follower.PartitionDir(topic, 0), "*.txnindex"))
		require.NoError(t, err)
		for _, file := range withAborts {
			require.NoError(t, os.Remove(strings.TrimSuffix(file, "txnindex")+"index"))
		}
	}
	require.NoError(t, follower.Start(t.Context()))

	for _, lost := range cases {
		topics = append(topics, lost.Topic)
	}
	for _, topic := range topics {
		c.WaitISR(t, topic, 0, c.Partition(t, topic, 0).Replicas...)
	}
	auditJSON(t, cli.ExitOK, append(topics, b, "--replicas")...)
}

// electRandomLeaders elects a random leader for a partition of each topic every few seconds, until the test ends.
func electRandomLeaders(t *testing.T, c *kafkatest.Cluster, partitions int32, topics []string) {
	t.Helper()
	random := rand.New(rand.NewPCG(testseed.Add(t, 0), 0))
	var moving sync.WaitGroup
	moving.Go(func() {
		for ctx, tick := t.Context(), time.Tick(3*time.Second); ctx.Err() == nil; <-tick {
			var assignments kadm.AlterPartitionAssignmentsReq
			for _, topic := range topics {
				first := random.Int32N(3)
				assignments.Assign(topic, random.Int32N(partitions), []int32{first + 1, (first+1)%3 + 1, (first+2)%3 + 1})
			}
			_, _ = c.Admin().AlterPartitionAssignments(ctx, assignments) // the test requires leader epochs instead
			_, _ = c.Admin().ElectLeaders(ctx, kadm.ElectPreferredReplica, nil)
		}
	})
	t.Cleanup(moving.Wait)
}

func TestRealAuditOfHealthyReplicas(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Private: true, Settings: map[string]string{
		"log.retention.check.interval.ms": "3000", "log.initial.task.delay.ms": "1000", "log.cleaner.backoff.ms": "4000",
	}})
	var topics []string
	for _, policy := range []string{"compact", "compact,delete", "delete"} {
		topic := c.Topic(t, kafkatest.TopicConfig{Partitions: 2, Replication: 3, Config: map[string]string{
			"cleanup.policy": policy, "segment.ms": "2000", "segment.jitter.ms": "1000", "min.cleanable.dirty.ratio": "0",
			"delete.retention.ms": "1000", "retention.ms": "20000", "file.delete.delay.ms": "5000", "segment.index.bytes": "65536",
		}})
		writeKeyedTransactions(t, c, topic, 2)
		topics = append(topics, topic)
	}
	electRandomLeaders(t, c, 2, topics)
	verdicts, reasons, numbers := map[audit.Verdict]int{}, map[string]int{}, regexp.MustCompile(`\d+`)
	expired, compacted, began := 0, 0, time.Now()
	kafkatest.WaitWithTimeout(t, *auditFor+4*kafkatest.Timeout, "audits of changing logs", func(context.Context) (string, bool) {
		var stdout, stderr bytes.Buffer
		var report checkreport.Audit
		run(t.Context(), append([]string{"check", "audit", "-J", "--replicas", "-b", c.Addrs()[0]}, topics...), nil, &stdout, &stderr)
		require.NoError(t, json.Unmarshal(stdout.Bytes(), &report), "%s", &stderr)
		for _, p := range report.Partitions {
			require.Empty(t, p.Findings, "%+v in %v", p, topics)
			verdicts[p.Verdict]++
			for _, reason := range p.Undecided {
				reasons[numbers.ReplaceAllString(reason, "N")]++
			}
			if p.Verdict == audit.Pass && p.From > 0 {
				expired++
			}
			if p.Verdict == audit.Pass && p.Records < (p.Until-p.From)/3 {
				compacted++
			}
		}
		return fmt.Sprint(verdicts, reasons), min(expired, compacted) >= 10 && time.Since(began) > *auditFor
	})
	elections := c.Partition(t, topics[0], 0).LeaderEpoch + c.Partition(t, topics[0], 1).LeaderEpoch
	t.Logf("%v; %d passes after retention, %d after compaction; %d elections in one topic; %v", verdicts, expired, compacted, elections, reasons)
	require.Positive(t, elections)
	require.Greater(t, verdicts[audit.Pass], 2*verdicts[audit.Inconclusive])
}
