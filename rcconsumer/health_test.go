package rcconsumer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// healthFault is a reversible fault and the reason that Health must report for
// it.
type healthFault struct {
	name    string
	cause   rcconsumer.Cause
	text    string // substring of the reason
	unready bool
	opts    []kgo.Opt
	inject  func(*testEnv, *healthConsumer)
	repair  func(*testEnv, *healthConsumer)
}

// injectFetchError returns a function that makes fetches of partition 0 fail
// with err.
func injectFetchError(err *kerr.Error) func(*testEnv, *healthConsumer) {
	return func(env *testEnv, _ *healthConsumer) {
		env.update(func() {
			env.stubs[0].handler = func(partitionFetch) *kmsg.FetchResponseTopicPartition { return errorPartition(err) }
		})
	}
}

func clearFetchError(env *testEnv, _ *healthConsumer) {
	env.update(func() { env.stubs[0].handler = nil })
}

// persistentFault returns functions that install and remove f.
func persistentFault(stub kfake.Fault) (begin, end func(*testEnv, *healthConsumer)) {
	stub.Count = -1
	var remove func()
	return func(env *testEnv, _ *healthConsumer) { remove = env.Fault(stub).Remove }, func(*testEnv, *healthConsumer) { remove() }
}

var fetchFaults = []healthFault{
	{
		name: "all brokers unreachable", cause: rcconsumer.CauseUnreachable, text: "dial 127.0.0.1:9092", unready: true,
		inject: func(_ *testEnv, hc *healthConsumer) { hc.dialer.disconnect(connRefused()) }, repair: func(_ *testEnv, hc *healthConsumer) { hc.dialer.restore() },
	},
	{
		name: "one broker disconnects", cause: rcconsumer.CauseBroker, text: "broker 1 (closed at once",
		inject: func(env *testEnv, _ *healthConsumer) { env.update(func() { env.disconnectFetch[1] = true }) },
		repair: func(env *testEnv, _ *healthConsumer) { env.update(func() { env.disconnectFetch[1] = false }) },
	},
	{
		name: "one broker times out", cause: rcconsumer.CauseBroker, text: "broker 1 (timeout)",
		inject: func(env *testEnv, _ *healthConsumer) { env.update(func() { env.hangFetch[1] = true }) },
		repair: func(env *testEnv, _ *healthConsumer) { env.update(func() { env.hangFetch[1] = false }) },
	},
	{
		name: "Metadata fails", cause: rcconsumer.CauseMetadata, text: "metadata cannot be had",
		inject: func(env *testEnv, hc *healthConsumer) {
			env.locked(func() { env.disconnectMetadata = true })
			hc.AddConsumeTopics("new")
		},
		repair: func(env *testEnv, hc *healthConsumer) {
			env.locked(func() { env.disconnectMetadata = false })
			hc.PurgeTopicsFromConsuming("new")
		},
	},
	{
		name: "unknown topic", cause: rcconsumer.CauseTopic, text: "later (UNKNOWN_TOPIC_OR_PARTITION)",
		inject: func(_ *testEnv, hc *healthConsumer) { hc.AddConsumeTopics("later") },
		repair: func(_ *testEnv, hc *healthConsumer) { hc.PurgeTopicsFromConsuming("later") },
	},
	{
		name: "unknown leader", cause: rcconsumer.CauseLeader, text: "t/0 (NOT_LEADER_FOR_PARTITION)",
		inject: injectFetchError(kerr.NotLeaderForPartition), repair: clearFetchError,
	},
	{
		name: "missing topic ACL", cause: rcconsumer.CauseMissingRight, text: "t/0 (TOPIC_AUTHORIZATION_FAILED)",
		inject: injectFetchError(kerr.TopicAuthorizationFailed), repair: clearFetchError,
	},
	{
		name: "storage error", cause: rcconsumer.CauseFetch, text: "t/0 (KAFKA_STORAGE_ERROR)",
		inject: injectFetchError(kerr.KafkaStorageError), repair: clearFetchError,
	},
	{
		name: "corrupt log on the broker", cause: rcconsumer.CauseUnreadable, text: "t/0 (CORRUPT_MESSAGE)",
		inject: injectFetchError(kerr.CorruptMessage), repair: clearFetchError,
	},
	{
		name: "an open transaction", cause: rcconsumer.CauseBlocked, text: "t/0 (last stable offset 5, high watermark 8)",
		opts: []kgo.Opt{rcconsumer.BlockedAfter(20 * time.Second)},
		inject: func(env *testEnv, _ *healthConsumer) {
			env.update(func() {
				f := env.stubs[0]
				f.log, f.hw = append(f.log, batchtest.Data(f.hw, f.hw+2)), f.hw+3
			})
		},
		repair: func(env *testEnv, _ *healthConsumer) { env.update(func() { env.stubs[0].lso = env.stubs[0].hw }) },
	},
	{
		name: "ListOffsets fails", cause: rcconsumer.CauseListOffsets, text: "t/2 (UNKNOWN_SERVER_ERROR)",
		inject: func(env *testEnv, hc *healthConsumer) {
			env.locked(func() {
				env.editListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
					for i := range resp.Topics {
						for k := range resp.Topics[i].Partitions {
							resp.Topics[i].Partitions[k].ErrorCode = kerr.UnknownServerError.Code
						}
					}
				}
			})
			third := map[string]map[int32]kgo.Offset{topic: {2: kgo.NewOffset().AtEnd()}}
			hc.RemoveConsumePartitions(map[string][]int32{topic: {2}})
			hc.AddConsumePartitions(third)
		},
		repair: func(env *testEnv, _ *healthConsumer) { env.locked(func() { env.editListOffsets = nil }) },
	},
	{
		name: "out of range without a reset policy", cause: rcconsumer.CauseStopped, text: "t/0 (OFFSET_OUT_OF_RANGE)",
		opts:   []kgo.Opt{kgo.ConsumeResetOffset(kgo.NoResetOffset())},
		inject: func(_ *testEnv, hc *healthConsumer) { seek(hc.Consumer, 99) },
		repair: func(_ *testEnv, hc *healthConsumer) { seek(hc.Consumer, 5) },
	},
	{
		name: "the application is not polling", cause: rcconsumer.CauseNotPolled, text: "records wait for a poll: t/0",
		inject: func(_ *testEnv, hc *healthConsumer) { hc.stopPolling(); seek(hc.Consumer, 0) },
		repair: func(_ *testEnv, hc *healthConsumer) { hc.startPolling() },
	},
}

