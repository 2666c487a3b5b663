package rcconsumer_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// delayOffsetFetch delays every OffsetFetch response by d.
func delayOffsetFetch(env *testEnv, d time.Duration) {
	env.ControlKey(int16(kmsg.OffsetFetch), func(kmsg.Request) (kmsg.Response, error, bool) {
		env.KeepControl()
		env.SleepControl(func() {
			select {
			case <-time.After(d):
			case <-env.ended():
			}
		})
		return nil, nil, false
	})
}

// commitProgram returns a program that commits offsets[i] for partition i.
func commitProgram(offsets ...int64) func(*driver) {
	return func(d *driver) { d.commitSync(d.t.Context(), epochOffsets(-1, offsets...), d.logResult("before")) }
}

// pollAndCommit is a program that polls to the end of the log and waits for
// auto-commit.
func pollAndCommit(d *driver) {
	d.logState("begun")
	d.poll(3)
	d.logState("polled")
	d.awaitAutoCommit()
	d.poll(100)
	d.poll(100)
	d.awaitAutoCommit()
	d.logState("read")
}

func TestGroupStartOffsetMatchesKgo(t *testing.T) {
	tests := []struct {
		name    string
		before  []int64
		opts    []kgo.Opt
		program func(*driver)
	}{
		{"committed offset", []int64{4}, nil, pollAndCommit},
		{"at the end without a commit", nil, []kgo.Opt{kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd())}, pollAndCommit},
		{"committed offset overrides ConsumeStartOffset", []int64{4}, []kgo.Opt{kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd())}, pollAndCommit},
		{"at an offset without a commit", nil, []kgo.Opt{kgo.ConsumeStartOffset(kgo.NewOffset().At(5))}, pollAndCommit},
		{"out-of-range commit resets to the start", []int64{100}, []kgo.Opt{kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), manualCommit}, func(d *driver) {
			d.poll(3)
			d.logState("from the start")
			d.commitUncommitted()
			d.logState("the commit rewinds")
		}},
		{"out-of-range commit resets to the end", []int64{100}, []kgo.Opt{kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd())}, func(d *driver) {
			d.poll(3)
		}},
		{"adjusted to an exact offset", []int64{4}, []kgo.Opt{adjustOffsets(func(all map[string]map[int32]kgo.Offset) {
			all[topic][0] = kgo.NewOffset().At(2)
		})}, pollAndCommit},
		{"adjusted relative to the commit", []int64{4}, []kgo.Opt{adjustOffsets(func(all map[string]map[int32]kgo.Offset) {
			all[topic][0] = all[topic][0].Relative(-3)
		})}, pollAndCommit},
		{"adjusted to the start", []int64{4}, []kgo.Opt{adjustOffsets(func(all map[string]map[int32]kgo.Offset) {
			all[topic][0] = kgo.NewOffset().AtStart()
		})}, pollAndCommit},
		{"adjusted to have no epoch", []int64{4}, []kgo.Opt{adjustOffsets(func(all map[string]map[int32]kgo.Offset) {
			all[topic][0] = all[topic][0].WithEpoch(-1)
		})}, pollAndCommit},
		{"seek on assignment", []int64{4}, []kgo.Opt{withCallbacks(rebalanceCallbacks{assigned: func(d *driver, _ map[string][]int32) {
			d.SetOffsets(epochOffsets(-1, 6))
		}})}, pollAndCommit},
		{"seek on assignment without a commit", nil, []kgo.Opt{withCallbacks(rebalanceCallbacks{assigned: func(d *driver, _ map[string][]int32) {
			d.SetOffsets(epochOffsets(-1, 6))
		}})}, pollAndCommit},
		{"seek on assignment to the committed offset", []int64{4}, []kgo.Opt{withCallbacks(rebalanceCallbacks{assigned: func(d *driver, _ map[string][]int32) {
			d.SetOffsets(epochOffsets(-1, 4))
		}})}, pollAndCommit},
		{"seek overrides AdjustFetchOffsetsFn", []int64{4}, []kgo.Opt{
			withCallbacks(rebalanceCallbacks{assigned: func(d *driver, _ map[string][]int32) { d.SetOffsets(epochOffsets(-1, 6)) }}),
			adjustOffsets(func(all map[string]map[int32]kgo.Offset) { all[topic][0] = kgo.NewOffset().At(1) }),
		}, pollAndCommit},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.produce(topic, 0, values(9)...)
				if test.before != nil {
					requireSameAsKgo(t, env, commitProgram(test.before...), manualCommit)
				}
				requireSameAsKgo(t, env, test.program, test.opts...)
			})
		})
	}
}

