package offsettest

import (
	"context"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// Partition 0 has 100 records before its end. For each of them, partition 1 gets ten.
func TestPartitionsPastTheirEndsGiveWayToTheFirstLoad(t *testing.T) {
	kafkatest.Slow(t)
	rctest.WithEnv(t, 1, 3, func(t *testing.T, env *rctest.Env) {
		backlog, busy := env.Stub(0), env.Stub(1)
		env.Stub(2)
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.FetchMaxPartitionBytes(1))
		paused := c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {2}})
		var next int64
		load := func() (beyondEnd int) {
			end := next
			for range 100 {
				env.AppendLog(backlog, batchtest.Data(backlog.HW, backlog.HW).Size(100_000))
			}
			_, err := readToEnd(t, c, func(r *kgo.Record) {
				env.Sleep(10 * time.Millisecond)
				if r.Partition == 0 {
					env.AppendLog(busy, batchtest.Data(next, next+9))
					next += 10
				} else if r.Offset >= end {
					beyondEnd++
				}
				require.Equal(t, paused, c.PauseFetchPartitions(nil))
			})
			require.NoError(t, err)
			return beyondEnd
		}
		require.Less(t, load(), 100)
		offsetsToEnd(t, c)
		require.Greater(t, load(), 500)

		// A subscription that starts over has a first load again.
		c.PurgeTopicsFromConsuming(rctest.Topic)
		c.AddConsumeTopics(rctest.Topic)
		require.Less(t, load(), 300)
	})
}

// The first lookup of the start offset fails, so the end is known before it.
func TestPausedPartitionIsJudgedOnceItsStartIsKnown(t *testing.T) {
	for name, records := range map[string][]batchtest.Entry{"empty": nil, "with a record": {batchtest.Data(0, 0)}} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, records...)
				failed := false
				env.Update(func() {
					env.EditListOffsets = func(req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
						if req.Topics[0].Partitions[0].Timestamp == -2 && !failed {
							failed = true
							resp.Topics[0].Partitions[0].ErrorCode = kerr.OffsetNotAvailable.Code
						}
					}
				})
				c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rctest.Quiet())
				c.PauseFetchTopics(rctest.Topic)
				if _, err := readToEnd(t, c, func(*kgo.Record) {}); records == nil {
					require.NoError(t, err)
				} else {
					require.ErrorContains(t, err, "paused before its end")
				}
			})
		})
	}
}

// Partition 1 gets a record after it has given way for over 30 s, so that no request watches its end any more.
func TestPartitionThatGivesWayIsNotCaughtUpOnOldEnds(t *testing.T) {
	kafkatest.Slow(t)
	rctest.WithEnv(t, 2, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.BatchesOf(1500, 1, 20_000, batchtest.None)...)
		other := env.Stub(1)
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rctest.Quiet())
		_, err := readToEnd(t, c, func(r *kgo.Record) {
			env.Sleep(35 * time.Millisecond)
			if r.Partition == 0 && (r.Offset == 20 || r.Offset == 1030) {
				env.AppendLog(other, batchtest.Data(other.HW, other.HW))
			}
			pos, _ := c.Position(rctest.Topic, 1)
			require.False(t, r.Offset > 1040 && pos.Next < 2 && pos.CaughtUp())
		})
		require.NoError(t, err)
	})
}

func TestPartitionsPastTheirEndsGoOnWhileALoadOnlyWaits(t *testing.T) {
	kafkatest.Slow(t)
	for name, block := range map[string]func(*rctest.Env){
		"transaction":  func(*rctest.Env) {},
		"broker down":  func(env *rctest.Env) { env.DisconnectFetch[0] = true },
		"broker hangs": func(env *rctest.Env) { env.HangFetch[0] = true },
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 2, 2, func(t *testing.T, env *rctest.Env) {
				blocked, busy := env.Stub(0, rctest.SingleRecordBatches(0, 99)...), env.Stub(1, batchtest.Data(0, 0))
				env.Update(func() { blocked.LSO = 50 })
				c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.FetchMaxPartitionBytes(1), rctest.Quiet())
				var last int64
				_, err := readToEnd(t, c, func(r *kgo.Record) {
					if r.Partition == 0 {
						env.Update(func() { block(env) })
						return
					}
					env.Sleep(100 * time.Millisecond)
					last = r.Offset
					env.AppendLog(busy, batchtest.Data(last+1, last+1))
				})
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.Greater(t, last, int64(400))
			})
		})
	}
}

