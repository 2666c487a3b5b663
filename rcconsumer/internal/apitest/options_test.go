package apitest

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func groupOpts(opts ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{kgo.ConsumerGroup("g"), kgo.ConsumeTopics("x")}, opts...)
}

func TestNewRejectsUnsupportedOptions(t *testing.T) {
	tests := []struct {
		name string
		opts []kgo.Opt
	}{
		{"rcconsumer.OnPartitionsAssigned", groupOpts(kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) {}))},
		{"rcconsumer.OnPartitionsRevoked", groupOpts(kgo.OnPartitionsRevoked(func(context.Context, *kgo.Client, map[string][]int32) {}))},
		{"rcconsumer.OnPartitionsLost", groupOpts(kgo.OnPartitionsLost(func(context.Context, *kgo.Client, map[string][]int32) {}))},
		{"rcconsumer.OnPartitionsCallbackBlocked", groupOpts(kgo.OnPartitionsCallbackBlocked(func(context.Context, *kgo.Client) {}))},
		{"rcconsumer.OnOffsetsFetched", groupOpts(kgo.OnOffsetsFetched(func(context.Context, *kgo.Client, *kmsg.OffsetFetchResponse) error { return nil }))},
		{"rcconsumer.AutoCommitCallback", groupOpts(kgo.AutoCommitCallback(
			func(*kgo.Client, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error) {}))},
		{"group callback", []kgo.Opt{rcconsumer.OnPartitionsLost(func(context.Context, *rcconsumer.Consumer, map[string][]int32) {})}},
		{"autocommit", []kgo.Opt{rcconsumer.AutoCommitCallback(
			func(*rcconsumer.Consumer, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error) {})}},
		{"autocommit", []kgo.Opt{kgo.AutoCommitMarks()}},
		{"marked autocommitting", groupOpts(kgo.AutoCommitMarks(), kgo.DisableAutoCommit())},
		{"direct-partition", groupOpts(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"y": {0: kgo.NewOffset()}}))},
		{"ShareGroup", []kgo.Opt{kgo.ShareGroup("g"), kgo.ConsumeTopics("x")}},

		{"BufferBytes", []kgo.Opt{rcconsumer.BufferBytes(0)}},
		{"ReplicaFetchBytes", []kgo.Opt{rcconsumer.ReplicaFetchBytes(0)}},
		{"PrefetchBytes", []kgo.Opt{rcconsumer.PrefetchBytes(0)}},
		{"GrowingPrefetchBytes", []kgo.Opt{rcconsumer.GrowingPrefetchBytes(2, 1)}},
		{"OnAnomalyDo", []kgo.Opt{rcconsumer.OnAnomalyDo(7)}},
		{"WithHooks", []kgo.Opt{rcconsumer.WithHooks(struct{}{})}},
		{"ReuseRecords", []kgo.Opt{rcconsumer.ReuseRecords(), kgo.WithPools(new(allKindsPool))}},
		{"hook", []kgo.Opt{kgo.WithHooks(struct{}{})}},                // validated by kgo
		{"max fetch wait", []kgo.Opt{kgo.FetchMaxWait(-time.Second)}}, // validated by kgo
		{"regular expression", []kgo.Opt{kgo.ConsumeTopics("("), kgo.ConsumeRegex()}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			c, err := rcconsumer.New(test.opts...)
			if c != nil {
				c.Close()
			}
			require.ErrorContains(t, err, test.name)
			require.Nil(t, c)
		})
	}
	_, err := rcconsumer.New(kgo.ShareGroup("s"), kgo.ConsumeTopics(rctest.Topic), kgo.ShareMaxRecords(5))
	require.ErrorContains(t, err, "ShareGroup")
	require.ErrorContains(t, err, "ShareMaxRecords", "the error must list every unsupported option")
}

