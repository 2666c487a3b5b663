//go:build unix

package rcworker_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcworker"
)

func TestRealCompactedDeadLetterTopicGetsNoLetter(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{})
	input := c.Topic(t, kafkatest.TopicConfig{})
	dead := c.Topic(t, kafkatest.TopicConfig{Config: map[string]string{"cleanup.policy": "compact"}})
	c.Produce(t, input, 0, kafkatest.Batch{Records: []kafkatest.Record{{Key: []byte("key"), Value: []byte("bad")}}})
	w, err := rcworker.New(rcworker.Config{Handle: rejectRecord, Retries: -1, DeadLetterTopic: dead},
		append(c.Options(), kgo.ConsumerGroup(input), kgo.ConsumeTopics(input))...)
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), kafkatest.Timeout)
	defer cancel()
	require.ErrorContains(t, w.Run(ctx), "is compacted")
	require.Empty(t, readAll(t, c, dead))
}

// The shortest setting is a minute.
func TestRealReplayRefusesLettersAfterItsCommitHasExpired(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Private: true, Settings: map[string]string{"offsets.retention.minutes": "1", "offsets.retention.check.interval.ms": "1000"}})
	const letterCount = 100
	var calls atomic.Int32
	ways := map[string]rcworker.Config{
		"handler": {Handle: func(context.Context, *kgo.Record) error {
			calls.Add(1)
			return nil
		}},
		"transform": {Transform: func(context.Context, *kgo.Record) ([]*kgo.Record, error) {
			calls.Add(1)
			return nil, nil
		}},
	}
	replay := func(group string) error {
		opts := append(c.Options(), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic))
		if ways[group].Transform != nil {
			opts = append(opts, kgo.TransactionalID(group))
		}
		_, err := rcworker.Replay(t.Context(), ways[group], allWaiting, opts...)
		return err
	}
	for group, cfg := range ways {
		cfg.DeadLetterTopic = c.Topic(t, kafkatest.TopicConfig{})
		ways[group] = cfg
		var letters []*kgo.Record
		for offset := range letterCount {
			letters = append(letters, letterOf(group, 0, offset))
			letters[offset].Topic = cfg.DeadLetterTopic
		}
		require.NoError(t, c.Client(t).ProduceSync(t.Context(), letters...).FirstErr())
		require.NoError(t, replay(group))
		require.EqualValues(t, letterCount, replayedOffsets(t.Context(), c, group, cfg.DeadLetterTopic))
	}

	for group, cfg := range ways {
		kafkatest.WaitWithTimeout(t, 3*time.Minute, "the expiry", func(ctx context.Context) (string, bool) {
			return "", replayedOffsets(ctx, c, group, cfg.DeadLetterTopic) <= 0
		})
		require.ErrorContains(t, replay(group), "older than 1m0s")
	}
	require.EqualValues(t, len(ways)*letterCount, calls.Load())
}
