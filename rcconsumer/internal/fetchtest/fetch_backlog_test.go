package fetchtest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestLiveRecordBesideABacklog(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	t.Parallel()
	for name, test := range map[string]struct {
		shape     testnet.Shape
		perRecord time.Duration // of the handler, once read-ahead could be active
		opts      []kgo.Opt
		within    time.Duration
	}{
		"a distant broker":     {shape: rctest.TCP(20 * time.Millisecond), within: 320 * time.Millisecond},
		"a full link":          {shape: testnet.Shape{RoundTrip: 2 * time.Millisecond, Bandwidth: 10 * rctest.Megabyte}, within: 220 * time.Millisecond},
		"a handler that slows": {shape: rctest.TCP(20 * time.Millisecond), perRecord: 50 * time.Millisecond, within: 150 * time.Millisecond},
		"without read-ahead":   {testnet.Shape{RoundTrip: time.Millisecond}, 50 * time.Millisecond, []kgo.Opt{rcconsumer.ReadAheadConnections(0)}, 150 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 4, func(t *testing.T, env *rctest.Env) {
				stubBacklog(env, 1, 700)
				live := env.Stub(3)
				b, c := rctest.NewBacklog(env, test.shape, append(test.opts, kgo.ConsumeTopics(), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
					rctest.Topic: {0: rctest.Exactly(0), 3: rctest.Exactly(0)},
				}))...)
				poll := func() {
					b.Poll(t, c, 1)
					env.Sleep(test.perRecord)
				}
				b.ReadTo(20)
				for offset := range int64(5) {
					for range 7 {
						poll()
					}
					env.AppendLog(live, batchtest.Data(offset, offset))
					for appended := time.Now(); b.Next[3] <= offset; poll() {
						require.LessOrEqual(t, time.Since(appended), test.within, "record %d", offset)
					}
				}
				require.Less(t, b.Next[0], int64(700), "the backlog has lasted")
			})
		})
	}
}

func TestLivePartitionDoesNotDelayABacklogAfterAFlush(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		stubBacklog(env, 1, 160)
		env.Stub(1)
		b, _ := rctest.NewBacklog(env, testnet.Shape{RoundTrip: time.Millisecond}, rcconsumer.ReadAheadConnections(0))
		b.ReadTo(1)
		for b.Total < 120 {
			env.Sleep(1100 * time.Millisecond)
			took, _ := b.ReadTo(b.Total + 40)
			require.Less(t, took, 10*time.Millisecond)
		}
	})
}

func TestLiveRecordsDoNotStarveABacklog(t *testing.T) {
	rctest.WithEnv(t, 1, 4, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.BatchesOf(30, 1, rctest.BacklogRecordBytes, batchtest.None)...)
		live := []*rctest.StubPartition{env.Stub(1), env.Stub(2), env.Stub(3)}
		b, c := rctest.NewBacklog(env, testnet.Shape{RoundTrip: time.Millisecond})
		for offset := int64(0); b.Next[0] < 30; offset++ {
			require.Less(t, b.Total, 5*30, "the backlog has every fourth turn")
			for _, stub := range live {
				env.AppendLog(stub, batchtest.Data(offset, offset))
			}
			env.Sleep(100 * time.Millisecond)
			b.Poll(t, c, 1)
		}
	})
}

func TestLiveRecordThatAFullResponseLeftOutPrecedesTheBacklog(t *testing.T) {
	for name, limit := range map[string]kgo.Opt{"FetchMaxBytes": kgo.FetchMaxBytes(rctest.Megabyte), "PrefetchBytes": rcconsumer.PrefetchBytes(rctest.Megabyte)} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 4, func(t *testing.T, env *rctest.Env) {
				for p := range int32(3) {
					env.Stub(p, rctest.BatchesOf(2, 1000, 1000, batchtest.None)...)
				}
				env.Stub(3, batchtest.Data(0, 19))
				b, c := rctest.NewBacklog(env, nearby, limit)
				for ; b.Next[3] == 0; env.Sleep(100 * time.Microsecond) {
					require.Less(t, b.Total, 50)
					b.Poll(t, c, 1)
				}
			})
		})
	}
}

