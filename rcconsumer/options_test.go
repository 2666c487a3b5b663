package rcconsumer_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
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
		{"OnAnomalyDo", []kgo.Opt{rcconsumer.OnAnomalyDo(7)}},
		{"WithHooks", []kgo.Opt{rcconsumer.WithHooks(struct{}{})}},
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
	_, err := rcconsumer.New(kgo.ShareGroup("s"), kgo.ConsumeTopics(topic), kgo.ShareMaxRecords(5))
	require.ErrorContains(t, err, "ShareGroup")
	require.ErrorContains(t, err, "ShareMaxRecords", "the error must list every unsupported option")
}

func TestConsumerOptionsAreNoOpsForKgo(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		plain := env.kgoClient()
		ours := env.kgoClient(
			rcconsumer.BufferBytes(1), rcconsumer.ReturnOnProgress(), rcconsumer.WithHooks(&resetHook{}),
			rcconsumer.WithSlog(slog.New(slog.DiscardHandler)), rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail),
			rcconsumer.CommitThroughMarkers(false), rcconsumer.OnPartitionsLost(func(context.Context, *rcconsumer.Consumer, map[string][]int32) {}),
		)
		for _, opt := range []any{kgo.WithHooks, kgo.FetchMaxWait, kgo.FetchIsolationLevel, kgo.ConsumeTopics, kgo.FetchMaxBytes} {
			require.Equal(t, plain.OptValue(opt), ours.OptValue(opt))
		}
	})
}

func TestFetchOptionsOverrideDefaults(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 4))
		c := env.consumer(startAt(0), kgo.FetchMaxWait(1700*time.Millisecond), kgo.FetchMinBytes(3),
			kgo.FetchMaxBytes(77777), kgo.FetchMaxPartitionBytes(777))
		readOffsets(t, c, 5)
		require.Equal(t, int32(1700), env.fetchesOf(stub)[0].maxWait)
		env.mu.Lock()
		defer env.mu.Unlock()
		req := env.fetches[0].req
		require.Equal(t, []int32{3, 77777, 777}, []int32{req.MinBytes, req.MaxBytes, req.Topics[0].Partitions[0].PartitionMaxBytes})
	})
}

// New reads the option values from a temporary kgo client that never starts.
func TestOptionParsingLeaksNoGoroutines(t *testing.T) {
	before := goleak.IgnoreCurrent()
	for range 3 {
		_, err := rcconsumer.New(kgo.ShareGroup("s"), kgo.ConsumeTopics(topic), kgo.SeedBrokers("127.0.0.1:1"))
		require.Error(t, err)
	}
	require.NoError(t, goleak.Find(before))
}

func TestKgoHooksFireOnceForUnderlyingClient(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		hook := countingHook{written: make(map[int16]int)}
		c := env.consumer(startAt(0), kgo.WithHooks(&hook))
		readOffsets(t, c, 5)
		inner := c.Kgo()
		hook.locked(func() { require.Equal(t, 1, hook.started) }) // kgo's Close polls once more
		c.Close()
		c.Close()
		hook.mu.Lock()
		defer hook.mu.Unlock()
		require.Equal(t, []*kgo.Client{inner}, hook.created)
		require.Equal(t, []*kgo.Client{inner}, hook.closed)
		require.Equal(t, 5, hook.buffered)
		written := hook.written[int16(kmsg.Fetch)]
		require.Contains(t, []int{env.fetchCount(), env.fetchCount() + 1}, written, "Close may cancel one Fetch before the broker receives it")
	})
}

// bothHooks implements hooks of both kgo and rcconsumer.
type bothHooks struct {
	countingHook
	resetHook
}

func TestKgoWithHooksRegistersConsumerHooks(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := stubDefaultLog(env)
		hook := bothHooks{countingHook: countingHook{written: make(map[int16]int)}}
		c := env.consumer(startAt(5), kgo.WithHooks(&hook))
		readOffsets(t, c, 30)
		require.Equal(t, [][2]int64{{5, stub.start}}, hook.all())
		require.Len(t, hook.created, 1)
	})
}

// If the underlying kgo client consumed, the broker would see fetch sessions,
// concurrent Fetch requests and extra ListOffsets requests.
func TestUnderlyingClientDoesNotFetch(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		stubDefaultLog(env)
		env.stub(1, batchtest.Data(0, 4))
		hook := countingHook{written: make(map[int16]int)}
		c := env.consumer(kgo.ConsumeTopics(topic), kgo.WithHooks(&hook))
		require.Len(t, read(t, c, 35), 35)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		fs := c.Kgo().PollFetches(ctx) // polling the client directly must not start a fetch
		require.Zero(t, fs.NumRecords())
		env.mu.Lock()
		defer env.mu.Unlock()
		require.Equal(t, 1, env.maxInFlight)
		for _, f := range env.fetches {
			require.Equal(t, []int32{0, -1}, []int32{f.req.SessionID, f.req.SessionEpoch})
			require.Equal(t, int8(1), f.req.IsolationLevel)
		}
		require.LessOrEqual(t, len(env.listOffsets), 4, "at most one start and end lookup per partition")
		hook.locked(func() {
			require.Equal(t, len(env.listOffsets), hook.written[int16(kmsg.ListOffsets)])
			require.Zero(t, hook.written[int16(kmsg.OffsetForLeaderEpoch)])
		})
	})
}

func TestLogsGoToSlogOrKgoLogger(t *testing.T) {
	for _, name := range []string{"slog", "kgo"} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stubDefaultLog(env)
				var out lockedBuilder
				opts := []kgo.Opt{startAt(5)}
				if name == "slog" {
					opts = append(opts, rcconsumer.WithSlog(slog.New(slog.NewTextHandler(&out, nil))))
				} else {
					opts = append(opts, kgo.WithLogger(kgo.BasicLogger(&out, kgo.LogLevelWarn, nil)))
				}
				c := env.consumer(opts...)
				readOffsets(t, c, 30)
				require.Contains(t, out.String(), "moved to another offset")
			})
		})
	}
}

func TestCustomDecompressor(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4).Codec(batchtest.Gzip))
		d := &countingDecompressor{inner: kgo.DefaultDecompressor()}
		c := env.consumer(startAt(0), kgo.WithDecompressor(d))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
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
	countingHook
	b strings.Builder
}

func (l *lockedBuilder) Write(p []byte) (n int, err error) {
	l.locked(func() { n, err = l.b.Write(p) })
	return n, err
}

func (l *lockedBuilder) String() (s string) {
	l.locked(func() { s = l.b.String() })
	return s
}
