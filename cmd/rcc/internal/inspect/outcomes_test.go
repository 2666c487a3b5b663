package inspect

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	bt "example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/txns"
)

// twoUnmarked has no marker for the epochs 0 and 1 of producer 7. The first has a plain record between its batches.
var twoUnmarked = bt.Log{
	bt.Data(0, 0).Txn(7), bt.Data(1, 1), bt.Data(2, 3).Txn(7), bt.Data(4, 4).Txn(7).Epoch(1), bt.Data(5, 5).Txn(7).Epoch(2), nextCommit(6, 3),
}

// historyAt is the timestamp of the coordinator's states.
const historyAt = 1_750_000_000_000

// nextCommit returns a marker of producer 7 that is younger than the history.
func nextCommit(offset int64, epoch int16) bt.Batch {
	return bt.Commit(offset, 7).Epoch(epoch).LogAppendTime(historyAt + 1000)
}

// txnState returns a record of the coordinators' log, for producer 7 and orders/0.
func txnState(state kmsg.TransactionState, epoch int16) kafkatest.Record {
	key := kmsg.TxnMetadataKey{TransactionalID: "checkout"}
	value := kmsg.TxnMetadataValue{
		Version: 1, ProducerID: 7, ProducerEpoch: epoch, State: state, ClientTransactionVersion: 2,
		Topics: []kmsg.TxnMetadataValueTopic{{Topic: "orders", Partitions: []int32{0}}},
	}
	return kafkatest.Record{Key: key.AppendTo(nil), Value: value.AppendTo(nil)}
}

var commitThenAbort = []kafkatest.Record{
	txnState(kmsg.TransactionStateEmpty, 0),
	txnState(kmsg.TransactionStateOngoing, 0), txnState(kmsg.TransactionStatePrepareCommit, 1), txnState(kmsg.TransactionStateCompleteCommit, 1),
	txnState(kmsg.TransactionStateOngoing, 1), txnState(kmsg.TransactionStatePrepareAbort, 2), txnState(kmsg.TransactionStateCompleteAbort, 2),
}

// unmarkedCluster serves twoUnmarked as orders, and returns the flag that names its broker.
func unmarkedCluster(t *testing.T, history []kafkatest.Record) (c *kafkatest.Cluster, brokers string) {
	return clusterWithLog(t, history, twoUnmarked)
}

func clusterWithLog(t *testing.T, history []kafkatest.Record, log bt.Log) (c *kafkatest.Cluster, brokers string) {
	const partitions = 3
	c = kafkatest.Fake(t, kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(1, "orders"), kfake.SeedTopics(partitions, txns.StateTopic)}})
	c.Produce(t, txns.StateTopic, txns.StatePartition("checkout", partitions), kafkatest.Batch{Records: history, Timestamp: historyAt})
	c.ForgeLog(t, "orders", nil, log...)
	return c, "-b" + c.Addrs()[0]
}

func TestCountPrintsTheOutcomesToState(t *testing.T) {
	const value = "orders/0@0-3:7=commit,orders/0@4-4:7=abort"
	_, brokers := unmarkedCluster(t, commitThenAbort)
	out, _ := rcc(t, 4, "count", "orders", brokers)
	require.Regexp(t, `
orders/0, offsets 0 to 3: no marker, outcome committed
  producer 7, epoch 0, transactional ID "checkout"
  other clients follow the producer's next marker: commit at offset 6
  the default consumer stops here, unless it can look up the outcome itself

orders/0, offsets 4 to 4: no marker, outcome aborted
(.+\n)+    rcc check audit __consumer_offsets -b \S+
  the default consumer stops here.+

If a consumer reports a hold, restart it .+
.+
RCCONSUMER_OUTCOMES='`+value+`'
$`, out)

	r := rccJSON[countReport](t, 4, "count", "orders", brokers)
	next := &nextMarker{Offset: 6, Type: "commit"}
	require.Equal(t, value, r.Outcomes)
	require.Equal(t, []*unmarkedTxn{
		{Last: 3, StopsConsumer: true, ProducerID: 7, TransactionalID: "checkout", Outcome: "committed", Entry: "orders/0@0-3:7=commit", NextMarker: next},
		{First: 4, Last: 4, StopsConsumer: true, ProducerID: 7, ProducerEpoch: 1, TransactionalID: "checkout", Outcome: "aborted", Entry: "orders/0@4-4:7=abort", NextMarker: next},
	}, r.Unmarked)
	require.EqualValues(t, 4, r.Total.Unknown, "the count describes the log")
}

