package rcconsumer

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

type customDecompressor struct{}

func (customDecompressor) Decompress(src []byte, _ kgo.CompressionCodecType) ([]byte, error) {
	return src, nil
}

type slicePool struct{}

func (slicePool) GetRecords(int) []kgo.Record { return nil }
func (slicePool) PutRecords([]kgo.Record)     {}

// Every option has a non-default value, because reading an option as the wrong
// type silently yields zero.
func TestOptionValuesAreRead(t *testing.T) {
	partitions := map[string]map[int32]kgo.Offset{"p": {3: kgo.NewOffset().At(7)}}
	logger := kgo.BasicLogger(nil, kgo.LogLevelNone, nil)
	cfg, err := readConfig([]kgo.Opt{
		kgo.ConsumeTopics("a"), kgo.ConsumePartitions(partitions),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd().Relative(-2)),
		kgo.KeepControlRecords(), kgo.KeepRetryableFetchErrors(), kgo.DisableFetchCRCValidation(),
		kgo.FetchMaxWait(123 * time.Millisecond), kgo.FetchMinBytes(11), kgo.FetchMaxBytes(1234567), kgo.FetchMaxPartitionBytes(12345),
		kgo.MaxConcurrentFetches(4), kgo.MaxDecompressBatchBytes(54321), kgo.WithDecompressor(customDecompressor{}),
		kgo.WithPools(slicePool{}), kgo.MetadataMaxAge(77 * time.Second),
		kgo.RetryBackoffFn(func(int) time.Duration { return 42 }), kgo.RequestTimeoutOverhead(33 * time.Second), kgo.WithLogger(logger),
		ReadUncommitted(), BufferBytes(99), ReturnOnProgress(), OnAnomalyDo(AnomalyFail),
	})
	require.NoError(t, err)
	require.Equal(t, []string{"a"}, cfg.topics)
	require.Equal(t, partitions, cfg.partitions)
	require.Equal(t, kgoopt.Offset{At: kgoopt.AtEnd, Epoch: -1}, cfg.start)
	require.Equal(t, kgoopt.Offset{At: kgoopt.AtEnd, Relative: -2, Epoch: -1}, cfg.reset)
	require.True(t, cfg.readUncommitted)
	require.True(t, cfg.keepControl)
	require.True(t, cfg.keepRetryable)
	require.True(t, cfg.skipCRC)
	require.Equal(t, 123*time.Millisecond, cfg.maxWait)
	require.Equal(t, []int32{11, 1234567, 12345}, []int32{cfg.minBytes, cfg.limits.Response, cfg.limits.Partition})
	require.Equal(t, 4, cfg.maxConcurrent)
	require.Equal(t, 54321, cfg.maxDecompressed)
	require.Equal(t, customDecompressor{}, cfg.decompressor)
	require.Equal(t, []kgo.Pool{slicePool{}}, cfg.pools)
	require.Equal(t, 77*time.Second, cfg.metadataMaxAge)
	require.Equal(t, time.Duration(42), cfg.backoff(1))
	require.Equal(t, 33*time.Second, cfg.requestTimeout)
	require.Equal(t, logger, unwrapped(cfg.logger))
	require.Equal(t, int64(99), cfg.bufferBytes)
	require.True(t, cfg.returnOnProgress)
	require.Equal(t, AnomalyFail, cfg.anomalyPolicy)
	require.Empty(t, cfg.kgoHooks)
}

