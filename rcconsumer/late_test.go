package rcconsumer_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// blockFirst delays kfake's first response for an API until release is called.
// The channel is closed when the request arrives.
func (env *testEnv) blockFirst(key kmsg.Key) (requested <-chan struct{}, release func()) {
	began, held := make(chan struct{}), make(chan struct{})
	var nth atomic.Int32
	env.ControlKey(int16(key), func(kmsg.Request) (kmsg.Response, error, bool) {
		env.KeepControl()
		if nth.Add(1) > 1 {
			return nil, nil, false
		}
		close(began)
		env.SleepControl(func() {
			select {
			case <-held:
			case <-env.done:
			}
		})
		env.KeepControl()
		return nil, nil, false
	})
	return began, func() { close(held) }
}

// waitForSignal waits up to testTimeout to receive from signal.
func waitForSignal(t *testing.T, desc string, signal <-chan struct{}) {
	t.Helper()
	select {
	case <-signal:
	case <-time.After(testTimeout):
		require.Fail(t, "timed out", desc)
	}
}

// Source: KAFKA-7703, where a stale ListOffsets response overwrote a newer
// position.
func TestLatestOffsetLookupWins(t *testing.T) {
	for name, inOrder := range map[string]bool{"responses in order": true, "responses out of order": false} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 2, 1, func(t *testing.T, env *testEnv) {
				env.produceLabelled(topic, 0, 0, 4)
				requested, release := env.blockFirst(kmsg.ListOffsets)
				c := env.consumer(startFrom(kgo.NewOffset().AtStart()), kgo.MetadataMaxAge(time.Second))
				waitForSignal(t, "the first ListOffsets request", requested)
				// A broker handles these requests in order, so the second must go to a
				// different leader.
				require.NoError(t, env.MoveTopicPartition(topic, 0, 1))
				remove(c)
				c.AddConsumePartitions(partition0At(kgo.NewOffset().AtEnd().Relative(-2)))
				if inOrder {
					release()
				}
				require.Equal(t, offsetRange(2, 3), readOffsets(t, c, 2))
				if !inOrder {
					release()
				}
				requireEmptyPoll(t, c, 5*time.Second)
				require.Equal(t, int64(4), position(c).Next)
			})
		})
	}
}

// A late ListOffsets response must neither change the position nor fire
// OnOffsetReset.
func TestOffsetLookupForRemovedPartitionIsIgnored(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produceLabelled(topic, 0, 0, 4)
		requested, release := env.blockFirst(kmsg.ListOffsets)
		var resets resetHook
		c := env.consumer(startAt(7), rcconsumer.WithHooks(&resets))
		waitForSignal(t, "the ListOffsets request for the reset", requested)
		purge(c)
		c.AddConsumePartitions(partition0At(exactly(1)))
		require.Equal(t, offsetRange(1, 3), readOffsets(t, c, 3))
		release()
		requireEmptyPoll(t, c, 5*time.Second)
		require.Equal(t, int64(4), position(c).Next)
		require.Empty(t, resets.all())
	})
}

func TestInFlightMetadataDoesNotRestorePurgedTopic(t *testing.T) {
	for name, code := range map[string]int16{"success": 0, "error": kerr.TopicAuthorizationFailed.Code} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				requested, hold := make(chan struct{}), make(chan struct{})
				var named atomic.Int32
				env.ControlKey(int16(kmsg.Metadata), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
					env.KeepControl()
					req := kreq.(*kmsg.MetadataRequest)
					if len(req.Topics) == 0 || named.Add(1) > 1 {
						return nil, nil, false
					}
					close(requested)
					env.SleepControl(func() {
						select {
						case <-hold:
						case <-env.done:
						}
					})
					env.KeepControl()
					resp := env.metadataResponse(kreq, env.topicID, [2]int32{0, 0})
					resp.Topics[0].ErrorCode = code
					return resp, nil, true
				})
				c := env.consumer(kgo.ConsumeTopics(topic), kgo.MetadataMaxAge(time.Second))
				waitForSignal(t, "the request", requested)
				purge(c)
				close(hold)
				env.requireUnassigned(t, c)
				require.Equal(t, int32(1), named.Load(), "the purged topic must not be requested again")
			})
		})
	}
}

// An unauthorized topic must not look empty. Polls return the error at the same
// rate as kgo until access is granted.
func TestPersistentTopicErrorIsReturnedPeriodically(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		var allowed atomic.Bool
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			resp := env.metadataResponse(req, env.topicID, [2]int32{0, 0})
			if !allowed.Load() {
				resp.Topics[0].ErrorCode = kerr.TopicAuthorizationFailed.Code
			}
			return resp
		})
		c := env.consumer(kgo.ConsumeTopics(topic))
		began := time.Now()
		for range 10 {
			require.ErrorIs(t, pollError(t, c).Err, kerr.TopicAuthorizationFailed)
		}
		per := time.Since(began) / 9
		require.GreaterOrEqual(t, per, 5*time.Second)
		require.LessOrEqual(t, per, 10*time.Second)

		allowed.Store(true)
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		requireEmptyPoll(t, c, time.Minute)
	})
}

// Purging a topic clears its pending error and the rate limit on its errors.
func TestTopicErrorIsReturnedAgainAfterReAdd(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		var requested atomic.Int32
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			resp := env.metadataResponse(req, env.topicID, [2]int32{0, 0})
			if len(req.Topics) > 0 {
				requested.Add(1)
			}
			resp.Topics[0].ErrorCode = kerr.TopicAuthorizationFailed.Code
			return resp
		})
		c := env.consumer(kgo.ConsumeTopics(topic))
		require.ErrorIs(t, pollError(t, c).Err, kerr.TopicAuthorizationFailed)
		requireEmptyPoll(t, c, 4*time.Second)
		purge(c)
		c.AddConsumeTopics(topic)
		require.ErrorIs(t, pollError(t, c).Err, kerr.TopicAuthorizationFailed)
		requireEmptyPoll(t, c, 4*time.Second)

		purge(c)
		before := requested.Load()
		c.AddConsumeTopics(topic)
		eventually(t, "the error", func() bool { return requested.Load() > before })
		time.Sleep(time.Second)
		purge(c) // discards the pending error
		requireEmptyPoll(t, c, time.Minute)
	})
}