func TestAbandonedLoadsPileUpNoGoroutines(t *testing.T) {
	rctest.WithSerialEnv(t, 2, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0)
		env.Stub(1)
		env.Update(func() { env.HangListOffsets = map[int32]bool{1: true} })
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rctest.Quiet())
		goroutinesAfter := func(loads int) int {
			for range loads {
				_ = loadFor(t, c, 20*time.Millisecond)
			}
			return runtime.NumGoroutine()
		}
		atTheLimit := goroutinesAfter(200) // the limit on requests allows about 100 goroutines
		require.Less(t, goroutinesAfter(300)-atTheLimit, 100)
	})
}

// The transaction's producer has crashed.
func TestDelayedLoadLogsItsReason(t *testing.T) {
	rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		var log rctest.WarningLog
		defer slog.SetDefault(slog.Default())
		slog.SetDefault(slogInto(&log))
		stub := env.Stub(0, batchtest.Data(0, 0), batchtest.Data(1, 1).Txn(7))
		env.Update(func() { stub.LSO = 1 })
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		for _, test := range []struct {
			wait  time.Duration
			lines int
		}{{9 * time.Second, 0}, {12 * time.Second, 1}, {75 * time.Second, 2}} {
			before := len(log.Lines())
			require.ErrorContains(t, loadFor(t, c, test.wait), "an open transaction")
			require.Len(t, log.Lines()[before:], test.lines, test.wait)
		}
		require.Contains(t, log.Lines()[0], "an open transaction begins at offset 1")
	})
}

// slogInto keeps the attributes of each warning too.
func slogInto(log *rctest.WarningLog) *slog.Logger {
	return slog.New(slog.NewTextHandler(logWriter{log}, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

type logWriter struct{ log *rctest.WarningLog }

func (w logWriter) Write(line []byte) (int, error) {
	w.log.Log(kgo.LogLevelWarn, string(line))
	return len(line), nil
}

func TestLoadBesideAFailingBrokerLogsInTime(t *testing.T) {
	for want, fail := range map[string]func(*rctest.Env){
		"not known yet|ListOffsets": func(env *rctest.Env) { env.HangListOffsets = map[int32]bool{0: true} },
		"offset 0 of 1; .*broker 0": func(env *rctest.Env) { env.DisconnectFetch[0] = true },
	} {
		t.Run(want, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, batchtest.Data(0, 0))
				env.Update(func() { fail(env) })
				var log rctest.WarningLog
				err := loadFor(t, env.Consumer(rctest.StartAt(0), rcconsumer.WithSlog(slogInto(&log))), 12*time.Second)
				require.Regexp(t, want, err)
				require.Regexp(t, "a read to the end is delayed.*("+want+")", strings.Join(log.Lines(), ""))
			})
		})
	}
}

// loadFor runs a load that does not end in time.
func loadFor(t *testing.T, c *rcconsumer.Consumer, timeout time.Duration) (last error) {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	for _, err := range c.RecordsToEnd(ctx) {
		last = err
	}
	require.ErrorIs(t, last, context.DeadlineExceeded)
	return last
}

// Old gaps move the end a little, because a slow producer writes meanwhile.
func TestLoadOfABacklogLogsNothing(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.EnableCompaction()
		stub := env.Stub(0)
		for i := range int64(200) {
			env.AppendLog(stub, batchtest.Data(2*i, 2*i))
		}
		env.AppendLog(stub, rctest.SingleRecordBatches(400, 419)...)
		var log rctest.WarningLog
		_, err := readToEnd(t, env.Consumer(append(batchByBatch(), kgo.WithLogger(&log))...), func(r *kgo.Record) {
			env.Sleep(100 * time.Millisecond)
			if r.Offset%20 == 0 {
				env.AppendLog(stub, batchtest.Data(stub.HW, stub.HW))
			}
		})
		require.NoError(t, err)
		require.Empty(t, log.Lines())
	})
}

// A proxy accepts the connection, and closes it because its broker is down. So does a broker that expects TLS.
func TestRecordsToEndOutlastsASeedThatHangsUp(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic := c.Topic(t, kafkatest.TopicConfig{})
		c.Produce(t, topic, 0, kafkatest.Values("a"))
		defer time.AfterFunc(40*time.Second, c.Interrupt(0, kafkatest.Outage{})).Stop()
		var log rctest.WarningLog
		require.Len(t, offsetsToEnd(t, rctest.NewConsumer(t, c, kgo.Dialer(c.Dial), kgo.ConsumeTopics(topic), rcconsumer.WithSlog(slogInto(&log)))), 1)
		require.True(t, slices.ContainsFunc(log.Lines(), func(line string) bool {
			return strings.Contains(line, "a read to the end is delayed") && strings.Contains(line, "TLS")
		}), log.Lines())
	})
}
