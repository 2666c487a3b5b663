package grouptest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// acknowledger is the part of kgo.Client that the programs below use.
type acknowledger interface {
	PollRecords(context.Context, int) kgo.Fetches
	ProduceSync(context.Context, ...*kgo.Record) kgo.ProduceResults
	CommitRecords(context.Context, ...*kgo.Record) error
	MarkCommitRecords(...*kgo.Record)
	CommitMarkedOffsets(context.Context) error
}

// Each program polls offsets 0 to 4 of 20, and passes record 1 to Produce. It may poll on until the copy has come.
func TestRealCommitIgnoresAProducedRecord(t *testing.T) {
	t.Parallel()
	for name, acknowledge := range map[string]func(*testing.T, acknowledger, []*kgo.Record){
		"the poll": func(t *testing.T, c acknowledger, rs []*kgo.Record) {
			require.NoError(t, c.CommitRecords(t.Context(), rs...))
		},
		"each record": func(t *testing.T, c acknowledger, rs []*kgo.Record) {
			for _, r := range rs {
				require.NoError(t, c.CommitRecords(t.Context(), r))
			}
		},
		"marks": func(t *testing.T, c acknowledger, rs []*kgo.Record) {
			c.MarkCommitRecords(rs...)
			require.NoError(t, c.CommitMarkedOffsets(t.Context()))
		},
	} {
		for _, client := range []string{"kgo", "rcconsumer"} {
			for _, protocol := range []string{"range", "KIP-848"} {
				for _, pollsCopy := range []bool{false, true} {
					t.Run(fmt.Sprint(name, "/", client, "/", protocol, "/", pollsCopy), func(t *testing.T) {
						kgotest.SkipControl(t, client)
						t.Parallel()
						kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, cluster *kafkatest.Cluster) {
							topic, group := cluster.Topic(t, kafkatest.TopicConfig{}), kafkatest.Name(t)
							cluster.Produce(t, topic, 0, kafkatest.Values(rctest.Values(20)...))
							opts := append(rctest.BalancerOpts[protocol][:1:1], kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.AutoCommitMarks())
							c, ok := newMember(t, cluster, client, opts...).(acknowledger)
							require.True(t, ok)

							records := c.PollRecords(t.Context(), 5).Records()
							require.Len(t, records, 5)
							require.NoError(t, c.ProduceSync(t.Context(), records[1]).FirstErr())
							for polled := 5; pollsCopy && polled < 21; {
								polled += c.PollRecords(t.Context(), 0).NumRecords()
							}
							acknowledge(t, c, records)
							require.EqualValues(t, 5, groupCommit(t, cluster, group, topic).At)
						})
					})
				}
			}
		}
	}
}

func TestRecordThatWentToAnotherTopicCommitsNothingThere(t *testing.T) {
	t.Parallel()
	for name, topics := range map[string][]string{"consumed": {rctest.Topic, "retry"}, "not consumed": {rctest.Topic}} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				require.NoError(t, env.CreateTopic("retry", 1, nil))
				env.Produce(rctest.Topic, 0, "a", "b")
				c := env.JoinedConsumer(kgo.ConsumeTopics(topics...), rctest.ManualCommit)
				records := rctest.Read(t, c, 2)
				env.Produce("retry", 0, "unread")

				records[0].Topic = "retry"
				require.NoError(t, c.ProduceSync(t.Context(), records[0]).FirstErr())
				require.NoError(t, c.CommitRecords(t.Context(), records...))
				require.EqualValues(t, 2, env.Committed(0))
				require.Empty(t, env.GroupInfo("g").Commits["retry"])
			})
		})
	}
}