func TestConsumerOptionsAreNoOpsForKgo(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		plain := env.KgoClient()
		ours := env.KgoClient(
			rcconsumer.BufferBytes(1), rcconsumer.ReturnOnProgress(), rcconsumer.WithHooks(&rctest.ResetHook{}),
			rcconsumer.WithSlog(slog.New(slog.DiscardHandler)), rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail),
			rcconsumer.CommitThroughMarkers(false), rcconsumer.OnPartitionsLost(func(context.Context, *rcconsumer.Consumer, map[string][]int32) {}),
		)
		for _, opt := range []any{kgo.WithHooks, kgo.FetchMaxWait, kgo.FetchIsolationLevel, kgo.ConsumeTopics, kgo.FetchMaxBytes} {
			require.Equal(t, plain.OptValue(opt), ours.OptValue(opt))
		}
	})
}

func TestFetchOptionsOverrideDefaults(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		c := env.Consumer(rctest.StartAt(0), kgo.FetchMaxWait(1700*time.Millisecond), kgo.FetchMinBytes(3),
			kgo.FetchMaxBytes(77777), kgo.FetchMaxPartitionBytes(777))
		rctest.ReadOffsets(t, c, 5)
		// The first request is a short poll if the assignment overtook it.
		rctest.Eventually(t, "the second fetch", func() bool { return env.FetchCount() > 1 })
		fetches := env.FetchesSince(0)
		require.Equal(t, int32(1700), fetches[1].Req.MaxWaitMillis)
		req := fetches[0].Req
		require.Equal(t, []int32{3, 77777, 777}, []int32{req.MinBytes, req.MaxBytes, req.Topics[0].Partitions[0].PartitionMaxBytes})
	})
}

// New reads the option values from a temporary kgo client that never starts.
func TestOptionParsingLeaksNoGoroutines(t *testing.T) {
	before := goleak.IgnoreCurrent()
	for range 3 {
		_, err := rcconsumer.New(kgo.ShareGroup("s"), kgo.ConsumeTopics(rctest.Topic), kgo.SeedBrokers("127.0.0.1:1"))
		require.Error(t, err)
	}
	require.NoError(t, goleak.Find(before))
}

// If the underlying kgo client consumed, the broker would see fetch sessions,
// concurrent Fetch requests and extra ListOffsets requests.
func TestUnderlyingClientDoesNotFetch(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		rctest.StubDefaultLog(env)
		env.Stub(1, batchtest.Data(0, 4))
		hook := rctest.CountingHook{}
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.WithHooks(&hook))
		require.Len(t, rctest.Read(t, c, 35), 35)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		fs := c.Kgo().PollFetches(ctx) // polling the client directly must not start a fetch
		require.Zero(t, fs.NumRecords())
		env.Lock()
		defer env.Unlock()
		require.Equal(t, 1, env.MaxInFlight)
		for _, f := range env.Fetches {
			require.Equal(t, []int32{0, -1}, []int32{f.Req.SessionID, f.Req.SessionEpoch})
			require.Equal(t, int8(1), f.Req.IsolationLevel)
		}
		require.LessOrEqual(t, len(env.ListOffsets), 4, "at most one start and end lookup per partition")
		hook.Locked(func() {
			require.Equal(t, len(env.ListOffsets), hook.Written[int16(kmsg.ListOffsets)])
			require.Zero(t, hook.Written[int16(kmsg.OffsetForLeaderEpoch)])
		})
	})
}

func TestLogsGoToSlogOrKgoLogger(t *testing.T) {
	for _, name := range []string{"slog", "kgo"} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				rctest.StubDefaultLog(env)
				var out lockedBuilder
				opts := []kgo.Opt{rctest.StartAt(5)}
				if name == "slog" {
					opts = append(opts, rcconsumer.WithSlog(slog.New(slog.NewTextHandler(&out, nil))))
				} else {
					opts = append(opts, kgo.WithLogger(kgo.BasicLogger(&out, kgo.LogLevelWarn, nil)))
				}
				c := env.Consumer(opts...)
				rctest.ReadOffsets(t, c, 30)
				require.Contains(t, out.String(), "partition offset was reset")
			})
		})
	}
}

func TestCustomDecompressor(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4).Codec(batchtest.Gzip))
		d := &countingDecompressor{inner: kgo.DefaultDecompressor()}
		c := env.Consumer(rctest.StartAt(0), kgo.WithDecompressor(d))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		require.Equal(t, 1, d.calls)
	})
}

type countingDecompressor struct {
	inner kgo.Decompressor
	calls int
}