// Health reports each failure that the consumer retries in the background. Its
// age grows until the first success, and restarts if the failure recurs.
func TestHealthReportsFaultsWithAge(t *testing.T) {
	t.Parallel()
	for _, fault := range fetchFaults {
		t.Run(fault.name, func(t *testing.T) {
			withEnv(t, 2, 3, func(t *testing.T, env *testEnv) {
				for p := range int32(3) {
					env.stub(p, batchtest.Data(0, 4))
				}
				starts := map[string]map[int32]kgo.Offset{topic: {0: offset5, 1: offset5, 2: offset5}}
				testFaultAndRecovery(t, env, fault, env.healthConsumer(append(fault.opts, kgo.ConsumePartitions(starts))...))
			})
		})
	}
}

var offset5 = kgo.NewOffset().At(5)

func testFaultAndRecovery(t *testing.T, env *testEnv, fault healthFault, hc *healthConsumer) {
	t.Helper()
	hc.waitHealthy(t)
	began := time.Now()
	fault.inject(env, hc)
	h, first := hc.waitForCause(t, fault.cause, fault.text)
	require.Equal(t, !fault.unready, h.Ready, "%q", h.Reasons)
	require.True(t, h.Live)
	for range 3 {
		time.Sleep(20 * time.Second)
		h, r := hc.waitForCause(t, fault.cause)
		require.Equal(t, first.Since, r.Since, "%q", h.Reasons)
		require.Equal(t, first.Text, r.Text)
		require.Equal(t, time.Since(r.Since), r.Age)
		require.Equal(t, !fault.unready, h.Ready, "%q", h.Reasons)
		require.True(t, h.Live)
	}
	require.WithinDuration(t, began, first.Since, time.Minute)
	fault.repair(env, hc)
	hc.waitHealthy(t)
	time.Sleep(time.Minute)
	hc.waitHealthy(t)

	again := time.Now()
	fault.inject(env, hc)
	h, r := hc.waitForCause(t, fault.cause)
	require.False(t, r.Since.Before(again), "%q", h.Reasons)
	fault.repair(env, hc)
	hc.waitHealthy(t)
}
