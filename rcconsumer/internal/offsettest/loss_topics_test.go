package offsettest

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// returnTopic deletes the topic, creates it again after a while, and waits until a pattern has found it.
func returnTopic(env *rctest.Env, after time.Duration, partitions int32) {
	env.Sleep(10 * time.Second)
	require.NoError(env.T, env.DeleteTopic(rctest.Topic))
	env.Sleep(after)
	require.NoError(env.T, env.CreateTopic(rctest.Topic, partitions, nil))
	env.Produce(rctest.Topic, 0, "0", "1")
	env.Sleep(time.Minute)
}

func byPattern(opts ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{kgo.ConsumeRegex(), kgo.ConsumeTopics(rctest.Topic), kgo.MetadataMaxAge(20 * time.Second)}, opts...)
}

func lossCauses(c *rcconsumer.Consumer) []rcconsumer.LossCause {
	events := c.Metrics().LossEvents
	maps.DeleteFunc(events, func(_ rcconsumer.LossCause, n int64) bool { return n == 0 })
	return slices.Sorted(maps.Keys(events))
}

func TestReturnOfAFinishedTopicIsNoLoss(t *testing.T) {
	t.Parallel()
	for mode, opts := range map[string][]kgo.Opt{
		"direct":      nil,
		"cooperative": rctest.InGroup(rctest.ManualCommit),
		"eager":       rctest.InGroup(rctest.ManualCommit, kgo.Balancers(kgo.RangeBalancer())),
		"KIP-848":     rctest.InGroup(kgo.ServerSideBalancer()),
		"marks":       rctest.InGroup(kgo.ServerSideBalancer(), kgo.AutoCommitMarks()),
		"Kafka 3.9":   rctest.InGroup(rctest.ManualCommit, kgo.MaxVersions(kversion.V3_9_0())),
	} {
		for _, after := range []time.Duration{5 * time.Second, time.Minute} {
			t.Run(fmt.Sprint(mode, " ", after), func(t *testing.T) {
				kafkatest.SlowCase(t, 4)
				rctest.WithEnv(t, 1, 3, func(t *testing.T, env *rctest.Env) {
					env.Produce(rctest.Topic, 0, rctest.Values(10)...)
					var log lossLog
					c := env.Consumer(append(byPattern(opts...), kgo.WithLogger(&log))...)
					c.MarkCommitRecords(rctest.Read(t, c, 10)...)
					for _, partitions := range []int32{4, 2} {
						returnTopic(env, after, partitions)
						records := rctest.CollectRecords(t, c, 2)
						require.Equal(t, []int64{0, 1}, rctest.OffsetsOf(records))
						c.MarkCommitRecords(records...)
						log.require(t, c, "")
					}
				})
			})
		}
	}
}

func TestReturnOfAFinishedTopicIsNoLossToAnyMember(t *testing.T) {
	kafkatest.Slow(t)
	rctest.ForEachBalancer(t, 2, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		var members []*rctest.Member
		for range 3 {
			members = append(members, env.Join(nil, append(byPattern(opts...), rctest.ManualCommit)...))
		}
		env.Sleep(20 * time.Second)
		returnTopic(env, time.Minute, 6)
		for _, m := range members {
			require.NotEmpty(t, m.Positions())
			require.Empty(t, lossCauses(m.Consumer))
		}
	})
}

func TestReturnOfATopicThatMayHaveLostRecords(t *testing.T) {
	t.Parallel()
	stored := rctest.AdjustOffsets(func(offsets map[string]map[int32]kgo.Offset) {
		for _, partitions := range offsets {
			partitions[0] = rctest.Exactly(1)
		}
	})
	for name, test := range map[string]struct { // the old topic has 10 records
		opt    kgo.Opt
		polled int
		stops  bool
		want   rcconsumer.LossCause
	}{
		"unread records":     {opt: rctest.ManualCommit, polled: 5, want: rcconsumer.LossDeleted},
		"unmarked records":   {opt: kgo.AutoCommitMarks(), polled: 10, want: rcconsumer.LossTopicRecreated},
		"a stored offset":    {opt: stored, polled: 9, want: rcconsumer.LossTopicRecreated},
		"a reset to the end": {opt: kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), polled: 10, want: rcconsumer.LossTopicRecreated},
		"no reset":           {opt: kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()), polled: 10, stops: true, want: rcconsumer.LossTopicRecreated},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(10)...)
				c := env.Consumer(byPattern(kgo.ConsumerGroup("g"), kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()), test.opt)...)
				require.Equal(t, test.polled, c.PollRecords(t.Context(), test.polled).NumRecords())
				returnTopic(env, time.Minute, 1)
				require.Equal(t, []rcconsumer.LossCause{test.want}, lossCauses(c))
				if test.stops {
					require.ErrorContains(t, rctest.PollError(t, c).Err, "recreated")
				}
			})
		})
	}
}

