package rcworker_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

// These tests check that no replay passes a waiting letter in silence. They run on kfake and on real Kafka.

// letterTopic is a dead-letter topic and the group that writes to it.
type letterTopic struct {
	*fixture
	name, group string
	written     int
}

func withLetterTopic(t *testing.T, config kafkatest.TopicConfig, test func(*testing.T, *letterTopic)) {
	t.Parallel()
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		test(t, &letterTopic{fixture: &fixture{c, t}, name: c.Topic(t, config), group: kafkatest.Name(t)})
	})
}

// letters returns a letter from each original topic. Their original offsets count up from 0.
func (l *letterTopic) letters(age time.Duration, topics ...string) (letters []*kgo.Record) {
	for _, original := range topics {
		letter := letterOf(l.group, 0, l.written)
		letter.Topic = l.name
		letter.Timestamp = time.Now().Add(-age)
		letter.Headers[0].Value = []byte(original)
		letters = append(letters, letter)
		l.written++
	}
	return letters
}

func (l *letterTopic) commit(offset int64) {
	var offsets kadm.Offsets
	offsets.AddOffset(l.name, 0, offset, -1)
	require.NoError(l.t, l.Admin().CommitAllOffsets(l.t.Context(), l.group+".replay", offsets))
}

type replayResult struct {
	stats    rcworker.ReplayStats
	err      error
	handled  []int64 // original offsets
	warnings string
}

// replay adds a handler that succeeds, unless cfg has one.
func (l *letterTopic) replay(cfg rcworker.Config, since time.Time, opts ...kgo.Opt) replayResult {
	var j journal
	cfg.DeadLetterTopic = l.name
	if cfg.BatchSize > 0 {
		cfg.HandleBatch = func(ctx context.Context, records []*kgo.Record) error {
			for _, r := range records {
				_ = j.handle(ctx, r)
			}
			return nil
		}
	} else if cfg.Handle == nil {
		cfg.Handle = j.handle
	}
	var log syncLog
	own := []kgo.Opt{
		kgo.ConsumerGroup(l.group), kgo.HeartbeatInterval(500 * time.Millisecond),
		rcconsumer.WithSlog(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))),
	}
	ctx, cancel := context.WithTimeout(l.t.Context(), time.Minute)
	defer cancel()
	stats, err := rcworker.Replay(ctx, cfg, since, slices.Concat(l.Options(), own, opts)...)
	assert.NoError(l.t, ctx.Err(), "the replay must end by itself")
	return replayResult{stats, err, j.of(0), log.String()}
}

func (r replayResult) require(t *testing.T, stats rcworker.ReplayStats, handled ...int64) {
	t.Helper()
	require.NoError(t, r.err, r.warnings)
	require.Equal(t, stats, r.stats)
	require.ElementsMatch(t, handled, r.handled)
}

func TestRewindCommandQuotesTheGroup(t *testing.T) {
	withLetterTopic(t, kafkatest.TopicConfig{}, func(t *testing.T, l *letterTopic) {
		l.group += " $(eu)"
		l.write(l.letters(time.Hour, topic)[0])
		result := l.replay(rcworker.Config{}, time.Now().Add(-time.Minute))
		require.Contains(t, result.warnings, "--group '"+l.group+".replay' ")
	})
}

