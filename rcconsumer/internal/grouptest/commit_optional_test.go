package grouptest

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// In these tests partition 0 of rctest.Topic has ten records. Its partition 1 and otherTopic have
// only an aborted transaction, so kgo would not commit them.

func writeOptionalTails(env *rctest.Env) {
	require.NoError(env.T, env.CreateTopic(rctest.OtherTopic, 1, nil))
	env.Produce(rctest.Topic, 0, rctest.Values(10)...)
	env.BeginTxn(rctest.Topic, 1, "x")(false)
	env.BeginTxn(rctest.OtherTopic, 0, "x")(false)
}

func withBothTopics(opts ...kgo.Opt) []kgo.Opt {
	return append(rctest.InGroup(kgo.ConsumeTopics(rctest.Topic, rctest.OtherTopic), kgo.AutoCommitInterval(time.Minute)), opts...)
}

func readToTheTails(t *testing.T, c *rcconsumer.Consumer) {
	rctest.CollectRecords(t, c, 10)
	rctest.Eventually(t, "the tails", func() bool {
		at := c.UncommittedOffsets()
		return at[rctest.Topic][1].Offset == 2 && at[rctest.OtherTopic][0].Offset == 2
	})
	rctest.Poll(c, time.Second) // acknowledges the records
}

// failCommitsLikeKafka rejects otherTopic with optionalErr in every OffsetCommit, and
// rctest.Topic with each of errs in turn. Like Kafka, it lists the rejected topic first.
func failCommitsLikeKafka(env *rctest.Env, optionalErr *kerr.Error, errs ...*kerr.Error) {
	env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Topic: rctest.OtherTopic, Err: optionalErr, Count: -1})
	env.ControlKey(kmsg.OffsetCommit.Int16(), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
		env.KeepControl()
		if len(errs) == 0 {
			return nil, nil, false
		}
		resp := kreq.ResponseKind().(*kmsg.OffsetCommitResponse)
		for _, rt := range kreq.(*kmsg.OffsetCommitRequest).Topics {
			code, at := optionalErr.Code, 0
			if rt.Topic == rctest.Topic || rt.TopicID == env.TopicID {
				code = errs[0].Code
				at = len(resp.Topics)
			}
			t := kmsg.OffsetCommitResponseTopic{Topic: rt.Topic, TopicID: rt.TopicID}
			for _, rp := range rt.Partitions {
				t.Partitions = append(t.Partitions, kmsg.OffsetCommitResponseTopicPartition{Partition: rp.Partition, ErrorCode: code})
			}
			resp.Topics = slices.Insert(resp.Topics, at, t)
		}
		errs = errs[1:]
		return resp, nil, true
	})
}

// commitPaths are the ways to commit all polled records along with optional offsets.
var commitPaths = map[string]struct {
	opts   []kgo.Opt
	commit func(*testing.T, *rcconsumer.Consumer)
}{
	"auto-commit": {nil, func(*testing.T, *rcconsumer.Consumer) { time.Sleep(time.Minute + 10*time.Second) }},
	"Close":       {nil, func(_ *testing.T, c *rcconsumer.Consumer) { c.Close() }},
	"revoke": {[]kgo.Opt{kgo.Balancers(kgo.RangeBalancer())}, func(_ *testing.T, c *rcconsumer.Consumer) {
		c.ForceRebalance()
		time.Sleep(10 * time.Second)
	}},
	"CommitUncommittedOffsets": {[]kgo.Opt{rctest.ManualCommit}, func(t *testing.T, c *rcconsumer.Consumer) {
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
	}},
	"CommitOffsets": {[]kgo.Opt{rctest.ManualCommit}, func(t *testing.T, c *rcconsumer.Consumer) {
		done := make(chan *kmsg.OffsetCommitResponse, 1)
		c.CommitOffsets(t.Context(), c.UncommittedOffsets(), func(_ *rcconsumer.Consumer, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, _ error) {
			done <- resp
		})
		var results []string
		for _, rt := range (<-done).Topics {
			for _, rp := range rt.Partitions {
				results = append(results, fmt.Sprintf("%s/%d %t", rt.Topic, rp.Partition, rp.ErrorCode == 0))
			}
		}
		require.ElementsMatch(t, []string{"t/0 true", "t/1 true", "other/0 false"}, results)
	}},
}

