package grouptest

import (
	"context"
	"errors"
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

// delayOffsetFetch delays every OffsetFetch response by d.
func delayOffsetFetch(env *rctest.Env, d time.Duration) {
	env.ControlKey(int16(kmsg.OffsetFetch), func(kmsg.Request) (kmsg.Response, error, bool) {
		env.KeepControl()
		env.SleepControl(func() {
			select {
			case <-time.After(d):
			case <-env.Done():
			}
		})
		return nil, nil, false
	})
}

// commitProgram returns a program that commits offsets[i] for partition i.
func commitProgram(offsets ...int64) func(*rctest.Driver) {
	return func(d *rctest.Driver) {
		d.CommitSync(d.T.Context(), rctest.EpochOffsets(-1, offsets...), d.LogResult("before"))
	}
}

// pollAndCommit is a program that polls to the end of the log and waits for
// auto-commit.
func pollAndCommit(d *rctest.Driver) {
	d.LogState("begun")
	d.Poll(3)
	d.LogState("polled")
	d.AwaitAutoCommit()
	d.Poll(100)
	d.Poll(100)
	d.AwaitAutoCommit()
	d.LogState("read")
}

func TestGroupStartOffsetMatchesKgo(t *testing.T) {
	kafkatest.Slow(t)
	tests := []struct {
		name    string
		before  []int64
		opts    []kgo.Opt
		program func(*rctest.Driver)
	}{
		{"committed offset", []int64{4}, nil, pollAndCommit},
		{"at the end without a commit", nil, []kgo.Opt{rctest.StartAtEnd, rcconsumer.CommitStartOffset(false)}, pollAndCommit},
		{"committed offset overrides ConsumeStartOffset", []int64{4}, []kgo.Opt{kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd())}, pollAndCommit},
		{"at an offset without a commit", nil, []kgo.Opt{kgo.ConsumeStartOffset(kgo.NewOffset().At(5))}, pollAndCommit},
		{"out-of-range commit resets to the start", []int64{100}, []kgo.Opt{kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), rctest.ManualCommit}, func(d *rctest.Driver) {
			d.Poll(3)
			d.LogState("from the start")
			d.LogCommitUncommitted()
			d.LogState("the commit rewinds")
		}},
		{"out-of-range commit resets to the end", []int64{100}, []kgo.Opt{kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd())}, func(d *rctest.Driver) {
			d.Poll(3)
		}},
		{"adjusted to an exact offset", []int64{4}, []kgo.Opt{rctest.AdjustOffsets(func(all map[string]map[int32]kgo.Offset) {
			all[rctest.Topic][0] = kgo.NewOffset().At(2)
		})}, pollAndCommit},
		{"adjusted relative to the commit", []int64{4}, []kgo.Opt{rctest.AdjustOffsets(func(all map[string]map[int32]kgo.Offset) {
			all[rctest.Topic][0] = all[rctest.Topic][0].Relative(-3)
		})}, pollAndCommit},
		{"adjusted to the start", []int64{4}, []kgo.Opt{rctest.AdjustOffsets(func(all map[string]map[int32]kgo.Offset) {
			all[rctest.Topic][0] = kgo.NewOffset().AtStart()
		})}, pollAndCommit},
		{"adjusted to have no epoch", []int64{4}, []kgo.Opt{rctest.AdjustOffsets(func(all map[string]map[int32]kgo.Offset) {
			all[rctest.Topic][0] = all[rctest.Topic][0].WithEpoch(-1)
		})}, pollAndCommit},
		{"seek on assignment", []int64{4}, []kgo.Opt{rctest.WithCallbacks(rctest.RebalanceCallbacks{Assigned: func(d *rctest.Driver, _ map[string][]int32) {
			d.SetOffsets(rctest.EpochOffsets(-1, 6))
		}})}, pollAndCommit},
		{"seek on assignment without a commit", nil, []kgo.Opt{rctest.WithCallbacks(rctest.RebalanceCallbacks{Assigned: func(d *rctest.Driver, _ map[string][]int32) {
			d.SetOffsets(rctest.EpochOffsets(-1, 6))
		}})}, pollAndCommit},
		{"seek on assignment to the committed offset", []int64{4}, []kgo.Opt{rctest.WithCallbacks(rctest.RebalanceCallbacks{Assigned: func(d *rctest.Driver, _ map[string][]int32) {
			d.SetOffsets(rctest.EpochOffsets(-1, 4))
		}})}, pollAndCommit},
		{"seek overrides AdjustFetchOffsetsFn", []int64{4}, []kgo.Opt{
			rctest.WithCallbacks(rctest.RebalanceCallbacks{Assigned: func(d *rctest.Driver, _ map[string][]int32) { d.SetOffsets(rctest.EpochOffsets(-1, 6)) }}),
			rctest.AdjustOffsets(func(all map[string]map[int32]kgo.Offset) { all[rctest.Topic][0] = kgo.NewOffset().At(1) }),
		}, pollAndCommit},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(9)...)
				if test.before != nil {
					rctest.RequireSameAsKgo(t, env, commitProgram(test.before...), rctest.ManualCommit)
				}
				rctest.RequireSameAsKgo(t, env, test.program, test.opts...)
			})
		})
	}
}