func TestReplayReportsPassedAndExpiredOffsets(t *testing.T) {
	kafkatest.Slow(t)
	const noCommit = -1
	// Offsets 0 to 2 are three days old, and 3 to 5 an hour.
	for name, test := range map[string]struct {
		commit, logStart int64
		age              time.Duration // 0 for the zero time
		handled, passed  int64
		expired          bool
		warning          string
	}{
		"all from the log start":      {commit: noCommit, logStart: 1, handled: 5},
		"all from the commit":         {commit: 2, handled: 4},
		"time passes nothing":         {commit: 3, age: 24 * time.Hour, handled: 3},
		"time after the commit":       {commit: 2, age: 24 * time.Hour, handled: 3, passed: 1, warning: "first_offset=2 end_offset=3"},
		"time after all letters":      {commit: noCommit, logStart: 1, age: time.Minute, passed: 5, warning: "first_offset=1 end_offset=6"},
		"one has expired":             {commit: 1, logStart: 2, handled: 4, expired: true, warning: "first_offset=1 end_offset=2"},
		"all have expired":            {commit: 1, logStart: 6, expired: true, warning: "first_offset=1 end_offset=6"},
		"expired since the time":      {commit: 1, logStart: 4, age: 24 * time.Hour, handled: 2, expired: true, warning: "first_offset=1 end_offset=4"},
		"all expired, despite a time": {commit: 1, logStart: 6, age: 24 * time.Hour, expired: true, warning: "first_offset=1 end_offset=6"},
		"expired before the time":     {commit: 0, logStart: 2, age: 24 * time.Hour, handled: 3, passed: 1, warning: "first_offset=2 end_offset=3"},
	} {
		t.Run(name, func(t *testing.T) {
			withLetterTopic(t, kafkatest.TopicConfig{}, func(t *testing.T, l *letterTopic) {
				for _, letter := range append(l.letters(72*time.Hour, topic, topic, topic), l.letters(time.Hour, topic, topic, topic)...) {
					l.write(letter)
				}
				if test.commit != noCommit {
					l.commit(test.commit)
				}
				l.DeleteRecords(t, l.name, 0, test.logStart)
				since := allWaiting
				if test.age > 0 {
					since = time.Now().Add(-test.age)
				}

				got := l.replay(rcworker.Config{}, since)
				if test.expired {
					require.ErrorContains(t, got.err, "deleted before")
					got.err = nil
				}
				got.require(t, rcworker.ReplayStats{Handled: test.handled, PassedOffsets: test.passed}, upTo(6)[6-test.handled:]...)
				require.Contains(t, got.warnings, test.warning)
				require.Equal(t, test.passed > 0, strings.Contains(got.warnings, `msg="the replay`), got.warnings)
				l.replay(rcworker.Config{}, allWaiting).require(t, rcworker.ReplayStats{})
			})
		})
	}
}

// A transform writes its letters in transactions.
func TestReplayLeavesNoMarkerToExpire(t *testing.T) {
	withLetterTopic(t, kafkatest.TopicConfig{}, func(t *testing.T, l *letterTopic) {
		producer := l.Client(t, kgo.TransactionalID(l.group))
		for _, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
			require.NoError(t, producer.BeginTransaction())
			require.NoError(t, producer.ProduceSync(t.Context(), l.letters(0, topic, "refunds")...).FirstErr())
			require.NoError(t, producer.EndTransaction(t.Context(), end))
		}
		l.WaitLSO(t, l.name, 0, 6)
		l.replay(rcworker.Config{}, allWaiting, kgo.ConsumeTopics(topic)).require(t, rcworker.ReplayStats{Handled: 1, OtherTopics: 1}, 0)
		l.DeleteRecords(t, l.name, 0, 6)
		l.replay(rcworker.Config{}, allWaiting).require(t, rcworker.ReplayStats{Handled: 1}, 1)
	})
}

func TestReplayKeepsTheLettersOfOtherTopics(t *testing.T) {
	byName := []kgo.Opt{kgo.ConsumeTopics(topic)}
	ownKey := func(r *kgo.Record) []byte {
		assert.Equal(t, topic, r.Topic)
		return r.Key
	}
	for name, test := range map[string]struct {
		cfg          rcworker.Config
		subscription []kgo.Opt
	}{
		"name":      {subscription: byName},
		"pattern":   {subscription: []kgo.Opt{kgo.ConsumeRegex(), kgo.ConsumeTopics("^ord.*s$")}},
		"exclusion": {subscription: []kgo.Opt{kgo.ConsumeRegex(), kgo.ConsumeTopics("s$"), kgo.ConsumeExcludeTopics("^ref")}},
		"Key":       {rcworker.Config{Concurrency: 4, Key: ownKey}, byName},
		"batches":   {rcworker.Config{BatchSize: 3, MixPartitions: true}, byName},
	} {
		t.Run(name, func(t *testing.T) {
			withLetterTopic(t, kafkatest.TopicConfig{}, func(t *testing.T, l *letterTopic) {
				letters := l.letters(72*time.Hour, topic, "refunds", topic, "refunds", "refunds")
				letters[1].Value = []byte("value")
				letters[4].Headers[4].Value = []byte("shipping")
				l.write(letters...)
				got := l.replay(test.cfg, allWaiting, test.subscription...)
				got.require(t, rcworker.ReplayStats{Handled: 2, OtherTopics: 2, OtherGroups: 1}, 0, 2)
				require.Equal(t, 1, strings.Count(got.warnings, "topic=refunds"), got.warnings)

				content := func(r *kgo.Record) string { return fmt.Sprintf("%q %q %q", r.Key, r.Value, r.Headers) }
				var appended []string
				for _, r := range readAll(t, l.Cluster, l.name)[len(letters):] {
					require.WithinDuration(t, time.Now(), r.Timestamp, time.Hour)
					appended = append(appended, content(r))
				}
				require.ElementsMatch(t, []string{content(letters[1]), content(letters[3])}, appended)
				l.replay(rcworker.Config{}, allWaiting, kgo.ConsumeTopics("refunds")).require(t, rcworker.ReplayStats{Handled: 2}, 1, 3)
			})
		})
	}
}

