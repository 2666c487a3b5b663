package rcconsumer_test

import (
	"fmt"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// produce writes a non-transactional batch.
func (env *testEnv) produce(to string, partition int32, values ...string) {
	env.t.Helper()
	cl := env.kgoClient(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DisableIdempotentWrite())
	defer cl.Close()
	require.NoError(env.t, cl.ProduceSync(env.t.Context(), records(to, partition, values)...).FirstErr())
}

func records(to string, partition int32, values []string) []*kgo.Record {
	rs := make([]*kgo.Record, 0, len(values))
	for _, v := range values {
		rs = append(rs, &kgo.Record{Topic: to, Partition: partition, Value: []byte(v)})
	}
	return rs
}

// beginTxn writes a batch in a new transaction and returns a function that
// commits or aborts it.
func (env *testEnv) beginTxn(to string, partition int32, values ...string) (end func(commit bool)) {
	env.t.Helper()
	cl := env.kgoClient(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.TransactionalID(values[0]))
	require.NoError(env.t, cl.BeginTransaction())
	require.NoError(env.t, cl.ProduceSync(env.t.Context(), records(to, partition, values)...).FirstErr())
	return func(commit bool) {
		require.NoError(env.t, cl.EndTransaction(env.t.Context(), kgo.TransactionEndTry(commit)))
	}
}

// produceAborted writes an aborted transaction to partition 0.
func (env *testEnv) produceAborted(values ...string) { env.beginTxn(topic, 0, values...)(false) }

// produceLabelled produces the values "topic/partition/offset" for offsets in
// [from, end).
func (env *testEnv) produceLabelled(to string, partition int32, from, end int) {
	env.t.Helper()
	var values []string
	for o := from; o < end; o++ {
		values = append(values, fmt.Sprintf("%s/%d/%d", to, partition, o))
	}
	env.produce(to, partition, values...)
}

// labels returns the values of a forBothClients partition, starting at offset
// first.
func labels(in string, partition int32, first int) (all []string) {
	for o := first; o < 4; o++ {
		all = append(all, fmt.Sprintf("%s/%d/%d", in, partition, o))
	}
	return all
}

// produceNumbers produces the values first to last round-robin to n partitions.
// Every fourth value is transactional. It also produces aborted records,
// prefixed with "x".
func (env *testEnv) produceNumbers(n int32, first, last int) {
	for i := first; i <= last; i++ {
		p, v := int32(i)%n, fmt.Sprint(i)
		switch i % 4 {
		case 0:
			env.beginTxn(topic, p, v)(true)
		case 1:
			env.beginTxn(topic, p, "x"+v)(false)
			env.produce(topic, p, v)
		default:
			env.produce(topic, p, v)
		}
	}
}

// values returns n record values, numbered from 0.
func values(n int) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprint(i))
	}
	return all
}

// numbers returns the integers from first to last, inclusive, as strings.
func numbers(first, last int) (all []string) {
	for n := first; n <= last; n++ {
		all = append(all, fmt.Sprint(n))
	}
	return all
}

// enableCompaction sets the cleanup policy of [topic].
func (env *testEnv) enableCompaction() {
	env.t.Helper()
	cl := env.kgoClient()
	defer cl.Close()
	resps, err := kadm.NewClient(cl).AlterTopicConfigs(env.t.Context(), []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("compact")}}, topic)
	require.NoError(env.t, err)
	require.NoError(env.t, resps[0].Err)
}

// addPartitions increases a topic's partition count to count.
func (env *testEnv) addPartitions(of string, count int) {
	env.t.Helper()
	cl := env.kgoClient()
	defer cl.Close()
	_, err := kadm.NewClient(cl).UpdatePartitions(env.t.Context(), count, of)
	require.NoError(env.t, err)
}

func (env *testEnv) recreateTopic() {
	env.t.Helper()
	require.NoError(env.t, env.DeleteTopic(topic))
	require.NoError(env.t, env.CreateTopic(topic, 1, nil))
}
