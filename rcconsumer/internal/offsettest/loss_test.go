package offsettest

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// lossLog has the log's lines about losses, without their messages.
type lossLog struct {
	mu    sync.Mutex
	lines []string
}

func (*lossLog) Level() kgo.LogLevel { return kgo.LogLevelWarn }

func (l *lossLog) Log(_ kgo.LogLevel, _ string, keyvals ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.Index(keyvals, "group"); i >= 0 {
		keyvals = keyvals[:i]
	}
	if n := len(keyvals); n > 0 && keyvals[0] == "loss" {
		l.lines = append(l.lines, fmt.Sprintf("%v %v %v", keyvals[1], keyvals[n-3], keyvals[n-1]))
	}
}

// require takes the cause and the last two values of the one expected line, or "".
func (l *lossLog) require(t *testing.T, c *rcconsumer.Consumer, want string) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	require.Equal(t, want, strings.Join(l.lines, "\n"))
	require.Len(t, c.Metrics().LossEvents, 6)
	for cause, n := range c.Metrics().LossEvents {
		require.EqualValues(t, strings.Count(want, string(cause)), n, cause)
	}
}

func TestLossAtAStart(t *testing.T) {
	t.Parallel()
	none, toEnd := kgo.WithHooks(), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd())
	stored := rctest.AdjustOffsets(func(offsets map[string]map[int32]kgo.Offset) { offsets[rctest.Topic][0] = rctest.Exactly(20) })
	for name, test := range map[string]struct { // the log has the offsets 50 to 99
		commit int64
		opt    kgo.Opt
		want   string
	}{
		"a new group":           {-1, none, ""},
		"at the log start":      {50, none, ""},
		"a low start option":    {-1, kgo.ConsumeStartOffset(rctest.Exactly(10)), ""},
		"a high start option":   {-1, kgo.ConsumeStartOffset(rctest.Exactly(500)), ""},
		"one offset":            {49, none, "one_offset_at_start 49 50"},
		"two offsets":           {48, none, "deleted 48 50"},
		"one, and then the end": {49, toEnd, "skipped 49 100"},
		"a stored offset":       {60, stored, "deleted 20 50"},
		"no reset":              {10, kgo.ConsumeResetOffset(kgo.NoResetOffset()), "deleted 10 50"},
		"beyond the end":        {500, toEnd, "truncated 100 500"},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(100)...)
				env.StoreCommit(test.commit, "")
				require.NoError(t, env.DeleteRecords(rctest.Topic, 0, 50))
				var log lossLog
				log.require(t, env.JoinedConsumer(test.opt, kgo.WithLogger(&log)), test.want)
			})
		})
	}
}

func TestLossWhileConsuming(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	const noSeek = -1
	for name, test := range map[string]struct { // the consumer has read 10 of 100 offsets
		logStart, seek int64
		recreate       bool
		want           string
	}{
		"read offsets expire":      {10, noSeek, false, ""},
		"one unread offset":        {11, noSeek, false, "deleted 10 11"},
		"a retry":                  {10, 3, false, "deleted 3 10"},
		"a seek to unread offsets": {50, 20, false, ""},
		"a seek beyond the end":    {10, 500, false, ""},
		"a seek to the position":   {50, 10, false, "deleted 10 50"},
		"a recreated topic":        {0, noSeek, true, "topic_recreated 10 100"},
	} {
		for mode, opts := range map[string][]kgo.Opt{"group": rctest.InGroup(rctest.ManualCommit), "direct": {rctest.StartAt(0)}} {
			t.Run(name+", "+mode, func(t *testing.T) {
				rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
					env.Produce(rctest.Topic, 0, rctest.Values(10)...)
					var log lossLog
					c := env.Consumer(append(opts, kgo.WithLogger(&log))...)
					rctest.Read(t, c, 10)
					c.PauseFetchTopics(rctest.Topic)
					env.Sleep(10 * time.Second)
					env.Produce(rctest.Topic, 0, rctest.Values(90)...)
					require.NoError(t, env.DeleteRecords(rctest.Topic, 0, test.logStart))
					env.Sleep(10 * time.Second)
					if test.recreate {
						env.RecreateTopic()
					}
					rctest.Seek(c, test.seek)
					c.ResumeFetchTopics(rctest.Topic)
					env.Sleep(time.Minute)
					log.require(t, c, test.want)
				})
			})
		}
	}
}

func TestTruncationIsALossAlsoOfBufferedRecords(t *testing.T) {
	for _, polled := range []int{10, 100} {
		t.Run(fmt.Sprint(polled, " polled"), func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0)
				env.ReplaceLog(stub, 0, rctest.EpochLog(4, 0, 99))
				setLeaders := env.StubLeaders([2]int32{0, 4})
				env.StubEpochEnds(rctest.EpochEnds{4: rctest.EpochEnd(4, 60)})
				var log lossLog
				c := env.Consumer(append([]kgo.Opt{rctest.StartAt(0), kgo.WithLogger(&log)}, rctest.FastMetadata...)...)
				require.Equal(t, polled, c.PollRecords(t.Context(), polled).NumRecords())
				env.ReplaceLog(stub, 5, rctest.EpochLog(4, 0, 59), rctest.EpochLog(5, 60, 79))
				setLeaders([2]int32{0, 5})
				env.Sleep(10 * time.Second)
				log.require(t, c, "truncated 60 100")
			})
		})
	}
}

func TestAnotherClusterIsReportedAndRead(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		var log lossLog
		stub := env.Stub(0)
		c := env.JoinedConsumer(kgo.WithLogger(&log))
		require.Equal(t, "kfake", c.Metrics().ClusterID)
		resp, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), c)
		require.NoError(t, err)
		resp.ClusterID = new("mirror")
		env.ControlKey(kmsg.Metadata.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			env.KeepControl()
			return resp, nil, true
		})
		env.Sleep(11 * time.Minute)
		log.require(t, c, "cluster_changed kfake mirror")
		require.Equal(t, "mirror", c.Metrics().ClusterID)
		env.AppendLog(stub, batchtest.Data(0, 0))
		rctest.Read(t, c, 1)
	})
}

func TestDeletionOfAMatchedTopicIsALossUnlessItWasRead(t *testing.T) {
	t.Parallel()
	for polled, want := range map[int]string{10: "deleted 10 100", 100: ""} {
		for mode, opts := range map[string][]kgo.Opt{"group": rctest.InGroup(), "direct": {kgo.ConsumeTopics(rctest.Topic)}} {
			t.Run(fmt.Sprint(mode, " ", polled), func(t *testing.T) {
				rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
					env.Produce(rctest.Topic, 0, rctest.Values(100)...)
					var log lossLog
					c := env.Consumer(append(opts, kgo.ConsumeRegex(), kgo.WithLogger(&log))...)
					require.Equal(t, polled, c.PollRecords(t.Context(), polled).NumRecords())
					require.NoError(t, env.DeleteTopic(rctest.Topic))
					env.Sleep(11 * time.Minute)
					log.require(t, c, want)
				})
			})
		}
	}
}