func TestReplayWithATimeKeepsTheLaterLettersOfOtherTopics(t *testing.T) {
	withLetterTopic(t, kafkatest.TopicConfig{}, func(t *testing.T, l *letterTopic) {
		for _, letter := range append(l.letters(72*time.Hour, topic, "refunds"), l.letters(time.Hour, topic, "refunds")...) {
			l.write(letter)
		}
		since := time.Now().Add(-24 * time.Hour)
		got := l.replay(rcworker.Config{}, since, kgo.ConsumeTopics(topic))
		got.require(t, rcworker.ReplayStats{Handled: 1, OtherTopics: 1, PassedOffsets: 2}, 2)
		require.Contains(t, got.warnings, "original_topic=refunds")
		require.Contains(t, got.warnings, "gives up the group's letters from all topics")
		l.replay(rcworker.Config{}, since, kgo.ConsumeTopics("refunds")).require(t, rcworker.ReplayStats{Handled: 1}, 3)
	})
}

func TestReplayWithoutASubscriptionHandlesAllTopics(t *testing.T) {
	withLetterTopic(t, kafkatest.TopicConfig{}, func(t *testing.T, l *letterTopic) {
		l.write(l.letters(0, topic, "refunds")...)
		got := l.replay(rcworker.Config{}, allWaiting)
		got.require(t, rcworker.ReplayStats{Handled: 2}, 0, 1)
		require.NotContains(t, got.warnings, "original_topic")
	})
}

func TestReplayCountsEachKindOfLetterOnce(t *testing.T) {
	withLetterTopic(t, kafkatest.TopicConfig{}, func(t *testing.T, l *letterTopic) {
		letters := l.letters(0, topic, "refunds", "refunds", "refunds")
		letters[2].Headers = letters[2].Headers[:3] // it may be another group's
		letters[3].Headers = nil
		l.write(letters...)
		got := l.replay(rcworker.Config{Handle: rejectAll}, allWaiting, kgo.ConsumeTopics(topic))
		require.ErrorContains(t, got.err, "no group were passed: 2")
		require.Equal(t, rcworker.ReplayStats{DeadLettered: 1, OtherTopics: 1, Unknown: 2}, got.stats)
		l.replay(rcworker.Config{}, allWaiting).require(t, rcworker.ReplayStats{Handled: 2}, 0, 1)
	})
}

func TestReplayStopsAtALetterThatItCannotAppend(t *testing.T) {
	for name, cfg := range map[string]rcworker.Config{"records": {Concurrency: 4}, "batches": {BatchSize: 10}} {
		t.Run(name, func(t *testing.T) {
			withLetterTopic(t, kafkatest.TopicConfig{Config: map[string]string{"max.message.bytes": "2000"}}, func(t *testing.T, l *letterTopic) {
				letters := l.letters(0, topic, "refunds", topic)
				letters[1].Value = make([]byte, 4000) // it fits only when compressed
				l.write(letters...)
				got := l.replay(cfg, allWaiting, kgo.ConsumeTopics(topic), kgo.ProducerBatchCompression(kgo.NoCompression()))
				require.ErrorContains(t, got.err, "MESSAGE_TOO_LARGE")
				require.Zero(t, got.stats.OtherTopics)

				got = l.replay(cfg, allWaiting, kgo.ConsumeTopics("refunds"))
				require.NoError(t, got.err)
				require.Equal(t, []int64{1}, got.handled)
			})
		})
	}
}

func TestReplaysOfTwoTopicsAtOnceEndAndLoseNothing(t *testing.T) {
	withLetterTopic(t, kafkatest.TopicConfig{Partitions: 3}, func(t *testing.T, l *letterTopic) {
		topics := []string{topic, "refunds"}
		letters := l.letters(0, slices.Repeat(topics, 60)...)
		for i, letter := range letters {
			letter.Partition = int32(i % 3)
		}
		l.write(letters...)
		var j journal
		replay := func(own string) {
			cfg := rcworker.Config{Handle: j.after(func(ctx context.Context, r *kgo.Record) error {
				assert.Equal(t, own, r.Topic)
				return work(ctx, 25*time.Millisecond) // long enough for a rebalance
			})}
			assert.NoError(t, l.replay(cfg, allWaiting, kgo.ConsumeTopics(own)).err)
		}
		var replays sync.WaitGroup
		for _, own := range topics {
			replays.Go(func() { replay(own) })
		}
		replays.Wait()
		for _, own := range topics { // for the letters that the other one has appended
			replay(own)
		}
		require.ElementsMatch(t, upTo(120), j.of(0))
	})
}