func TestOptionalOffsetDoesNotCostTheCommit(t *testing.T) {
	for path, p := range commitPaths {
		for name, errs := range map[string][]*kerr.Error{
			"moved":    {kerr.TopicAuthorizationFailed, kerr.NotCoordinator},
			"loading":  {kerr.UnknownTopicOrPartition, kerr.CoordinatorLoadInProgress, kerr.CoordinatorNotAvailable, kerr.NotCoordinator},
			"any code": {kerr.OffsetMetadataTooLarge},
		} {
			t.Run(path+", "+name, func(t *testing.T) {
				rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
					writeOptionalTails(env)
					c := env.Consumer(withBothTopics(p.opts...)...)
					readToTheTails(t, c)
					failCommitsLikeKafka(env, errs[0], errs[1:]...)
					p.commit(t, c)
					require.EqualValues(t, 10, env.Committed(0))
					require.EqualValues(t, 2, env.Committed(1))
				})
			})
		}
	}
}

func TestCommitReportsItsOwnErrorBeforeAnOptionalOne(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		writeOptionalTails(env)
		c := env.Consumer(withBothTopics(rctest.ManualCommit)...)
		readToTheTails(t, c)
		failCommitsLikeKafka(env, kerr.TopicAuthorizationFailed, kerr.NotCoordinator, kerr.InvalidCommitOffsetSize)
		require.ErrorIs(t, c.CommitUncommittedOffsets(t.Context()), kerr.InvalidCommitOffsetSize)
		reason, _ := rctest.FindReason(c.Health(), rcconsumer.CauseCommit)
		require.Contains(t, reason.Text, kerr.InvalidCommitOffsetSize.Message)
	})
}

func TestRetryBesideAnOptionalOffsetKeepsTheOrderOfCommits(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		writeOptionalTails(env)
		c := env.Consumer(withBothTopics(rctest.ManualCommit)...)
		readToTheTails(t, c)
		failCommitsLikeKafka(env, kerr.TopicAuthorizationFailed, kerr.CoordinatorLoadInProgress, kerr.CoordinatorLoadInProgress)
		c.CommitOffsets(t.Context(), c.UncommittedOffsets(), nil)
		c.CommitOffsets(t.Context(), rctest.EpochOffsets(-1, 4), nil)
		env.Sleep(10 * time.Second)
		require.EqualValues(t, 4, env.Committed(0))
		require.EqualValues(t, 2, env.Committed(1), "the first commit")
	})
}

func TestOptionalOffsetsCostNoRequest(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		writeOptionalTails(env)
		link := env.NewLink()
		c := env.Consumer(withBothTopics(rctest.ManualCommit, link.Option())...)
		readToTheTails(t, c)
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		require.Nil(t, c.UncommittedOffsets())
		require.Equal(t, 1, link.Traffic().Requests[kmsg.OffsetCommit])
	})
}

func TestCheckOfAnOptionalTopicDoesNotHoldUpTheCommit(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		writeOptionalTails(env)
		c := env.Consumer(withBothTopics(rctest.ManualCommit, kgo.FetchMaxWait(100*time.Millisecond))...)
		readToTheTails(t, c)
		c.PauseFetchTopics(rctest.OtherTopic) // after 500 ms, no Fetch confirms its ID
		env.Sleep(time.Second)
		env.Update(func() { env.DisconnectMetadata = true })
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		require.NoError(t, c.CommitUncommittedOffsets(ctx))
		require.EqualValues(t, 10, env.Committed(0))
		require.NotContains(t, c.CommittedOffsets(), rctest.OtherTopic)
	}, kfake.MaxVersions(kversion.V3_9_0()))
}

