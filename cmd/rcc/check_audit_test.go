package main

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
)

var auditFor = flag.Duration("audit-for", 0, "minimum `duration` of the audits under load")

// auditJSON runs rcc check audit and requires the exit code.
func auditJSON(t *testing.T, code int, args ...string) (report checkreport.Audit) {
	t.Helper()
	var stdout, stderr bytes.Buffer
	got := run(t.Context(), append([]string{"check", "audit", "-J"}, args...), nil, &stdout, &stderr)
	require.Equal(t, code, got, "%s\n%s", &stdout, &stderr)
	require.NoError(t, json.Unmarshal(stdout.Bytes(), &report))
	require.Equal(t, code, report.ExitCode)
	return report
}

// auditHealthy audits healthy replicas with a busy cleaner, which can cause transient findings.
func auditHealthy(t *testing.T, args ...string) (report checkreport.Audit) {
	t.Helper()
	var stdout, stderr bytes.Buffer
	code := run(t.Context(), append([]string{"check", "audit", "-J"}, args...), nil, &stdout, &stderr)
	require.Contains(t, []int{cli.ExitOK, cli.ExitFindings}, code, "%s\n%s", &stdout, &stderr)
	require.NoError(t, json.Unmarshal(stdout.Bytes(), &report))
	for i := range report.Partitions {
		require.Empty(t, report.Partitions[i].Findings)
		require.Empty(t, report.Partitions[i].Undecided)
	}
	return report
}

// abortedThenCommitted writes offsets 0 to 5 of partition 0: two aborted records and
// their marker, then two committed records, dated a day later, and their marker.
func abortedThenCommitted(t *testing.T, c *kafkatest.Cluster) (topic, secondDay string) {
	t.Helper()
	topic = c.Topic(t, kafkatest.TopicConfig{Partitions: 2})
	p := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	batch := kafkatest.Values(secret, secret)
	p.Produce(t, topic, 0, batch)
	p.Abort(t)
	batch.Timestamp = time.Now().AddDate(0, 0, 1).UnixMilli()
	p.Produce(t, topic, 0, batch)
	p.Commit(t)
	return topic, fmt.Sprint("@", batch.Timestamp)
}

func TestAuditWindows(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{})
	topic, secondDay := abortedThenCommitted(t, c)
	for _, tt := range []struct {
		args        string
		code        int
		from, until int64
	}{
		{"", cli.ExitOK, 0, 6},
		{"--from 1 --until 4 --rate 10 -p 0", cli.ExitOK, 1, 4},
		{"--from -2 --until stable", cli.ExitOK, 4, 6},
		{"--from " + secondDay + " --until 99", cli.ExitOK, 3, 6},
		{"--until " + secondDay, cli.ExitOK, 0, 3},
		{"--from end", cli.ExitUndecided, 6, 6},
		{"--from @+30d", cli.ExitUndecided, 6, 6},
		{"-p 0,7", cli.ExitUndecided, 0, 6},
		{"zz-missing", cli.ExitUndecided, 0, 6},
	} {
		report := auditJSON(t, tt.code, append(strings.Fields(tt.args), topic, "-b", c.Addrs()[0])...)
		require.Equal(t, audit.Window{Topic: topic, From: tt.from, Until: tt.until}, report.Partitions[0].Window, tt.args)
	}
	for _, args := range []string{"", "t --until never", "t --rate -1", "t --parallel 0", "t --report a.xml", "k=v"} {
		requireExit(t, cli.ExitUsage, append([]string{"check", "audit", "-b", c.Addrs()[0]}, strings.Fields(args)...)...)
	}
}

func TestHeldBackAuditNamesTheNextCommand(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{})
	topic, _ := abortedThenCommitted(t, c)
	stderr := func() string {
		var stdout, stderr bytes.Buffer
		require.Equal(t, cli.ExitOK, run(t.Context(), []string{"check", "audit", topic, "-b", c.Addrs()[0]}, nil, &stdout, &stderr))
		return stderr.String()
	}
	require.NotContains(t, stderr(), "txn blocked")
	c.Producer(t, kafkatest.ProducerConfig{TransactionalID: "open"}).Produce(t, topic, 0, kafkatest.Values("open"))
	require.Contains(t, stderr(), "run: rcc txn blocked "+topic+" -b "+c.Addrs()[0]+"\n")
}