func TestRecreationDuringAnOutageIsALoss(t *testing.T) {
	for mode, opts := range map[string][]kgo.Opt{"direct": nil, "group": rctest.InGroup(rctest.ManualCommit)} {
		t.Run(mode, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "read")
				link := env.NewLink()
				c := env.Consumer(append(byPattern(opts...), link.Option())...)
				rctest.Read(t, c, 1)
				link.Disconnect()
				env.Produce(rctest.Topic, 0, "lost")
				returnTopic(env, time.Minute, 1)
				link.Restore()
				require.Equal(t, []int64{0, 1}, rctest.ReadIgnoringErrors(t, c, 2))
				require.Equal(t, []rcconsumer.LossCause{rcconsumer.LossTopicRecreated}, lossCauses(c))
			})
		})
	}
}

// failRequests fails the requests with a key, as long as the topic exists. A nil code closes their connection.
func failRequests(env *rctest.Env, key kmsg.Key, code *kerr.Error) {
	env.ControlKey(key.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		if info := env.TopicInfo(rctest.Topic); info == nil || info.TopicID != env.TopicID {
			return nil, nil, false
		}
		env.KeepControl()
		if code == nil {
			return nil, io.EOF, true
		}
		resp := req.ResponseKind().(*kmsg.FetchResponse)
		resp.Topics = []kmsg.FetchResponseTopic{{Topic: rctest.Topic, TopicID: env.TopicID, Partitions: []kmsg.FetchResponseTopicPartition{*rctest.ErrorPartition(code)}}}
		return resp, nil, true
	})
}

func TestTopicIsJudgedAtTheFirstSignOfItsDeletion(t *testing.T) {
	t.Parallel()
	failFetch := func(code *kerr.Error, d time.Duration) func(*rctest.Env, *rcconsumer.Consumer) {
		return func(env *rctest.Env, _ *rcconsumer.Consumer) {
			failRequests(env, kmsg.ListOffsets, nil)
			failRequests(env, kmsg.Fetch, code)
			env.Sleep(d)
		}
	}
	for state, test := range map[string]struct {
		reach func(*rctest.Env, *rcconsumer.Consumer)
		lost  bool
	}{
		"paused": {reach: func(env *rctest.Env, c *rcconsumer.Consumer) {
			c.PauseFetchTopics(rctest.Topic)
			env.Sleep(time.Minute)
		}},
		"ends in an abort": {reach: func(env *rctest.Env, _ *rcconsumer.Consumer) {
			end := env.BeginTxn(rctest.Topic, 0, "aborted")
			env.Sleep(10 * time.Second)
			end(false)
			env.Sleep(time.Second)
		}},
		"the leader stops": {reach: failFetch(kerr.NotLeaderForPartition, 600*time.Millisecond)},
		"held back": {lost: true, reach: func(env *rctest.Env, _ *rcconsumer.Consumer) {
			env.BeginTxn(rctest.Topic, 0, "open")
			env.Produce(rctest.Topic, 0, "committed")
			env.Sleep(10 * time.Second)
		}},
		"Fetch has an error code":    {lost: true, reach: failFetch(kerr.KafkaStorageError, 3*time.Second)},
		"Fetch finds no leader":      {lost: true, reach: failFetch(kerr.NotLeaderForPartition, 3*time.Second)},
		"Fetch loses its connection": {lost: true, reach: failFetch(nil, 3*time.Second)},
		"old end offsets": {lost: true, reach: func(env *rctest.Env, c *rcconsumer.Consumer) {
			c.PauseFetchTopics(rctest.Topic)
			failRequests(env, kmsg.ListOffsets, nil)
			env.Sleep(15 * time.Second)
		}},
	} {
		for mode, opts := range map[string][]kgo.Opt{"direct": nil, "classic": rctest.InGroup(rctest.ManualCommit), "KIP-848": rctest.InGroup(kgo.ServerSideBalancer())} {
			for _, after := range []time.Duration{10 * time.Second, time.Minute} {
				t.Run(fmt.Sprint(state, ", ", mode, ", back after ", after), func(t *testing.T) {
					kafkatest.SlowCase(t, 5)
					rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
						env.Produce(rctest.Topic, 0, "read")
						c := env.Consumer(byPattern(opts...)...)
						rctest.Read(t, c, 1)
						env.Sleep(10 * time.Second)
						test.reach(env, c)

						require.NoError(t, env.DeleteTopic(rctest.Topic))
						env.Sleep(after)
						require.NoError(t, env.CreateTopic(rctest.Topic, 1, nil))
						env.Produce(rctest.Topic, 0, "new")
						c.ResumeFetchTopics(rctest.Topic)
						require.Equal(t, []int64{0}, rctest.ReadIgnoringErrors(t, c, 1))
						var want []rcconsumer.LossCause
						if test.lost {
							want = append(want, rcconsumer.LossTopicRecreated)
						}
						require.Equal(t, want, lossCauses(c))
					})
				})
			}
		}
	}
}