func (d *countingDecompressor) Decompress(src []byte, codec kgo.CompressionCodecType) ([]byte, error) {
	d.calls++
	return d.inner.Decompress(src, codec)
}

// lockedBuilder is a strings.Builder that is safe for concurrent use.
type lockedBuilder struct {
	mu sync.Mutex
	b  strings.Builder
}

func (l *lockedBuilder) Write(p []byte) (n int, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuilder) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// partitionsFunc is the type of the rebalance callbacks.
type partitionsFunc = func(context.Context, *rcconsumer.Consumer, map[string][]int32)

// The consumer overrides some options of the underlying kgo client. OptValue
// must still return the caller's values.
func TestOptValueReturnsCallerValues(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		var assigned atomic.Int64 // also incremented when the member joins
		hook := &rctest.CountingHook{}
		ours := &rctest.ResetHook{}
		logger := slog.New(slog.DiscardHandler)
		opts := rctest.InGroup(
			kgo.ConsumeStartOffset(kgo.NewOffset().At(7)), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()),
			kgo.WithHooks(hook), rcconsumer.WithHooks(ours), rcconsumer.BufferBytes(7), rcconsumer.WithSlog(logger),
			rcconsumer.OnPartitionsAssigned(func(context.Context, *rcconsumer.Consumer, map[string][]int32) { assigned.Add(1) }),
			rcconsumer.MaxPollInterval(time.Minute),
		)
		c := env.Consumer(opts...)
		for _, test := range []struct {
			option any
			want   any
		}{
			{kgo.ConsumeTopics, []string{rctest.Topic}},
			{"ConsumeTopics", []string{rctest.Topic}},
			{kgo.ConsumeStartOffset, kgo.NewOffset().At(7)},
			{kgo.ConsumeResetOffset, kgo.NewOffset().AtEnd()},
			{kgo.ConsumerGroup, "g"},
			{kgo.DisableAutoCommit, false},
			{kgo.FetchIsolationLevel, int8(1)},
			{kgo.FetchMaxWait, 500 * time.Millisecond},
			{kgo.WithHooks, []kgo.Hook{hook, ours}},
			{rcconsumer.WithHooks, []kgo.Hook{hook, ours}},
			{kgo.WithContext, c.Kgo().OptValue(kgo.WithContext)},
			{rcconsumer.BufferBytes, int64(7)},
			{rcconsumer.PrefetchBytes, int64(0)},
			{rcconsumer.ReplicaFetchBytes, int32(1 << 20)},
			{rcconsumer.ReturnOnProgress, false},
			{rcconsumer.CommitThroughMarkers, true},
			{rcconsumer.OnAnomalyDo, rcconsumer.AnomalyLog},
			{rcconsumer.StableOffsetInterval, rcconsumer.DefaultStableOffsetInterval},
			{rcconsumer.MaxPollInterval, time.Minute},
			{rcconsumer.BlockedAfter, rcconsumer.DefaultBlockedAfter},
			{rcconsumer.WithSlog, logger},
			{rcconsumer.ReadUncommitted, false},
			{kgo.NewClient, nil},
			{"", nil},
			{nil, nil},
			{7, nil},
			{(func())(nil), nil},
		} {
			require.Equal(t, test.want, c.OptValue(test.option), "%T %[1]v", test.option)
		}
		require.Equal(t, []any{"kgo", true}, c.OptValues(kgo.ClientID))
		require.Nil(t, c.OptValues("no such option"))
		for _, option := range []any{kgo.OnPartitionsAssigned, rcconsumer.OnPartitionsAssigned, "OnPartitionsAssigned"} {
			before := assigned.Load()
			c.OptValue(option).(partitionsFunc)(t.Context(), c, nil)
			require.Greater(t, assigned.Load(), before, "OptValue must return the caller's function")
		}
		require.Len(t, c.Opts(), len(env.Options())+len(opts))
		again, err := rcconsumer.New(append(c.Opts(), kgo.ConsumeTopics())...)
		require.NoError(t, err)
		defer again.Close()
		require.Equal(t, int64(7), again.OptValue(rcconsumer.BufferBytes))
	})
}