func TestAuditReportsLeakWithoutPayload(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{})
	topic, _ := abortedThenCommitted(t, c)
	honest := c.FetchPartition(t, kafkatest.FetchSpec{Topic: topic})
	c.Fake().ControlKey(int16(kmsg.Fetch), func(request kmsg.Request) (kmsg.Response, error, bool) {
		c.Fake().KeepControl()
		req := request.(*kmsg.FetchRequest)
		resp := req.ResponseKind().(*kmsg.FetchResponse)
		unlisted := honest
		unlisted.AbortedTransactions = batchtest.Aborted()
		resp.Topics = []kmsg.FetchResponseTopic{{TopicID: req.Topics[0].TopicID, Partitions: []kmsg.FetchResponseTopicPartition{unlisted}}}
		return resp, nil, req.IsolationLevel == kafkatest.ReadCommitted && req.Topics[0].Partitions[0].FetchOffset == 0
	})
	markdown, saved := filepath.Join(t.TempDir(), "a.md"), filepath.Join(t.TempDir(), "a.json")
	text := requireExit(t, cli.ExitFindings, "check", "audit", topic, "_b_", "-b", c.Addrs()[0], "--report", markdown, "--report", saved)
	finding := "FAIL " + topic + "/0@0  broker 0  U3\n"
	require.Contains(t, string(text), finding+"  consequence  read_committed consumers deliver records of an aborted transaction\n")
	require.NotContains(t, string(text), secret)
	for file, wants := range map[string][]string{markdown: {"    " + finding, `| \_b\_ |`}, saved: {`"rule":"U3","broker":0,"offset":0`}} {
		content, err := os.ReadFile(file)
		require.NoError(t, err)
		require.NotContains(t, string(content), secret)
		for _, want := range wants {
			require.Contains(t, string(content), want)
		}
	}
}

// writeKeyedTransactions commits and aborts transactions on few keys, with tombstones, until the test ends.
func writeKeyedTransactions(t *testing.T, c *kafkatest.Cluster, topic string, producers int) {
	t.Helper()
	writeTransactions(t, c, topic, producers, func(random *rand.Rand) *kgo.Record {
		r := kgo.KeyStringRecord(fmt.Sprint(random.IntN(200)), "v")
		if random.IntN(5) == 0 {
			r.Value = nil
		}
		return r
	})
}

// writeTransactions commits and aborts transactions of uncompressed records until the test ends.
func writeTransactions(t *testing.T, c *kafkatest.Cluster, topic string, producers int, newRecord func(*rand.Rand) *kgo.Record) {
	t.Helper()
	seed := testseed.Add(t, 0)
	var writers sync.WaitGroup
	for i := range producers {
		client := c.Client(t, kgo.TransactionalID(kafkatest.Name(t)), kgo.DefaultProduceTopic(topic), kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()))
		random := rand.New(rand.NewPCG(uint64(i), seed))
		writers.Go(func() {
			for ctx := t.Context(); ctx.Err() == nil; {
				err := client.BeginTransaction()
				for n := 1 + random.IntN(8*i+2); n > 0 && err == nil; n-- {
					err = client.ProduceSync(ctx, newRecord(random)).FirstErr()
				}
				if err == nil {
					err = client.EndTransaction(ctx, random.IntN(3) > 0)
				}
				if err != nil && ctx.Err() == nil {
					t.Errorf("producer %d: %v", i, err)
					return
				}
			}
		})
	}
	t.Cleanup(writers.Wait)
}

func TestRealAuditUnderLoadWithReadACLOnly(t *testing.T) {
	c := kafkatest.Secured(t, kafkatest.Config{})
	topic := c.Topic(t, kafkatest.TopicConfig{Partitions: 2, Config: map[string]string{
		"cleanup.policy": "compact", "segment.ms": "300", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0", "file.delete.delay.ms": "1000",
		"min.compaction.lag.ms": "3000", // or the cleaner removes all aborted records before a slow audit reaches them
	}})
	user := c.User(t)
	args := append([]string{topic, "-b", c.ListenerAddrs(kafkatest.SASL)[0]},
		properties("security.protocol=SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-256", "sasl.username="+user.Name, "sasl.password="+user.Password)...)
	require.Contains(t, auditJSON(t, cli.ExitUndecided, args...).Partitions[0].Undecided[0], "TOPIC_AUTHORIZATION_FAILED")

	c.Grant(t, user.Name, kafkatest.OnTopic(kadm.OpRead, topic))
	writeKeyedTransactions(t, c.Cluster, topic, 4)
	kafkatest.Wait(t, "stable records", func(ctx context.Context) (string, bool) {
		lso, err := c.LSO(ctx, topic, 0)
		return fmt.Sprint(lso, err), lso > 0
	})
	// Continue until ten audits have seen aborts in a log that is mostly compacted.
	audits, compacted, began := 0, 0, time.Now()
	kafkatest.WaitWithTimeout(t, *auditFor+2*kafkatest.Timeout, "audits of a compacted log", func(context.Context) (string, bool) {
		p := auditHealthy(t, args...).Partitions[0]
		auditHealthy(t, append(args, "--replicas")...)
		audits++
		if p.Aborted > 0 && p.Records < p.Until/2 {
			compacted++
		}
		return fmt.Sprintf("%+v", p), compacted >= 10 && time.Since(began) > *auditFor
	})
	t.Logf("%d audits, %d of a compacted log with aborts", audits, compacted)
}