func TestCountGuessesNoOutcome(t *testing.T) {
	oneEpoch := []kafkatest.Record{
		txnState(kmsg.TransactionStateEmpty, 0),
		txnState(kmsg.TransactionStateOngoing, 0), txnState(kmsg.TransactionStatePrepareCommit, 0), txnState(kmsg.TransactionStateCompleteCommit, 0),
		txnState(kmsg.TransactionStateOngoing, 0), txnState(kmsg.TransactionStatePrepareAbort, 1), txnState(kmsg.TransactionStateCompleteAbort, 1),
	}
	for name, tt := range map[string]struct {
		history   []kafkatest.Record
		forbidden bool
		reason    string
	}{
		"compacted":       {history: commitThenAbort[6:], reason: string(txns.NoHistory)},
		"keeps its epoch": {history: oneEpoch, reason: string(txns.KeepsEpoch)},
		"forbidden":       {history: commitThenAbort, forbidden: true, reason: "cannot read __transaction_state: Metadata: TOPIC_AUTHORIZATION_FAILED"},
	} {
		t.Run(name, func(t *testing.T) {
			c, brokers := unmarkedCluster(t, tt.history)
			if tt.forbidden {
				c.Fake().Fault(kfake.Fault{Topic: txns.StateTopic, Err: kerr.TopicAuthorizationFailed, Count: -1})
			}
			out, _ := rcc(t, 4, "count", "orders", brokers)
			require.Contains(t, out, "offsets 0 to 3: no marker, outcome unknown")
			require.Contains(t, out, tt.reason)
			require.Contains(t, out, "run rcc explain on a record of this transaction in another partition")
			require.Contains(t, out, "add orders/0@0-3:7=OUTCOME to RCCONSUMER_OUTCOMES")
			require.NotContains(t, out, "RCCONSUMER_OUTCOMES=")

			r := rccJSON[countReport](t, 4, "count", "orders", brokers)
			require.Empty(t, r.Outcomes)
			require.Equal(t, "unknown", r.Unmarked[0].Outcome)
			require.Contains(t, r.Unmarked[0].Reason, tt.reason)
		})
	}
}

func TestCountStatesTheKnownOutcomeBesideAnUnknownOne(t *testing.T) {
	_, brokers := unmarkedCluster(t, commitThenAbort[3:])
	r := rccJSON[countReport](t, 4, "count", "orders", brokers)
	require.Equal(t, "unknown", r.Unmarked[0].Outcome)
	require.Equal(t, "orders/0@4-4:7=abort", r.Outcomes)
}

// A local producer can have the ID and epoch of a restored partition's records.
func TestCountTakesNoOtherTransactionsHistory(t *testing.T) {
	const later = historyAt + 2*60*60*1000
	first, second := bt.Data(0, 0).Txn(7), bt.Data(1, 1).Txn(7).Epoch(1)
	for name, tt := range map[string]struct {
		log  bt.Log
		want txns.Doubt
	}{
		"older marker":       {bt.Log{first, second, nextCommit(2, 2).LogAppendTime(historyAt - 60_000)}, txns.TooYoung},
		"younger records":    {bt.Log{first.LogAppendTime(later), bt.Data(1, 1).Txn(7), bt.Data(2, 2).Txn(7).Epoch(1), nextCommit(3, 2).LogAppendTime(later)}, txns.TooOld},
		"same epoch later":   {bt.Log{first, second, nextCommit(2, 2), bt.Data(3, 3).Txn(7), nextCommit(4, 1)}, txns.Ambiguous},
		"same epoch earlier": {bt.Log{first, nextCommit(1, 1), bt.Data(2, 2).Txn(7), bt.Data(3, 3).Txn(7).Epoch(1), nextCommit(4, 2)}, txns.Ambiguous},
	} {
		t.Run(name, func(t *testing.T) {
			_, brokers := clusterWithLog(t, commitThenAbort, tt.log)
			r := rccJSON[countReport](t, 4, "count", "orders", brokers)
			require.Len(t, r.Unmarked, 1)
			require.EqualValues(t, tt.want, r.Unmarked[0].Reason)
			require.Empty(t, r.Outcomes)
		})
	}
}

