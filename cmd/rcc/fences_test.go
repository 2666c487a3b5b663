package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// fencedTopic writes a log such as "N F1 T1 C1": a plain record, and producer 1's fence, record and commit. A fence
// is a record of the transaction that no Fetch returns, so the LSO and the aborted transactions name its offset.
func fencedTopic(t *testing.T, c *kafkatest.Cluster, log string) string {
	topic := c.Topic(t, kafkatest.TopicConfig{})
	entries := strings.Fields(log)
	producers := map[string]*kafkatest.Producer{}
	for _, entry := range entries {
		id := entry[1:]
		if id != "" && producers[id] == nil {
			producers[id] = c.Producer(t, kafkatest.ProducerConfig{TransactionalID: "app" + id})
		}
		switch entry[0] {
		case 'N':
			c.Produce(t, topic, 0, kafkatest.Values(entry))
		case 'C':
			producers[id].Commit(t)
		case 'A':
			producers[id].Abort(t)
		default:
			producers[id].Produce(t, topic, 0, kafkatest.Values(entry))
		}
	}
	whole := map[int8]*kmsg.FetchResponseTopicPartition{}
	query := broker.FetchQuery{TopicPartition: broker.TopicPartition{Topic: topic}, LeaderEpoch: -1, MaxBytes: 1 << 20}
	for _, isolation := range []int8{broker.ReadUncommitted, broker.ReadCommitted} {
		result, err := broker.Fetch(t.Context(), c.Client(t).SeedBrokers()[0], broker.FetchRequest{Isolation: isolation, MaxBytes: 1 << 20, Partitions: []broker.FetchQuery{query}})
		require.NoError(t, err)
		whole[isolation], err = result.Partition(query.TopicPartition)
		require.NoError(t, err)
	}
	c.Fake().ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		c.Fake().KeepControl()
		req := r.(*kmsg.FetchRequest)
		if len(req.Topics) == 0 {
			return nil, nil, false
		}
		want, p := req.Topics[0].Partitions[0], *whole[req.IsolationLevel]
		var served []byte
		for b, rest, err := batchdecode.Next(p.RecordBatches); err == nil && len(served) < int(want.PartitionMaxBytes); b, rest, err = batchdecode.Next(rest) {
			if b.BaseOffset() >= want.FetchOffset && entries[b.BaseOffset()][0] != 'F' {
				served = append(served, b.Bytes()...)
			}
		}
		p.RecordBatches = served
		return &kmsg.FetchResponse{Version: req.Version, Topics: []kmsg.FetchResponseTopic{
			{Topic: topic, TopicID: req.Topics[0].TopicID, Partitions: []kmsg.FetchResponseTopicPartition{p}},
		}}, nil, true
	})
	return topic
}

func TestCommandsOnLogsWithFences(t *testing.T) {
	t.Parallel()
	const blocked, ended = "N F1 F2 T1 T2 C1", "N F1 T1 F2 T2 C1 A2"
	for _, tt := range []struct {
		log, args string
		code      int
		want      string
	}{
		{blocked, "lag -g billing TOPIC", cli.ExitOK, ` 0 +1 +2 +6 +0 +4 .*held.back`},
		{blocked, "exporter --listen 0 --topic TOPIC", cli.ExitOK, `readable_lag_records{group="billing",.*} 0\n`},
		{blocked, "txn blocked TOPIC", cli.ExitFindings, `running: transactional ID "app2"`},
		{blocked, "consume TOPIC --last 1 -e stable -f %v,", cli.ExitOK, `^N,$`},
		{blocked, "count TOPIC", cli.ExitOK, `\n0 +0 +2 +6 +1 +1 +0 +1 +1 +2\n`},
		{blocked, "explain TOPIC/0@3", cli.ExitOK, `is held back: its transaction was committed`},
		{blocked, "check audit TOPIC -e stable", cli.ExitOK, `1 pass`},
		{ended, "lag -g billing TOPIC", cli.ExitOK, `lagging`},
		{ended, "consume TOPIC --last 2 -e stable -f %v,", cli.ExitOK, `^N,T1,$`},
		{ended, "timeline TOPIC --from 2", cli.ExitOK, `app2`},
		{ended, "explain TOPIC/0@4", cli.ExitOK, `is not delivered by this replica`},
		{ended, "check audit TOPIC", cli.ExitOK, `1 pass`},
	} {
		t.Run(tt.log+"/"+tt.args, func(t *testing.T) {
			t.Parallel()
			c := kafkatest.Fake(t, kafkatest.Config{})
			topic := fencedTopic(t, c, tt.log)
			lagCommit(t, c, "billing", topic, 1)
			command := brokerCommand{args: strings.ReplaceAll(tt.args, "TOPIC", topic)}
			code, stdout, stderr := command.run(t, &shop{c, []string{"-b", c.Addrs()[0]}})
			require.Equal(t, tt.code, code, stdout+stderr)
			require.Regexp(t, tt.want, stdout, stderr)
		})
	}
}
