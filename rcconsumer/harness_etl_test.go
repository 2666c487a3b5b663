package rcconsumer_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// etl is a session that copies a topic with the records a, b, c and a marker.
type etl struct {
	*rcconsumer.GroupTransactSession
	t              *testing.T
	cluster        *kafkatest.Cluster
	in, out, group string
	upstream       *kafkatest.Producer
	link           *rctest.Link
}

func newETL(t *testing.T, c *kafkatest.Cluster, opts ...kgo.Opt) *etl {
	e := &etl{t: t, cluster: c, in: c.Topic(t, kafkatest.TopicConfig{}), out: c.Topic(t, kafkatest.TopicConfig{}), group: kafkatest.Name(t)}
	e.upstream = c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	e.upstream.Produce(t, e.in, 0, kafkatest.Values("a", "b", "c"))
	e.upstream.Commit(t)
	c.WaitLSO(t, e.in, 0, 4)
	e.start(opts...)
	return e
}

func withETL(t *testing.T, test func(*testing.T, *etl), opts ...kgo.Opt) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) { test(t, newETL(t, c, opts...)) })
}

// eachProtocol runs test on both clusters, with and without KIP-890.
func eachProtocol(t *testing.T, test func(*testing.T, *kafkatest.Cluster, kgo.Opt)) {
	for name, versions := range map[string]*kversion.Versions{"newest": kversion.Stable(), "3.9": kversion.V3_9_0()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) { test(t, c, kgo.MaxVersions(versions)) })
		})
	}
}

// start replaces the session without closing it.
func (e *etl) start(opts ...kgo.Opt) {
	e.link = rctest.NewLink(e.cluster.Dial)
	s, err := rcconsumer.NewGroupTransactSession(slices.Concat(e.cluster.Options(), []kgo.Opt{
		kgo.ConsumerGroup(e.group), kgo.TransactionalID(e.group), kgo.ConsumeTopics(e.in), kgo.DefaultProduceTopic(e.out),
		kgo.AutoCommitInterval(time.Second), e.link.Option(),
	}, opts)...)
	require.NoError(e.t, err)
	e.t.Cleanup(s.Close)
	e.GroupTransactSession = s
}

// read begins a transaction and requires the next records to be the letters of want.
func (e *etl) read(want string) {
	e.t.Helper()
	require.NoError(e.t, e.Begin())
	require.Equal(e.t, want, e.poll(len(want)))
}

// poll returns the values of the next n records.
func (e *etl) poll(n int) (got string) {
	ctx, cancel := context.WithTimeout(e.t.Context(), kafkatest.Timeout)
	defer cancel()
	for len(got) < n && ctx.Err() == nil {
		e.PollRecords(ctx, n-len(got)).EachRecord(func(r *kgo.Record) { got += string(r.Value) })
	}
	return got
}

func (e *etl) copy(want string) {
	e.t.Helper()
	e.read(want)
	require.NoError(e.t, e.ProduceSync(e.t.Context(), kgo.StringRecord(want)).FirstErr())
}

func (e *etl) end(try kgo.TransactionEndTry, want bool, wantErr error) {
	e.t.Helper()
	committed, err := e.End(e.t.Context(), try)
	require.ErrorIs(e.t, err, wantErr)
	require.Equal(e.t, want, committed)
}

func (e *etl) commit() { e.t.Helper(); e.end(kgo.TryCommit, true, nil) }

func (e *etl) waitCommitted(want int64) (metadata string) {
	e.t.Helper()
	kafkatest.Wait(e.t, fmt.Sprint("committed offset ", want), func(ctx context.Context) (string, bool) {
		offsets, err := e.cluster.Admin().FetchOffsets(kadm.RequireStable(ctx), e.group)
		o, _ := offsets.Lookup(e.in, 0)
		metadata = o.Metadata
		return fmt.Sprint(o, err), o.At == want
	})
	return metadata
}

// requireOutput reads the output with plain kgo, and requires a lag of 0.
func (e *etl) requireOutput(want string) {
	e.t.Helper()
	e.waitCommitted(e.cluster.WaitEndOffsets(e.t, e.in, 1)[0])
	e.cluster.Produce(e.t, e.out, 0, kafkatest.Values("."))
	reader := e.cluster.Client(e.t, kgo.ConsumeTopics(e.out), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	got := ""
	kafkatest.Wait(e.t, "the end of the output", func(ctx context.Context) (string, bool) {
		reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got += string(r.Value) })
		return got, got != "" && got[len(got)-1] == '.'
	})
	require.Equal(e.t, want+".", got)
}

func (e *etl) fail(key kmsg.Key, err *kerr.Error, count int) *kfake.FaultHandle {
	return e.cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: err, Count: count})
}

// abortUpstream appends an aborted record and its marker to the input.
func (e *etl) abortUpstream() {
	e.upstream.Produce(e.t, e.in, 0, kafkatest.Values("x"))
	e.upstream.Abort(e.t)
}