func TestCountAsksForNoEntryThatTheDefaultConsumerDoesNotNeed(t *testing.T) {
	head := bt.Log{bt.Data(0, 0).Txn(7), bt.EmptyControl(1, 7), bt.Data(2, 2).Txn(7).Epoch(1)}
	for name, tt := range map[string]struct {
		history        []kafkatest.Record
		next           bt.Batch
		text, outcomes string
	}{
		"unknown":      {commitThenAbort[6:], nextCommit(3, 2), "RequireMarkers needs an entry: orders/0@0-0:7=OUTCOME\n", ""},
		"known":        {commitThenAbort, nextCommit(3, 2), "RequireMarkers needs an entry: orders/0@0-0:7=commit\n", ""},
		"contradicted": {commitThenAbort, bt.Abort(3, 7).Epoch(2).LogAppendTime(historyAt), "needs the entry to get the true outcome", "orders/0@0-0:7=commit"},
	} {
		t.Run(name, func(t *testing.T) {
			_, brokers := clusterWithLog(t, tt.history, append(slices.Clone(head), tt.next))
			out, _ := rcc(t, 4, "count", "orders", brokers)
			require.Contains(t, out, "the default consumer does not stop here")
			require.Contains(t, out, tt.text)
			require.Equal(t, tt.outcomes != "", strings.Contains(out, "RCCONSUMER_OUTCOMES"))

			r := rccJSON[countReport](t, 4, "count", "orders", brokers)
			require.False(t, r.Unmarked[0].StopsConsumer)
			require.Equal(t, tt.outcomes, r.Outcomes)
		})
	}
}

func TestCountSuggestsForceOnlyIfNoLookupCanFindAProof(t *testing.T) {
	for failure, want := range map[*kerr.Error]string{
		kerr.TopicAuthorizationFailed: "if it committed:\n    rcc txn commit orders/0@0 --force",
		kerr.UnknownServerError:       "next: look up its outcome:\n    rcc txn blocked orders/0",
	} {
		t.Run(failure.Message, func(t *testing.T) {
			t.Parallel()
			kafkatest.SkipIfShort(t, "count watches the transaction for 5 s")
			c := kafkatest.Fake(t, kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(1, "orders", txns.StateTopic)}})
			c.Produce(t, txns.StateTopic, 0, kafkatest.Batch{Records: commitThenAbort})
			c.Producer(t, kafkatest.ProducerConfig{TransactionalID: "app", Timeout: kafkatest.Timeout}).Produce(t, "orders", 0, kafkatest.Values("open"))
			c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ListTransactions}, TxnID: "app", Count: -1}) // so no coordinator tracks it
			c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Topic: txns.StateTopic, Err: failure, Count: -1})
			out, _ := rcc(t, 0, "count", "orders", "-b"+c.Addrs()[0])
			require.Contains(t, out, want)
		})
	}
}

func TestCountLooksUpNoRunningTransaction(t *testing.T) {
	kafkatest.Slow(t)
	c := kafkatest.Fake(t, kafkatest.Config{})
	topic := c.Topic(t, kafkatest.TopicConfig{})
	c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)}).Produce(t, topic, 0, kafkatest.Values("open"))
	out, errs := rcc(t, 0, "count", topic, "-b"+c.Addrs()[0])
	require.NotContains(t, out+errs, "outcome")
	require.NotContains(t, out+errs, "hanging")
}
