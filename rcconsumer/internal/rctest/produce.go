package rctest

import (
	"fmt"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Produce writes a non-transactional batch.
func (env *Env) Produce(to string, partition int32, values ...string) {
	env.T.Helper()
	cl := env.KgoClient(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DisableIdempotentWrite())
	defer cl.Close()
	require.NoError(env.T, cl.ProduceSync(env.T.Context(), Records(to, partition, values)...).FirstErr())
}

// Records returns one record per value.
func Records(to string, partition int32, values []string) []*kgo.Record {
	rs := make([]*kgo.Record, 0, len(values))
	for _, v := range values {
		rs = append(rs, &kgo.Record{Topic: to, Partition: partition, Value: []byte(v)})
	}
	return rs
}

// BeginTxn writes a batch in a new transaction and returns a function that
// commits or aborts it.
func (env *Env) BeginTxn(to string, partition int32, values ...string) (end func(commit bool)) {
	env.T.Helper()
	cl := env.KgoClient(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.TransactionalID(values[0]))
	require.NoError(env.T, cl.BeginTransaction())
	require.NoError(env.T, cl.ProduceSync(env.T.Context(), Records(to, partition, values)...).FirstErr())
	return func(commit bool) {
		require.NoError(env.T, cl.EndTransaction(env.T.Context(), kgo.TransactionEndTry(commit)))
	}
}

// ProduceAborted writes an aborted transaction to partition 0.
func (env *Env) ProduceAborted(values ...string) { env.BeginTxn(Topic, 0, values...)(false) }

// ProduceLabelled produces the values "topic/partition/offset" for offsets in
// [from, end).
func (env *Env) ProduceLabelled(to string, partition int32, from, end int) {
	env.T.Helper()
	var values []string
	for o := from; o < end; o++ {
		values = append(values, fmt.Sprintf("%s/%d/%d", to, partition, o))
	}
	env.Produce(to, partition, values...)
}

// Labels returns the values of a ForBothClients partition, starting at offset
// first.
func Labels(in string, partition int32, first int) (all []string) {
	for o := first; o < 4; o++ {
		all = append(all, fmt.Sprintf("%s/%d/%d", in, partition, o))
	}
	return all
}

// ProduceNumbers produces the values first to last round-robin to n partitions.
// Every fourth value is transactional. It also produces aborted records,
// prefixed with "x".
func (env *Env) ProduceNumbers(n int32, first, last int) {
	for i := first; i <= last; i++ {
		p := int32(i) % n
		v := fmt.Sprint(i)
		switch i % 4 {
		case 0:
			env.BeginTxn(Topic, p, v)(true)
		case 1:
			env.BeginTxn(Topic, p, "x"+v)(false)
			env.Produce(Topic, p, v)
		default:
			env.Produce(Topic, p, v)
		}
	}
}

// Values returns n record values, numbered from 0.
func Values(n int) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprint(i))
	}
	return all
}

// Numbers returns the integers from first to last, inclusive, as strings.
func Numbers(first, last int) (all []string) {
	for n := first; n <= last; n++ {
		all = append(all, fmt.Sprint(n))
	}
	return all
}

// EnableCompaction sets the cleanup policy of [Topic].
func (env *Env) EnableCompaction() {
	env.T.Helper()
	cl := env.KgoClient()
	defer cl.Close()
	resps, err := kadm.NewClient(cl).AlterTopicConfigs(env.T.Context(), []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("compact")}}, Topic)
	require.NoError(env.T, err)
	require.NoError(env.T, resps[0].Err)
}

// AddPartitions increases a topic's partition count to count.
func (env *Env) AddPartitions(of string, count int) {
	env.T.Helper()
	cl := env.KgoClient()
	defer cl.Close()
	_, err := kadm.NewClient(cl).UpdatePartitions(env.T.Context(), count, of)
	require.NoError(env.T, err)
}

// RecreateTopic deletes [Topic] and creates it again, with one partition and a new ID.
func (env *Env) RecreateTopic() {
	env.T.Helper()
	require.NoError(env.T, env.DeleteTopic(Topic))
	require.NoError(env.T, env.CreateTopic(Topic, 1, nil))
}