// As in kgo, OptValue returns the effective fetch limits.
func TestOptValueReflectsUpdatedFetchLimits(t *testing.T) {
	type client interface {
		OptValue(any) any
		UpdateFetchMaxBytes(maxBytes, maxPartBytes int32)
	}
	ours, err := rcconsumer.New(kgo.FetchMaxBytes(3333), kgo.FetchMaxPartitionBytes(4444))
	require.NoError(t, err)
	defer ours.Close()
	ref, err := kgo.NewClient(kgo.FetchMaxBytes(3333), kgo.FetchMaxPartitionBytes(4444))
	require.NoError(t, err)
	defer ref.Close()
	for _, c := range []client{ref, ours} {
		require.Equal(t, int32(3333), c.OptValue(kgo.FetchMaxBytes), "%T", c)
		require.Equal(t, int32(3333), c.OptValue(kgo.FetchMaxPartitionBytes), "%T: the partition limit is capped at FetchMaxBytes", c)
		c.UpdateFetchMaxBytes(77, 55)
		require.Equal(t, int32(77), c.OptValue("FetchMaxBytes"), "%T", c)
		require.Equal(t, int32(55), c.OptValue(kgo.FetchMaxPartitionBytes), "%T", c)
	}
}

func TestOptValueOfUnsetCallbackIsTypedNil(t *testing.T) {
	c, err := rcconsumer.New(kgo.SeedBrokers("127.0.0.1:1"))
	require.NoError(t, err)
	defer c.Close()
	for option, typed := range map[string]any{
		"OnPartitionsAssigned": partitionsFunc(nil), "OnPartitionsRevoked": partitionsFunc(nil), "OnPartitionsLost": partitionsFunc(nil),
		"OnPartitionsCallbackBlocked": (func(context.Context, *rcconsumer.Consumer))(nil),
		"OnOffsetsFetched":            (func(context.Context, *rcconsumer.Consumer, *kmsg.OffsetFetchResponse) error)(nil),
		"AutoCommitCallback":          (func(*rcconsumer.Consumer, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error))(nil),
	} {
		require.IsType(t, typed, c.OptValue(option), option)
		require.True(t, reflect.ValueOf(c.OptValue(option)).IsNil(), option)
	}
}

// This test fails if an option is added without OptValues support.
func TestOptValuesCoversEveryOption(t *testing.T) {
	c, err := rcconsumer.New(kgo.SeedBrokers("127.0.0.1:1"))
	require.NoError(t, err)
	defer c.Close()
	files, err := filepath.Glob("../../*.go")
	require.NoError(t, err)
	seen := 0
	constructor := regexp.MustCompile(`(?m)^func ([A-Z]\w+)\(.*\{\n\treturn new(?:Group)?Option\(`)
	for _, file := range files {
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		for _, match := range constructor.FindAllStringSubmatch(string(source), -1) {
			seen++
			require.NotNil(t, c.OptValues(match[1]), match[1])
		}
	}
	require.GreaterOrEqual(t, seen, 22)
}

func TestReadOptsReturnsValuesAndDefaults(t *testing.T) {
	opts, err := rcconsumer.ReadOpts(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), rcconsumer.ReuseRecords())
	require.NoError(t, err)
	require.Equal(t, "g", opts.OptValue(kgo.ConsumerGroup))
	require.Equal(t, true, opts.OptValue(rcconsumer.ReuseRecords))
	require.Equal(t, time.Minute, opts.OptValue(kgo.RebalanceTimeout))
	require.Nil(t, opts.OptValue(kgo.FetchMaxBytes), "its default depends on other options")

	_, err = rcconsumer.ReadOpts(rcconsumer.BufferBytes(-1))
	require.ErrorContains(t, err, "BufferBytes")
}

func TestOptValuesOfGrowingPrefetchBytes(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		growing := rcconsumer.GrowingPrefetchBytes(1<<20, 1<<30)
		require.Equal(t, []any{int64(1 << 20), int64(1 << 30)}, env.Consumer(growing).OptValues(rcconsumer.GrowingPrefetchBytes))
		require.Equal(t, []any{int64(0), int64(0)}, env.Consumer(growing, rcconsumer.PrefetchBytes(1)).OptValues(rcconsumer.GrowingPrefetchBytes))
	})
}