// The backlogs leave room for two live records in each response.
func TestLiveRecordsThatAFullResponseCutShortPrecedeTheBacklog(t *testing.T) {
	const liveRecords = 20
	backlog, live := rctest.BatchesOf(4, 1000, 1000, batchtest.None), rctest.SingleRecordBatches(0, liveRecords)
	limit := len(backlog[:1].Bytes()) + len(live[:2].Bytes())
	rctest.WithEnv(t, 1, 4, func(t *testing.T, env *rctest.Env) {
		for p := range int32(3) {
			env.Stub(p, backlog...)
		}
		env.Stub(3, live...)
		b, c := rctest.NewBacklog(env, nearby, kgo.FetchMaxBytes(int32(limit)))
		for ; b.Next[3] < liveRecords; env.Sleep(100 * time.Microsecond) {
			require.Less(t, b.Total, 50+liveRecords)
			b.Poll(t, c, 1)
		}
	})
}

func TestLiveRecordOvertakesTheBacklogOfAFastHandler(t *testing.T) {
	t.Run("a full partition", func(t *testing.T) { testOvertakesFastHandler(t, rctest.BatchesOf(6, 5000, 100, batchtest.None)) })
	t.Run("a backlogged fetcher", func(t *testing.T) { testOvertakesFastHandler(t, rctest.BatchesOf(3, 10_000, 100, batchtest.None)) })
}

func testOvertakesFastHandler(t *testing.T, log batchtest.Log) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, log...)
		live := env.Stub(1)
		b, c := rctest.NewBacklog(env, testnet.Shape{RoundTrip: 200 * time.Microsecond}, rcconsumer.ReadAheadConnections(0))
		poll := func() {
			b.Poll(t, c, 1)
			env.Sleep(5 * time.Microsecond)
		}
		for offset := range int64(4) {
			for range 1700 {
				poll()
			}
			env.AppendLog(live, batchtest.Data(offset, offset))
			for appended := b.Total; b.Next[1] <= offset; poll() {
				require.Less(t, b.Total-appended, 1000, "record %d", offset)
			}
		}
	})
}

// A response has only one such batch, so most partitions wait long enough to need a probe.
func TestLivePartitionBesideBatchesAboveThePartitionLimit(t *testing.T) {
	kafkatest.Slow(t)
	const partitions, batches = 150, 3
	t.Parallel()
	for name, test := range map[string]struct {
		roundTrip time.Duration
		records   int // of 1 kB in each batch
	}{
		"backlogs":                 {20 * time.Millisecond, 70},
		"nearly caught up":         {20 * time.Millisecond, 5},
		"on a very distant broker": {150 * time.Millisecond, 5},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, partitions+1, func(t *testing.T, env *rctest.Env) {
				log := rctest.BatchesOf(batches, int64(test.records), 1000, batchtest.None)
				for p := range int32(partitions) {
					env.Stub(p, log...)
				}
				live := env.Stub(partitions)
				b, c := rctest.NewBacklog(env, testnet.Shape{RoundTrip: test.roundTrip}, kgo.FetchMaxPartitionBytes(4096))
				b.ReadTo(1)
				for offset := int64(0); b.Total-int(offset) < partitions*batches*test.records; offset++ {
					env.AppendLog(live, batchtest.Data(offset, offset))
					appended := time.Now()
					for b.Next[partitions] <= offset {
						b.Poll(t, c, 0)
					}
					require.Less(t, time.Since(appended), 500*time.Millisecond, "record %d", offset)
				}
				require.LessOrEqual(t, env.FetchCount(), partitions*batches+10, "nearly every request must return a batch")
			})
		})
	}
}