func TestGroupAndRoutingOptionsAreRead(t *testing.T) {
	adjusted := false
	cfg, err := readConfig([]kgo.Opt{
		kgo.ConsumerGroup("g"), kgo.ConsumeTopics("a"), kgo.ConsumeRegex(), kgo.ConsumeExcludeTopics("b"),
		kgo.AutoCommitInterval(11 * time.Second), kgo.BlockRebalanceOnPoll(), kgo.RebalanceTimeout(22 * time.Second), kgo.AutoCommitMarks(),
		kgo.AdjustFetchOffsetsFn(func(context.Context, map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
			adjusted = true
			return nil, nil
		}),
		kgo.DisableFetchSessions(), kgo.Rack("r"), kgo.RecheckPreferredReplicaInterval(33 * time.Second),
		kgo.ConsiderMissingTopicDeletedAfter(44 * time.Second), kgo.AllowAutoTopicCreation(), kgo.ConsumeStartOffset(kgo.NewOffset().At(5)),
	})
	require.NoError(t, err)
	require.Equal(t, "g", cfg.group)
	require.True(t, cfg.regex)
	require.Equal(t, []string{"b"}, cfg.excluded)
	require.Equal(t, 11*time.Second, cfg.commitInterval)
	require.True(t, cfg.blockOnPoll)
	require.Equal(t, 22*time.Second, cfg.rebalanceTimeout)
	require.Equal(t, commitMarks, cfg.commitMode)
	_, _ = cfg.adjust(t.Context(), nil)
	require.True(t, adjusted)
	require.True(t, cfg.noSessions)
	require.Equal(t, "r", cfg.rack)
	require.Equal(t, 33*time.Second, cfg.replicaRecheck)
	require.Equal(t, 44*time.Second, cfg.missingAfter)
	require.True(t, cfg.autoCreate)
	require.Equal(t, kgo.NewOffset().At(5), cfg.rawStart)
	for mode, opts := range map[commitMode][]kgo.Opt{
		commitPlain: nil, commitGreedy: {kgo.GreedyAutoCommit()}, commitManual: {kgo.DisableAutoCommit()},
		commitMarksManual: {kgo.AutoCommitMarks(), kgo.TransactionalID("x")}, commitTransactional: {kgo.TransactionalID("x")},
	} {
		cfg, err := readConfig(append(opts, kgo.ConsumerGroup("g")))
		require.NoError(t, err)
		require.Equal(t, mode, cfg.commitMode)
	}
}

// unwrapped returns the logger inside kgo's wrapper, if there is one.
func unwrapped(l kgo.Logger) kgo.Logger {
	if w, ok := l.(interface{ Unwrap() kgo.Logger }); ok {
		return w.Unwrap()
	}
	return l
}

func TestPatternsAreCompiled(t *testing.T) {
	cfg, err := readConfig([]kgo.Opt{kgo.ConsumeRegex(), kgo.ConsumeTopics("^a"), kgo.ConsumeExcludeTopics("b$")})
	require.NoError(t, err)
	for name, want := range map[string]bool{"a": true, "ax": true, "ab": false, "xa": false} {
		require.Equal(t, want, cfg.matches(name), name)
	}
	_, err = readConfig([]kgo.Opt{kgo.ConsumeRegex(), kgo.ConsumeTopics("(")})
	require.Error(t, err)
}

func TestDefaultConfig(t *testing.T) {
	cfg, err := readConfig(nil)
	require.NoError(t, err)
	require.False(t, cfg.readUncommitted)
	require.Equal(t, 500*time.Millisecond, cfg.maxWait)
	require.Equal(t, int64(DefaultBufferBytes), cfg.bufferBytes)
	require.Equal(t, kgoopt.Offset{At: kgoopt.AtStart, Epoch: -1}, cfg.start)
	require.Equal(t, kgoopt.Offset{At: kgoopt.AtRewind, Lookback: time.Minute, Epoch: -1}, cfg.reset)
	require.Nil(t, cfg.decompressor, "the built-in codecs")
	require.Equal(t, []int32{1, 50 << 20, 1 << 20}, []int32{cfg.minBytes, cfg.limits.Response, cfg.limits.Partition})
	require.Equal(t, -1, cfg.maxConcurrent)
	require.Equal(t, 1<<30, cfg.maxDecompressed)
	require.Equal(t, 5*time.Minute, cfg.metadataMaxAge)
	require.Equal(t, 10*time.Second, cfg.requestTimeout)
	require.NotNil(t, cfg.backoff)
	cfg, err = readConfig([]kgo.Opt{kgo.WithDecompressor(kgo.DefaultDecompressor())})
	require.NoError(t, err)
	require.Nil(t, cfg.decompressor, "kgo's default selects the built-in codecs")
	cfg, err = readConfig([]kgo.Opt{ReadUncommitted(), kgo.FetchIsolationLevel(kgo.ReadCommitted())})
	require.NoError(t, err)
	require.False(t, cfg.readUncommitted, "the last option wins")
}
