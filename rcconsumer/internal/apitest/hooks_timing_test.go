package apitest

import (
	"os"
	"os/exec"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// atSecondRecord is a hook that runs while a poll returns offset 1.
type atSecondRecord func()

func (h atSecondRecord) OnFetchRecordUnbuffered(r *kgo.Record, polled bool) {
	if polled && r.Offset == 1 {
		h()
	}
}

type panickingDecompressor struct{}

func (panickingDecompressor) Decompress([]byte, kgo.CompressionCodecType) ([]byte, error) {
	panic("bad ciphertext")
}

// A deferred call could commit the records that the interrupted poll has taken, and Close would wait for that poll.
func TestPanicInsideAPollEndsTheProcess(t *testing.T) {
	const victimVariable = "RCCONSUMER_TEST_VICTIM"
	const place = "topic " + rctest.Topic + " partition 0"
	hook := kgo.WithHooks(decrypter(func(r *kgo.Record) {
		if r.Offset == 1 {
			panic("bad ciphertext")
		}
	}))
	poll := func(c *rcconsumer.Consumer) { c.PollFetches(t.Context()) }
	iterate := func(c *rcconsumer.Consumer) {
		c.Records(t.Context())(func(*kgo.Record, error) bool { return true })
	}
	for name, test := range map[string]struct {
		opt   kgo.Opt
		read  func(*rcconsumer.Consumer)
		frame string
		texts []string
	}{
		"hook":         {hook, poll, "OnFetchRecordBuffered", []string{"panic: bad ciphertext", place + " offset 1:"}},
		"goexit":       {kgo.WithHooks(atSecondRecord(runtime.Goexit)), poll, "runtime.Goexit", []string{place + " offset 1:"}},
		"hook_in_loop": {hook, iterate, "OnFetchRecordBuffered", []string{"panic: bad ciphertext", place + " offset 1:"}},
		"decompressor": {kgo.WithDecompressor(panickingDecompressor{}), poll, "panickingDecompressor.Decompress", []string{"panic: bad ciphertext", place + " offset 0:"}},
	} {
		t.Run(name, func(t *testing.T) {
			if os.Getenv(victimVariable) != "" {
				rctest.WithEnv(t, 1, 1, func(_ *testing.T, env *rctest.Env) {
					env.Stub(0, batchtest.Data(0, 3).Codec(batchtest.Snappy))
					defer os.Exit(0) // stands for the application's deferred calls
					test.read(env.Consumer(rctest.InGroup(test.opt)...))
				})
				return
			}
			victim := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
			victim.Env = append(os.Environ(), victimVariable+"=1")
			output, err := victim.CombinedOutput()
			require.Error(t, err, "a deferred call has run")
			for _, text := range test.texts {
				require.Contains(t, string(output), text)
			}
			require.Contains(t, string(output), test.frame)
		})
	}
}

func TestSeekDuringAHookKeepsThePollInOrder(t *testing.T) {
	// A poll that begins inside a batch visits its partition twice.
	for name, before := range map[string]int{"one visit": 0, "two visits": 1} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "a", "b", "c", "d")
				var c *rcconsumer.Consumer
				c = env.Consumer(rctest.StartAt(0), kgo.WithHooks(atSecondRecord(sync.OnceFunc(func() {
					rctest.Seek(c, 2)
					env.Sleep(time.Second) // the records after the seek arrive
				}))))
				if before > 0 {
					require.Len(t, c.PollRecords(t.Context(), before).Records(), before)
				}
				require.Equal(t, rctest.OffsetRange(int64(before), 3), rctest.Offsets(c.PollFetches(t.Context())))
				require.Equal(t, []int64{2, 3}, rctest.Offsets(c.PollFetches(t.Context())))
			})
		})
	}
}

func TestResumeDuringAHookReachesPolls(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b")
		var c *rcconsumer.Consumer
		c = env.Consumer(rctest.StartAt(0), kgo.WithHooks(atSecondRecord(func() {
			c.PauseFetchTopics(rctest.Topic)
			c.PollFetches(rctest.NoWait)
			c.ResumeFetchTopics(rctest.Topic)
		})))
		env.Sleep(time.Second)
		env.Produce(rctest.Topic, 0, "c", "d")
		env.Sleep(time.Second)
		c.Records(t.Context())(func(r *kgo.Record, _ error) bool { return r.Offset < 1 })
		require.Equal(t, []int64{2, 3}, rctest.Offsets(c.PollFetches(rctest.NoWait)))
	})
}

type atFetchError func()

func (h atFetchError) OnFetchError(string, int32, error) { h() }

func TestSlowErrorHookDoesNotDelayMetadata(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		var fail atomic.Bool
		env.StubFunc(0, func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			if fail.Load() {
				return rctest.ErrorPartition(kerr.NotLeaderForPartition)
			}
			return rctest.EmptyPartition(0, 0)
		})
		link := env.NewLink()
		inHook, leave := make(chan struct{}), make(chan struct{})
		defer close(leave)
		env.Consumer(rctest.StartAt(0), link.Option(), rcconsumer.WithHooks(atFetchError(sync.OnceFunc(func() {
			close(inHook)
			<-leave
		}))))
		env.Sleep(7 * time.Second)
		before := link.Traffic().Requests[kmsg.Metadata]
		fail.Store(true)
		<-inHook
		env.Sleep(500 * time.Millisecond)
		require.Greater(t, link.Traffic().Requests[kmsg.Metadata], before)
	})
}
