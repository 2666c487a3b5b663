package markertest

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
	"example.com/readcommitted/rcconsumer/internal/testhook"
)

func TestWaitKeepsToTheOrdinaryLimits(t *testing.T) {
	log := transactions("cacacac", 700_000, 1<<20)
	for name, test := range map[string]struct {
		partitions, proxyBytes int
		opts                   []kgo.Opt
	}{
		"a proxy closes the connection": {12, 4 << 20, []kgo.Opt{kgo.FetchMaxPartitionBytes(256 << 10)}},
		"BrokerMaxReadBytes":            {3, 1 << 30, []kgo.Opt{smallPartitions, kgo.FetchMaxBytes(512 << 10), kgo.BrokerMaxReadBytes(512 << 10)}},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, int32(test.partitions), func(t *testing.T, env *rctest.Env) {
				r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond})
				for p := range int64(test.partitions) {
					r.add(1, log, 100*p)
				}
				env.Update(func() {
					env.EditFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
						env.DisconnectFetch = map[int32]bool{0: rctest.RecordBytes(resp) > test.proxyBytes}
					}
				})
				r.finish(r.consumer(test.opts...))
				require.Less(t, env.Elapsed(), time.Second)
			})
		})
	}
}

// Before Kafka 3.8, a read from tiered storage expires with the request's max wait.
func TestWaitLeavesTimeForARemoteRead(t *testing.T) {
	rctest.WithEnv(t, 1, 4, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, modestLink)
		r.add(4, transactions("cac", 1_200_000, 1<<20), insideFirstTxn)
		r.finish(r.consumer(smallPartitions, kgo.FetchMinBytes(2)))
		for _, f := range env.FetchesSince(0) {
			require.True(t, f.Bytes == 0 || f.Req.MaxWaitMillis > 0, "%d bytes without a max wait", f.Bytes)
		}
	})
}

func TestSeekAfterAWrongVerdictReadsAgain(t *testing.T) {
	kafkatest.Slow(t)
	for _, keepsItsRead := range []bool{false, true} {
		t.Run(fmt.Sprint("records are buffered: ", keepsItsRead), func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, batchtest.Data(1, 1).Txn(7).Size(markerwait.MaxBytes), batchtest.Data(2, 2).Txn(7), batchtest.Commit(3, 7), batchtest.Data(4, 4))
				env.Update(func() {
					stub.Aborted = batchtest.Aborted(7, 1)
					stub.MaxBatches = 1
				})
				c := env.Consumer(rctest.StartAt(1))
				rctest.Eventually(t, "the last record", func() bool { return c.BufferedFetchRecords() == 1 })
				if !keepsItsRead {
					require.Equal(t, []int64{4}, rctest.ReadOffsets(t, c, 1))
				}
				env.Update(func() { stub.Aborted = nil })
				rctest.Seek(c, 1)
				require.Equal(t, []int64{1, 2, 4}, rctest.ReadOffsets(t, c, 3))
			})
		})
	}
}

func TestSeekBeforeTheMarkerForgetsAListedAbort(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, rctest.RecordOf(1, 7), batchtest.Data(2, 2))
		env.Update(func() {
			stub.Aborted = batchtest.Aborted(7, 1)
			stub.MaxBatches = 1
		})
		c := env.Consumer(rctest.StartAt(1))
		require.Equal(t, []int64{2}, rctest.ReadOffsets(t, c, 1))
		env.Update(func() { stub.Aborted = nil })
		rctest.Seek(c, 1)
		require.Equal(t, []int64{1, 2}, rctest.ReadOffsets(t, c, 2))
	})
}

func TestSeekAfterALeakFollowsTheMarker(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 0), rctest.RecordOf(1, 7))
		env.Update(func() { stub.MaxBatches = 1 })
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, []int64{0, 1}, rctest.ReadOffsets(t, c, 2))
		env.AppendLog(stub, batchtest.Abort(2, 7), batchtest.Data(3, 3))
		require.Equal(t, []int64{3}, rctest.ReadOffsets(t, c, 1))
		rctest.Seek(c, 1)
		require.Equal(t, []int64{3}, rctest.ReadOffsets(t, c, 1))
	})
}

// The first response exceeds the room for a copy, so its records are to be fetched again.
func TestRetentionAfterAnUndecidedResponseSkipsNothingElse(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(1, 1).Txn(7).Size(2<<20), batchtest.Commit(2, 7), batchtest.Data(3, 4))
		env.Update(func() { env.EditFetch = func(*kmsg.FetchRequest, *kmsg.FetchResponse) { stub.Start = 3 } })
		c := env.Consumer(rctest.StartAt(1), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), rcconsumer.BufferBytes(300<<10), raisedAppends)
		require.Equal(t, []int64{3, 4}, rctest.ReadOffsets(t, c, 2))
	})
}

func TestRetentionAfterAnEvictionSkipsNothingElse(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(1, 2), batchtest.Data(3, 4))
		c := env.Consumer(rctest.StartAt(1), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))
		rctest.Eventually(t, "the records", func() bool { return c.BufferedFetchRecords() == 4 })
		env.Update(func() { stub.Start = 3 })
		testhook.Evict(c, rctest.Topic, 0)
		require.Equal(t, []int64{3, 4}, rctest.ReadOffsets(t, c, 2))
	})
}