// Its offset is -1, so the commit would be 0.
func TestRecordWhoseProduceFailedCommitsNothing(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "old")
		c := env.JoinedConsumer(rctest.StartAtEnd, rctest.ManualCommit, kgo.ProducerBatchMaxBytes(1000))
		env.Produce(rctest.Topic, 0, "new")
		r := rctest.Read(t, c, 1)[0]
		r.Value = make([]byte, 2000)
		require.Error(t, c.ProduceSync(t.Context(), r).FirstErr())
		require.NoError(t, c.CommitRecords(t.Context(), r))
		require.EqualValues(t, -1, env.Committed(0))
	})
}

func TestRecordsWithoutAnEpochAreStillCommitted(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.MessageV1(0, 0), batchtest.Data(1, 8))
		c := env.JoinedConsumer(rctest.ManualCommit)
		traced := rctest.Read(t, c, 9)[0]
		require.EqualValues(t, -1, traced.LeaderEpoch)
		traced.Context = t.Context()
		require.NoError(t, c.CommitRecords(t.Context(), traced))
		require.EqualValues(t, 1, env.Committed(0))

		require.NoError(t, c.CommitRecords(t.Context(), &kgo.Record{Topic: rctest.Topic, Offset: 6, LeaderEpoch: -1}))
		require.EqualValues(t, 7, env.Committed(0), "the application has built this one")

		require.NoError(t, c.CommitRecords(t.Context(), &kgo.Record{Topic: rctest.Topic, Offset: 7, LeaderEpoch: -1, Context: t.Context()}))
		require.EqualValues(t, 8, env.Committed(0), "and this one, with a context for its metadata")
	})
}

func TestEndAfterRefusesAProducedRecord(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		require.NoError(t, e.Begin())
		r := e.PollRecords(t.Context(), 1).Records()[0]
		require.NoError(t, e.ProduceSync(t.Context(), r).FirstErr())
		committed, err := e.EndAfter(t.Context(), r)
		require.ErrorContains(t, err, "produce a copy")
		require.False(t, committed)
		require.NotErrorAs(t, err, new(*rcconsumer.StaleRecordsError))
	}, kgo.AutoCommitInterval(time.Hour))
}

func TestEndAfterRefusesAProducedRecordWhoseCopyWasPolled(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, balancer []kgo.Opt) {
		env.Produce(rctest.Topic, 0, "a", "unfinished")
		s := newSession(env, balancer...)
		require.NoError(t, s.Begin())
		r := s.PollFetches(t.Context()).Records()[0]
		require.NoError(t, env.KgoClient().ProduceSync(t.Context(), r).FirstErr())
		require.EqualValues(t, 2, s.PollFetches(t.Context()).Records()[0].Offset)
		_, err := s.EndAfter(t.Context(), r)
		require.ErrorContains(t, err, "produce a copy")
		require.EqualValues(t, -1, env.Committed(0))
	}, "range", "KIP-848")
}

// A hook has set the Context, and the program clears the epoch so that its commits have none.
func TestIgnoredRecordIsLoggedOnceAMinute(t *testing.T) {
	for name, acknowledge := range map[string]func(*rcconsumer.Consumer, *kgo.Record){
		"commit": func(c *rcconsumer.Consumer, r *kgo.Record) { _ = c.CommitRecords(r.Context, r) },
		"mark":   func(c *rcconsumer.Consumer, r *kgo.Record) { c.MarkCommitRecords(r) },
	} {
		t.Run(name, func(t *testing.T) {
			var log rctest.WarningLog
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "a", "b", "c")
				c := env.JoinedConsumer(kgo.AutoCommitMarks(), kgo.WithLogger(&log))
				records := rctest.Read(t, c, 3)
				records[0].Context = t.Context()
				acknowledge(c, records[0])
				require.Empty(t, log.Lines(), "it has its epoch")
				for _, r := range records[1:] {
					r.Context = t.Context()
					r.LeaderEpoch = -1
					acknowledge(c, r)
				}
				lines := log.Lines()
				require.Len(t, lines, 1)
				require.Contains(t, lines[0], "a Context and leader epoch -1")
			})
		})
	}
}