// kgo differs: it commits the seek target but never consumes the partition.
func TestSeekStartsPartitionWithoutStartOffset(t *testing.T) {
	rejected := func(env *rctest.Env) []kgo.Opt {
		env.FailOffsetFetch(kerr.TopicAuthorizationFailed, -1, 1)
		return nil
	}
	leftOut := func(*rctest.Env) []kgo.Opt {
		return []kgo.Opt{rctest.AdjustOffsets(func(all map[string]map[int32]kgo.Offset) { delete(all[rctest.Topic], 1) })}
	}
	for name, without := range map[string]func(*rctest.Env) []kgo.Opt{"OffsetFetch fails": rejected, "removed by AdjustFetchOffsetsFn": leftOut} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(3)...)
				env.Produce(rctest.Topic, 1, rctest.Values(9)...)
				c := env.JoinedConsumer(without(env)...)
				if name == "OffsetFetch fails" {
					err := rctest.PollError(t, c)
					require.EqualValues(t, 1, err.Partition)
					require.ErrorIs(t, err.Err, kerr.TopicAuthorizationFailed)
				}
				require.Equal(t, rctest.OffsetRange(0, 2), rctest.ReadOffsets(t, c, 3))
				rctest.RequireEmptyPoll(t, c, 10*time.Second)
				require.EqualValues(t, -1, env.Committed(1))
				c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {1: {Epoch: -1, Offset: 7}}})
				require.Equal(t, rctest.OffsetRange(7, 8), rctest.ReadOffsets(t, c, 2))
				rctest.RequireEmptyPoll(t, c, 10*time.Second)
				require.EqualValues(t, 9, env.Committed(1))
			})
		})
	}
}

func TestSeekOverridesInFlightOffsetFetch(t *testing.T) {
	for name, before := range map[string][]int64{"with a commit": {4}, "without": nil} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(9)...)
				if before != nil {
					rctest.RequireSameAsKgo(t, env, commitProgram(before...), rctest.ManualCommit)
				}
				delayOffsetFetch(env, 8*rctest.CommitInterval)
				rctest.RequireSameAsKgo(t, env, func(d *rctest.Driver) {
					d.SetOffsets(rctest.EpochOffsets(-1, 6))
					time.Sleep(8 * rctest.CommitInterval)
					pollAndCommit(d)
				}, rctest.ManualCommit)
			})
		})
	}
}

// UNSTABLE_OFFSET_COMMIT must not be treated as a missing commit. Sources:
// redpanda#6423, librdkafka#3265.
func TestUnstableOffsetCommitIsRetried(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(50)...)
		rctest.RequireSameAsKgo(t, env, commitProgram(42), rctest.ManualCommit)
		seen := env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Count: -1, Observe: true, When: func(req kmsg.Request) bool {
			return req.(*kmsg.OffsetFetchRequest).RequireStable
		}})
		for range 2 {
			env.FailOffsetFetch(kerr.UnstableOffsetCommit, 3)
			rctest.RequireSameAsKgo(t, env, func(d *rctest.Driver) {
				d.Poll(3)
				time.Sleep(10 * rctest.CommitInterval)
				pollAndCommit(d)
			}, rctest.ManualCommit)
		}
		require.GreaterOrEqual(t, seen.Hits(), 4)
	})
}

func TestAtCommittedWithoutCommitFailsUntilSeek(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(3)...)
		c := env.JoinedConsumer(kgo.ConsumeStartOffset(kgo.NewOffset().AtCommitted()))
		require.ErrorContains(t, rctest.PollError(t, c).Err, "no prior committed offset")
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
		rctest.Seek(c, 1)
		require.Equal(t, []int64{1, 2}, rctest.ReadOffsets(t, c, 2))
	})
}

func TestAdjustFetchOffsetsErrorIsReturnedAndRetried(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(9)...)
		start := kgo.NewOffset().At(3)
		var seen []kgo.Offset
		boom := errors.New("boom")
		c := env.JoinedConsumer(kgo.ConsumeStartOffset(start), kgo.AdjustFetchOffsetsFn(func(_ context.Context, all map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
			seen = append(seen, all[rctest.Topic][0])
			if len(seen) < 3 {
				return nil, boom
			}
			return all, nil
		}))
		var failures int
		for _, err := range c.PollFetches(rctest.NoWait).Errors() {
			var session *kgo.ErrGroupSession
			require.ErrorAs(t, err.Err, &session)
			require.ErrorIs(t, err.Err, boom)
			failures++
		}
		require.Equal(t, 2, failures)
		require.Equal(t, rctest.OffsetRange(3, 8), rctest.ReadOffsets(t, c, 6))
		require.Equal(t, []kgo.Offset{start, start, start}, seen)
	})
}

// No record follows the start, so no transaction of the application would commit it.
func TestSessionCommitsAnAdjustedStartInsideTheLog(t *testing.T) {
	for start, want := range map[int64]int64{3: 3, 9: -1} {
		t.Run(fmt.Sprint(start), func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "a", "b", "c")
				adjust := rctest.AdjustOffsets(func(starts map[string]map[int32]kgo.Offset) { starts[rctest.Topic][0] = rctest.Exactly(start) })
				s := newSession(env, adjust, kgo.ConsumeResetOffset(kgo.NoResetOffset()), rctest.Quiet())
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				for ctx.Err() == nil {
					require.Zero(t, s.PollFetches(ctx).NumRecords())
				}
				require.Equal(t, want, env.Committed(0))
			})
		})
	}
}