func TestOptionalOffsetDoesNotCostTheTransaction(t *testing.T) {
	fault := func(topic string, partition int32, err *kerr.Error, count int) kfake.Fault {
		return kfake.Fault{Keys: []kmsg.Key{kmsg.TxnOffsetCommit}, Topic: topic, Partitions: []int32{partition}, Err: err, Count: count}
	}
	for name, inject := range map[string]func(*rctest.Env, *rcconsumer.Consumer){
		"moved": func(env *rctest.Env, _ *rcconsumer.Consumer) {
			env.Fault(fault(rctest.OtherTopic, 0, kerr.TopicAuthorizationFailed, -1), fault(rctest.Topic, 0, kerr.NotCoordinator, 2))
		},
		"any code": func(env *rctest.Env, _ *rcconsumer.Consumer) {
			env.Fault(fault(rctest.OtherTopic, 0, kerr.UnknownServerError, -1))
		},
		"same topic": func(env *rctest.Env, _ *rcconsumer.Consumer) {
			env.Fault(fault(rctest.Topic, 1, kerr.UnknownTopicOrPartition, -1))
		},
		"no Metadata": func(env *rctest.Env, c *rcconsumer.Consumer) {
			c.PauseFetchTopics(rctest.OtherTopic) // no Fetch confirms its ID
			env.Sleep(400 * time.Millisecond)
			env.Update(func() { env.DisconnectMetadata = true })
		},
	} {
		for _, output := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", output ", output), func(t *testing.T) {
				rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
					writeOptionalTails(env)
					require.NoError(t, env.CreateTopic("out", 1, nil))
					s, err := rcconsumer.NewGroupTransactSession(append(env.Options(),
						withBothTopics(kgo.TransactionalID("copier"), kgo.FetchMaxWait(100*time.Millisecond), kgo.MaxVersions(kversion.V3_9_0()))...)...)
					require.NoError(t, err)
					defer s.Close()
					require.NoError(t, s.Begin())
					readToTheTails(t, s.Client())
					if output {
						require.NoError(t, s.ProduceSync(t.Context(), &kgo.Record{Topic: "out"}).FirstErr())
					}
					inject(env, s.Client())
					ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
					defer cancel()
					committed, err := s.End(ctx, kgo.TryCommit)
					require.NoError(t, err)
					require.True(t, committed)
					require.EqualValues(t, 10, env.Committed(0))
				})
			})
		}
	}
}

func TestMemberErrorOfAllOffsetsIsNotRetriedInALoop(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		writeOptionalTails(env)
		c := env.Consumer(withBothTopics(rctest.ManualCommit)...)
		readToTheTails(t, c)
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.IllegalGeneration, Count: 50})
		require.ErrorIs(t, c.CommitUncommittedOffsets(t.Context()), kerr.IllegalGeneration)
	})
}

func TestEditedOptionalOffsetFailsTheCommit(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		writeOptionalTails(env)
		c := env.Consumer(withBothTopics(rctest.ManualCommit)...)
		readToTheTails(t, c)
		failCommitsLikeKafka(env, kerr.TopicAuthorizationFailed)
		ctx := kgo.PreCommitFnContext(t.Context(), func(req *kmsg.OffsetCommitRequest) error {
			for _, rt := range req.Topics {
				if rt.Topic == rctest.OtherTopic {
					rt.Partitions[0].Offset = 1
				}
			}
			return nil
		})
		require.ErrorIs(t, c.CommitUncommittedOffsets(ctx), kerr.TopicAuthorizationFailed)
	})
}

func TestEditedOptionalOffsetFailsTheTransaction(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		writeOptionalTails(env)
		s, err := rcconsumer.NewGroupTransactSession(append(env.Options(), withBothTopics(kgo.TransactionalID("copier"))...)...)
		require.NoError(t, err)
		defer s.Close()
		require.NoError(t, s.Begin())
		readToTheTails(t, s.Client())
		// Without Partitions, kfake would reject the other offsets too.
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.TxnOffsetCommit}, Topic: rctest.OtherTopic, Partitions: []int32{0}, Err: kerr.TopicAuthorizationFailed, Count: -1})
		ctx := kgo.PreTxnCommitFnContext(t.Context(), func(req *kmsg.TxnOffsetCommitRequest) error {
			for _, rt := range req.Topics {
				if rt.Topic == rctest.OtherTopic {
					rt.Partitions[0].Offset = 1
				}
			}
			return nil
		})
		committed, err := s.End(ctx, kgo.TryCommit)
		require.ErrorIs(t, err, kerr.TopicAuthorizationFailed)
		require.False(t, committed)
		require.EqualValues(t, -1, env.Committed(0))
	})
}