// kgo differs: it commits the seek target but never consumes the partition.
func TestSeekStartsPartitionWithoutStartOffset(t *testing.T) {
	rejected := func(env *testEnv) []kgo.Opt {
		env.failOffsetFetch(kerr.TopicAuthorizationFailed, -1, 1)
		return nil
	}
	leftOut := func(*testEnv) []kgo.Opt {
		return []kgo.Opt{adjustOffsets(func(all map[string]map[int32]kgo.Offset) { delete(all[topic], 1) })}
	}
	for name, without := range map[string]func(*testEnv) []kgo.Opt{"OffsetFetch fails": rejected, "removed by AdjustFetchOffsetsFn": leftOut} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
				env.produce(topic, 0, values(3)...)
				env.produce(topic, 1, values(9)...)
				c := env.joinedConsumer(without(env)...)
				if name == "OffsetFetch fails" {
					err := pollError(t, c)
					require.EqualValues(t, 1, err.Partition)
					require.ErrorIs(t, err.Err, kerr.TopicAuthorizationFailed)
				}
				require.Equal(t, offsetRange(0, 2), readOffsets(t, c, 3))
				requireEmptyPoll(t, c, 10*time.Second)
				require.EqualValues(t, -1, env.committed(1))
				c.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {1: {Epoch: -1, Offset: 7}}})
				require.Equal(t, offsetRange(7, 8), readOffsets(t, c, 2))
				requireEmptyPoll(t, c, 10*time.Second)
				require.EqualValues(t, 9, env.committed(1))
			})
		})
	}
}

func TestSeekOverridesInFlightOffsetFetch(t *testing.T) {
	for name, before := range map[string][]int64{"with a commit": {4}, "without": nil} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.produce(topic, 0, values(9)...)
				if before != nil {
					requireSameAsKgo(t, env, commitProgram(before...), manualCommit)
				}
				delayOffsetFetch(env, 8*commitInterval)
				requireSameAsKgo(t, env, func(d *driver) {
					d.SetOffsets(epochOffsets(-1, 6))
					time.Sleep(8 * commitInterval)
					pollAndCommit(d)
				}, manualCommit)
			})
		})
	}
}

// UNSTABLE_OFFSET_COMMIT must not be treated as a missing commit. Sources:
// redpanda#6423, librdkafka#3265.
func TestUnstableOffsetCommitIsRetried(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(50)...)
		requireSameAsKgo(t, env, commitProgram(42), manualCommit)
		seen := env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Count: -1, Observe: true, When: func(req kmsg.Request) bool {
			return req.(*kmsg.OffsetFetchRequest).RequireStable
		}})
		for range 2 {
			env.failOffsetFetch(kerr.UnstableOffsetCommit, 3)
			requireSameAsKgo(t, env, func(d *driver) {
				d.poll(3)
				time.Sleep(10 * commitInterval)
				pollAndCommit(d)
			}, manualCommit)
		}
		require.GreaterOrEqual(t, seen.Hits(), 4)
	})
}

func TestAtCommittedWithoutCommitFailsUntilSeek(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(3)...)
		c := env.joinedConsumer(kgo.ConsumeStartOffset(kgo.NewOffset().AtCommitted()))
		require.ErrorContains(t, pollError(t, c).Err, "no prior committed offset")
		requireEmptyPoll(t, c, 10*time.Second)
		seek(c, 1)
		require.Equal(t, []int64{1, 2}, readOffsets(t, c, 2))
	})
}

func TestAdjustFetchOffsetsErrorIsReturnedAndRetried(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(9)...)
		start := kgo.NewOffset().At(3)
		var seen []kgo.Offset
		boom := errors.New("boom")
		c := env.joinedConsumer(kgo.ConsumeStartOffset(start), kgo.AdjustFetchOffsetsFn(func(_ context.Context, all map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
			if seen = append(seen, all[topic][0]); len(seen) < 3 {
				return nil, boom
			}
			return all, nil
		}))
		var failures int
		for _, err := range c.PollFetches(noWait).Errors() {
			var session *kgo.ErrGroupSession
			require.ErrorAs(t, err.Err, &session)
			require.ErrorIs(t, err.Err, boom)
			failures++
		}
		require.Equal(t, 2, failures)
		require.Equal(t, offsetRange(3, 8), readOffsets(t, c, 6))
		require.Equal(t, []kgo.Offset{start, start, start}, seen)
	})
}
