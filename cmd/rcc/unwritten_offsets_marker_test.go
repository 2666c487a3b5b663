package main

import (
	"context"
	"fmt"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// offsetsTxn is a group with the input a, b and c, and a producer that commits its offsets.
type offsetsTxn struct {
	*unwritten
	id       string // transactional
	producer *kafkatest.Producer
	out      string // the topic
}

func newOffsetsTxn(t *testing.T, c *kafkatest.Cluster) *offsetsTxn {
	o := &offsetsTxn{
		unwritten: newUnwritten(t, c, &kafkatest.UnmarkedTxn{Topic: c.Topic(t, kafkatest.TopicConfig{Partitions: 2, Replication: 3})}),
		id:        kafkatest.Name(t),
		out:       c.Topic(t, kafkatest.TopicConfig{Replication: 3}),
	}
	o.producer = c.Producer(t, kafkatest.ProducerConfig{TransactionalID: o.id, Timeout: 10 * kafkatest.Timeout})
	c.Produce(t, o.topic, 0, kafkatest.Values("a", "b", "c"))
	return o
}

// begin writes an output, and adds an offset to the transaction.
func (o *offsetsTxn) begin(partition int32, offset int64) {
	o.producer.Produce(o.t, o.out, 0, kafkatest.Values("output"))
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID = o.id
	req.Group = o.group
	req.ProducerID = o.producer.ID()
	req.ProducerEpoch = o.producer.Epoch()
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{
		Topic: o.topic, TopicID: o.cluster.TopicID(o.t, o.topic),
		Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Partition: partition, Offset: offset, LeaderEpoch: -1}},
	}}
	client := o.cluster.Client(o.t)
	kafkatest.Wait(o.t, "TxnOffsetCommit", func(ctx context.Context) (string, bool) {
		resp, err := req.RequestWith(ctx, client)
		if err == nil {
			err = kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
		}
		return fmt.Sprint(err), err == nil
	})
}

// end returns once the coordinator has dealt with the markers.
func (o *offsetsTxn) end(commit bool) {
	endAndWait(o.t, o.cluster, o.producer, o.id, commit)
}

func endAndWait(t *testing.T, c *kafkatest.Cluster, p *kafkatest.Producer, id string, commit bool) {
	require.NoError(t, p.TryEnd(t.Context(), commit))
	kafkatest.Wait(t, "the end of the transaction", func(ctx context.Context) (string, bool) {
		described, err := c.Admin().DescribeTransactions(ctx, id)
		state := described[id].State
		return fmt.Sprint(state, err), state == "CompleteCommit" || state == "CompleteAbort"
	})
}

// endHanging runs the command that count prints for the producer's hanging transaction, and returns its outcome.
func (o *offsetsTxn) endHanging() (outcome string) {
	require.Equal(o.t, cli.ExitUndecided, o.run("rcc count", "orders", "__consumer_offsets"), "another transaction there has ended without a marker")
	entry := regexp.MustCompile(fmt.Sprintf(`: hanging, outcome (\w+)\n  producer %d,.*\n(?:.+\n)*?    rcc (txn .+)`, o.producer.ID()))
	hanging := entry.FindStringSubmatch(o.output)
	require.NotNil(o.t, hanging, o.output)
	require.NotContains(o.t, o.output, fmt.Sprintf(":%d=", o.producer.ID()), "no entry moves an LSO")
	o.rcc(cli.ExitOK, hanging[2]+" --yes")
	return hanging[1]
}

// requireKgoStartsAt checks the first record of a kgo member, which commits nothing.
func (o *offsetsTxn) requireKgoStartsAt(value string) {
	client := o.cluster.Client(o.t, kgo.ConsumeTopics(o.topic), kgo.ConsumerGroup(o.group), kgo.DisableAutoCommit(), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer client.Close()
	var records []*kgo.Record
	kafkatest.Wait(o.t, "kgo's first record", func(ctx context.Context) (string, bool) {
		fetches := client.PollFetches(ctx)
		records = fetches.Records()
		return fmt.Sprint(fetches.Err()), len(records) > 0
	})
	require.Equal(o.t, value, string(records[0].Value))
}

// An operator follows kafka-faults.md after three transactions have ended while __consumer_offsets had no leader.
func TestRealUnwrittenMarkerOfOffsets(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Private: true, Control: true, Settings: map[string]string{
		"offsets.topic.replication.factor": "1", "offsets.topic.num.partitions": "1",
	}})
	if !c.SkipsMarkers() {
		t.Skip("this version writes the markers")
	}
	committed, aborted, quiet := newOffsetsTxn(t, c), newOffsetsTxn(t, c), newOffsetsTxn(t, c)
	for _, o := range []*offsetsTxn{committed, aborted, quiet} {
		for _, commit := range []bool{false, false, true} {
			o.begin(0, 1)
			o.end(commit)
		}
	}
	require.Regexp(t, `__consumer_offsets/0 +pass +0 +18 +9 +3 +6 `, committed.rcc(cli.ExitOK, "check audit __consumer_offsets"))

	committed.begin(0, 2)
	aborted.begin(0, 2)
	quiet.begin(0, 2)
	replica := c.Local().Node(int(c.Partition(t, "__consumer_offsets", 0).Leader) - 1)
	require.NoError(t, replica.Stop(t.Context()))
	committed.end(true)
	aborted.end(false)
	quiet.end(false)
	require.NoError(t, replica.Start(t.Context()))
	c.WaitLeader(t, "__consumer_offsets", 0, replica.ID())
	aborted.begin(1, 0)
	aborted.end(true)
	otherMember := *committed // its aborted offset must not count as pending
	otherMember.id = kafkatest.Name(t)
	otherMember.producer = c.Producer(t, kafkatest.ProducerConfig{TransactionalID: otherMember.id})
	otherMember.begin(1, 3)
	otherMember.end(false)

	require.Equal(t, "committed", committed.endHanging())
	committed.requireKgoStartsAt("c")
	require.Equal(t, "c\n", committed.rcc(cli.ExitOK, "consume TOPIC -q -e stable -f %v -g "+committed.group))

	require.Equal(t, "aborted", quiet.endHanging())
	quiet.requireKgoStartsAt("b")
	require.Equal(t, "bc\n", quiet.rcc(cli.ExitOK, "consume TOPIC -q -e stable -f %v -g "+quiet.group), "b has no output yet")

	require.Equal(t, "c\n", aborted.rcc(cli.ExitOK, "consume TOPIC -q -e stable -f %v -g "+aborted.group), "b is skipped")
	require.Contains(t, aborted.rcc(cli.ExitFindings, "check audit __consumer_offsets"), "unwritten-marker")
}
