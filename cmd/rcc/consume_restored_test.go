package main

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	bt "example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/txns"
)

// Offset 1 is from another cluster, and has no marker. Two hours earlier, a local producer with its ID and epoch has committed.
func TestConsumePrintsNoRestoredRecordByAnOlderHistory(t *testing.T) {
	t.Parallel()
	c := kafkatest.Fake(t, kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(1, "orders", txns.StateTopic)}})
	state := func(state kmsg.TransactionState, epoch int16) kafkatest.Record {
		key := kmsg.TxnMetadataKey{TransactionalID: "local"}
		value := kmsg.TxnMetadataValue{
			Version: 1, ProducerID: 7, ProducerEpoch: epoch, State: state, ClientTransactionVersion: 2,
			Topics: []kmsg.TxnMetadataValueTopic{{Topic: "orders", Partitions: []int32{0}}},
		}
		return kafkatest.Record{Key: key.AppendTo(nil), Value: value.AppendTo(nil)}
	}
	c.Produce(t, txns.StateTopic, 0, kafkatest.Batch{Timestamp: bt.BaseTime - (2 * time.Hour).Milliseconds(), Records: []kafkatest.Record{
		state(kmsg.TransactionStateEmpty, 0), state(kmsg.TransactionStateOngoing, 0),
		state(kmsg.TransactionStatePrepareCommit, 1), state(kmsg.TransactionStateCompleteCommit, 1),
	}})
	c.ForgeLog(t, "orders", nil, bt.Data(0, 0), bt.Data(1, 1).Txn(7), bt.Data(2, 2).Txn(7).Epoch(1), bt.Commit(3, 7).Epoch(2))

	var stdout, stderr strings.Builder
	code := run(t.Context(), []string{"consume", "orders", "-e", "stable", "-f", "%o ", "-b", c.Addrs()[0]}, nil, &stdout, &stderr)
	require.Equal(t, []string{"0"}, strings.Fields(stdout.String()))
	require.Equal(t, cli.ExitUndecided, code)
	require.Contains(t, stderr.String(), string(txns.TooOld))
}
