package rctest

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

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
)

// ETL is a session that copies a topic with the records a, b, c and a marker.
type ETL struct {
	*rcconsumer.GroupTransactSession
	T              *testing.T
	Cluster        *kafkatest.Cluster
	In, Out, Group string
	Upstream       *kafkatest.Producer
	Link           *testnet.Link
}

// NewETL creates the topics, writes the input and starts a session.
func NewETL(t *testing.T, c *kafkatest.Cluster, opts ...kgo.Opt) *ETL {
	e := &ETL{T: t, Cluster: c, In: c.Topic(t, kafkatest.TopicConfig{}), Out: c.Topic(t, kafkatest.TopicConfig{}), Group: kafkatest.Name(t)}
	e.Upstream = c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	e.Upstream.Produce(t, e.In, 0, kafkatest.Values("a", "b", "c"))
	e.Upstream.Commit(t)
	c.WaitLSO(t, e.In, 0, 4)
	e.Start(opts...)
	return e
}

// WithETL runs test on virtual time with a new [ETL].
func WithETL(t *testing.T, test func(*testing.T, *ETL), opts ...kgo.Opt) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) { test(t, NewETL(t, c, opts...)) })
}

// EachProtocol runs test on both clusters, with and without KIP-890.
func EachProtocol(t *testing.T, test func(*testing.T, *kafkatest.Cluster, kgo.Opt)) {
	for name, versions := range map[string]*kversion.Versions{"newest": kversion.Stable(), "3.9": kversion.V3_9_0()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) { test(t, c, kgo.MaxVersions(versions)) })
		})
	}
}

// Start replaces the session without closing it.
func (e *ETL) Start(opts ...kgo.Opt) {
	e.Link = testnet.NewLink(e.Cluster.Dial)
	s, err := rcconsumer.NewGroupTransactSession(slices.Concat(e.Cluster.Options(), []kgo.Opt{
		kgo.ConsumerGroup(e.Group), kgo.TransactionalID(e.Group), kgo.ConsumeTopics(e.In), kgo.DefaultProduceTopic(e.Out),
		kgo.AutoCommitInterval(time.Second), e.Link.Option(),
	}, opts)...)
	require.NoError(e.T, err)
	e.T.Cleanup(s.Close)
	e.GroupTransactSession = s
}

// Read begins a transaction and requires the next records to be the letters of want.
func (e *ETL) Read(want string) {
	e.T.Helper()
	require.NoError(e.T, e.Begin())
	require.Equal(e.T, want, e.Poll(len(want)))
}

// Poll returns the values of the next n records.
func (e *ETL) Poll(n int) (got string) {
	ctx, cancel := context.WithTimeout(e.T.Context(), kafkatest.Timeout)
	defer cancel()
	for len(got) < n && ctx.Err() == nil {
		e.PollRecords(ctx, n-len(got)).EachRecord(func(r *kgo.Record) { got += string(r.Value) })
	}
	return got
}

// Copy is like [ETL.Read], and also produces want as one record.
func (e *ETL) Copy(want string) {
	e.T.Helper()
	e.Read(want)
	require.NoError(e.T, e.ProduceSync(e.T.Context(), kgo.StringRecord(want)).FirstErr())
}

// RequireEnd ends the transaction and requires the results of End.
func (e *ETL) RequireEnd(try kgo.TransactionEndTry, want bool, wantErr error) {
	e.T.Helper()
	committed, err := e.End(e.T.Context(), try)
	require.ErrorIs(e.T, err, wantErr)
	require.Equal(e.T, want, committed)
}

// RequireCommit requires that the transaction commits.
func (e *ETL) RequireCommit() { e.T.Helper(); e.RequireEnd(kgo.TryCommit, true, nil) }

// WaitCommitted waits until the group's offset is want, and returns its metadata.
func (e *ETL) WaitCommitted(want int64) (metadata string) {
	e.T.Helper()
	kafkatest.Wait(e.T, fmt.Sprint("committed offset ", want), func(ctx context.Context) (string, bool) {
		offsets, err := e.Cluster.Admin().FetchOffsets(kadm.RequireStable(ctx), e.Group)
		o, _ := offsets.Lookup(e.In, 0)
		metadata = o.Metadata
		return fmt.Sprint(o, err), o.At == want
	})
	return metadata
}

// RequireOutput reads the output with plain kgo, and requires a lag of 0.
func (e *ETL) RequireOutput(want string) {
	e.T.Helper()
	e.WaitCommitted(e.Cluster.WaitEndOffsets(e.T, e.In, 1)[0])
	e.Cluster.Produce(e.T, e.Out, 0, kafkatest.Values("."))
	reader := e.Cluster.Client(e.T, kgo.ConsumeTopics(e.Out), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	got := ""
	kafkatest.Wait(e.T, "the end of the output", func(ctx context.Context) (string, bool) {
		reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got += string(r.Value) })
		return got, got != "" && got[len(got)-1] == '.'
	})
	require.Equal(e.T, want+".", got)
}

// Fail makes kfake fail the next count requests with the key, or all if count is -1.
func (e *ETL) Fail(key kmsg.Key, err *kerr.Error, count int) *kfake.FaultHandle {
	return e.Cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: err, Count: count})
}

// AbortUpstream appends an aborted record and its marker to the input.
func (e *ETL) AbortUpstream() {
	e.Upstream.Produce(e.T, e.In, 0, kafkatest.Values("x"))
	e.Upstream.Abort(e.T)
}
