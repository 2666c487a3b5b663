package grouptest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestWhichStartOffsetsAreCommitted(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		opts []kgo.Opt
		want int64
	}{
		"the end":             {[]kgo.Opt{rctest.StartAtEnd}, 3},
		"before the end":      {[]kgo.Opt{kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd().Relative(-1))}, 2},
		"a lookback":          {[]kgo.Opt{kgo.ConsumeStartOffset(kgo.LookbackOffset(time.Hour))}, 0},
		"a time":              {[]kgo.Opt{kgo.ConsumeStartOffset(kgo.NewOffset().AfterMilli(1))}, 0},
		"after the log start": {[]kgo.Opt{kgo.ConsumeStartOffset(kgo.NewOffset().AtStart().Relative(1))}, 1},
		"a time, manual":      {[]kgo.Opt{kgo.ConsumeStartOffset(kgo.NewOffset().AfterMilli(1)), rctest.ManualCommit}, -1},
		"greedy":              {[]kgo.Opt{rctest.StartAtEnd, kgo.GreedyAutoCommit()}, 3},
		"manual, turned on":   {[]kgo.Opt{rctest.StartAtEnd, rctest.ManualCommit, rcconsumer.CommitStartOffset(true)}, 3},
		"the log start":       {nil, -1},
		"turned off":          {[]kgo.Opt{rctest.StartAtEnd, rcconsumer.CommitStartOffset(false)}, -1},
		"manual":              {[]kgo.Opt{rctest.StartAtEnd, rctest.ManualCommit}, -1},
		"marks":               {[]kgo.Opt{rctest.StartAtEnd, kgo.AutoCommitMarks()}, 3},
		"commits like kgo's":  {[]kgo.Opt{rctest.StartAtEnd, rcconsumer.CommitThroughMarkers(false)}, -1},
		"a transactional one": {[]kgo.Opt{rctest.StartAtEnd, kgo.TransactionalID("tx"), rcconsumer.CommitStartOffset(true)}, -1},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "0", "1", "2")
				c := env.JoinedConsumer(append(test.opts, kgo.AutoCommitInterval(time.Hour))...)
				require.Equal(t, test.want, env.Committed(0))
				c.Close()
				require.Equal(t, test.want, env.Committed(0))
			})
		})
	}
}

// No poll returns a record, and no marker follows the start.
func TestAnAdjustedStartIsCommittedIfItIsAhead(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		commit, start, logStart, want int64
		off                           bool
	}{
		"ahead":               {commit: 2, start: 5, want: 5},
		"without a commit":    {commit: -1, start: 5, want: 5},
		"passed by retention": {commit: 4, start: 3, logStart: 5, want: 5},
		"the end, not exact":  {commit: 2, start: -1, want: 2},
		"behind":              {commit: 4, start: 3, want: 4},
		"beyond the end":      {commit: 2, start: 9, want: 2},
		"turned off":          {commit: 2, start: 5, want: 2, off: true},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(5)...)
				env.StoreCommit(test.commit, "")
				require.NoError(t, env.DeleteRecords(rctest.Topic, 0, test.logStart))
				opts := []kgo.Opt{kgo.AutoCommitMarks(), rcconsumer.CommitStartOffset(!test.off)}
				if test.start > 5 {
					opts = append(opts, kgo.ConsumeResetOffset(kgo.NoResetOffset())) // so that it stays there
				}
				adjust := func(offsets map[string]map[int32]kgo.Offset) {
					offsets[rctest.Topic][0] = kgo.NewOffset().At(test.start)
				}
				env.JoinedConsumer(append(opts, rctest.AdjustOffsets(adjust))...)
				env.Sleep(3 * rctest.CommitInterval)
				require.Equal(t, test.want, env.Committed(0))
			})
		})
	}
}

func TestTheNextOwnerContinuesFromAStartAtTheEnd(t *testing.T) {
	t.Parallel()
	for name, failures := range map[string]int{"at once": 0, "on revoke": 1} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				if failures > 0 {
					env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.UnknownServerError, Count: failures})
				}
				env.Produce(rctest.Topic, 0, "0")
				first := env.JoinedConsumer(rctest.StartAtEnd, kgo.AutoCommitInterval(time.Hour))
				env.Produce(rctest.Topic, 0, "1", "2")
				first.Close()
				require.Equal(t, []int64{1, 2}, rctest.ReadOffsets(t, env.JoinedConsumer(rctest.StartAtEnd), 2))
			})
		})
	}
}

func TestRealRestartThatTakesItsStartFromTheClockSkipsNothing(t *testing.T) {
	t.Parallel()
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, cluster *kafkatest.Cluster) {
		topic := cluster.Topic(t, kafkatest.TopicConfig{})
		const firstRun, secondRun = 1000, 3000
		start := func(now int64) *rcconsumer.Consumer {
			return consumerOf(t, cluster, kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic), kgo.ConsumeStartOffset(kgo.NewOffset().AfterMilli(now)))
		}
		write := func(value string, at int64) {
			batch := kafkatest.Values(value)
			batch.Timestamp = at
			cluster.Produce(t, topic, 0, batch)
		}
		write("before", firstRun-1)
		first := start(firstRun)
		awaitReady(t, first)
		first.Close()
		write("between", secondRun-1)
		write("after", secondRun)
		require.Equal(t, "between", string(start(secondRun).PollRecords(t.Context(), 1).Records()[0].Value))
	})
}

func TestAFailedCommitOfTheStartIsRetried(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.UnknownServerError, Count: 2})
		env.Produce(rctest.Topic, 0, "0")
		env.JoinedConsumer(rctest.StartAtEnd)
		require.EqualValues(t, 1, env.Committed(0))
	})
}

func TestRealSessionThatStartsAtTheEndLosesNothingInARestart(t *testing.T) {
	t.Parallel()
	for name, before := range map[string]func(*rctest.ETL){
		"idle": func(*rctest.ETL) {},
		"in a transaction": func(e *rctest.ETL) {
			require.NoError(e.T, e.Begin())
		},
		"after aborted output": func(e *rctest.ETL) {
			e.Copy("")
			e.RequireEnd(kgo.TryAbort, false, nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				opts := []kgo.Opt{rctest.StartAtEnd, kgo.AutoCommitInterval(time.Hour)}
				e := rctest.NewETL(t, c, opts...)
				before(e)
				kafkatest.Wait(t, "the start offset", func(context.Context) (string, bool) {
					pos, _ := e.Client().Position(e.In, 0)
					return fmt.Sprint(pos.Next), pos.Next == 4
				})
				e.Close()
				c.Produce(t, e.In, 0, kafkatest.Values("d"))
				e.Start(opts...)
				e.Copy("d")
				e.RequireCommit()
				e.RequireOutput("d")
			})
		})
	}
}

func TestSessionCommitsItsStartAfterAnAbort(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Copy("") // the producer is in use before the start is known
		time.Sleep(10 * time.Second)
		e.Cluster.Produce(t, e.In, 0, kafkatest.Values("d"))
		require.Equal(t, "d", e.Poll(1))
		e.RequireEnd(kgo.TryAbort, false, nil)
		e.WaitCommitted(4)
	}, rctest.StartAtEnd)
}

func TestSessionCommitsNoStartIfThatIsTurnedOff(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		time.Sleep(time.Minute)
		e.Close()
		require.Zero(t, e.Link.Traffic().Requests[kmsg.TxnOffsetCommit]+e.Link.Traffic().Requests[kmsg.OffsetCommit])
	}, rctest.StartAtEnd, rcconsumer.CommitStartOffset(false))
}
