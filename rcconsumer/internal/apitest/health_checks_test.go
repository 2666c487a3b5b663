package apitest

import (
	"context"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// healthFault is a reversible fault and the reason that Health must report for
// it.
type healthFault struct {
	name    string
	cause   rcconsumer.Cause
	text    string // substring of the reason
	unready bool
	opts    []kgo.Opt
	inject  func(*rctest.Env, *rctest.HealthConsumer)
	repair  func(*rctest.Env, *rctest.HealthConsumer)
}

// injectFetchError returns a function that makes fetches of partition 0 fail
// with err.
func injectFetchError(err *kerr.Error) func(*rctest.Env, *rctest.HealthConsumer) {
	return func(env *rctest.Env, _ *rctest.HealthConsumer) {
		env.Update(func() {
			env.Stubs[0].Handler = func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition { return rctest.ErrorPartition(err) }
		})
	}
}

func clearFetchError(env *rctest.Env, _ *rctest.HealthConsumer) {
	env.Update(func() { env.Stubs[0].Handler = nil })
}

// persistentFault returns functions that install and remove f.
func persistentFault(stub kfake.Fault) (begin, end func(*rctest.Env, *rctest.HealthConsumer)) {
	stub.Count = -1
	var remove func()
	return func(env *rctest.Env, _ *rctest.HealthConsumer) { remove = env.Fault(stub).Remove }, func(*rctest.Env, *rctest.HealthConsumer) { remove() }
}

var fetchFaults = []healthFault{
	{
		name: "all brokers unreachable", cause: rcconsumer.CauseUnreachable, text: "dial localhost:909", unready: true,
		inject: func(_ *rctest.Env, hc *rctest.HealthConsumer) { hc.Link.Disconnect() }, repair: func(_ *rctest.Env, hc *rctest.HealthConsumer) { hc.Link.Restore() },
	},
	{
		name: "one broker disconnects", cause: rcconsumer.CauseBroker, text: "broker 1 (connection closed immediately",
		inject: func(env *rctest.Env, _ *rctest.HealthConsumer) { env.Update(func() { env.DisconnectFetch[1] = true }) },
		repair: func(env *rctest.Env, _ *rctest.HealthConsumer) { env.Update(func() { env.DisconnectFetch[1] = false }) },
	},
	{
		name: "one broker times out", cause: rcconsumer.CauseBroker, text: "broker 1 (timeout)",
		inject: func(env *rctest.Env, _ *rctest.HealthConsumer) { env.Update(func() { env.HangFetch[1] = true }) },
		repair: func(env *rctest.Env, _ *rctest.HealthConsumer) { env.Update(func() { env.HangFetch[1] = false }) },
	},
	{
		name: "Metadata fails", cause: rcconsumer.CauseMetadata, text: "metadata refresh failed",
		inject: func(env *rctest.Env, hc *rctest.HealthConsumer) {
			env.Locked(func() { env.DisconnectMetadata = true })
			hc.AddConsumeTopics("new")
		},
		repair: func(env *rctest.Env, hc *rctest.HealthConsumer) {
			env.Locked(func() { env.DisconnectMetadata = false })
			hc.PurgeTopicsFromConsuming("new")
		},
	},
	{
		name: "unknown topic", cause: rcconsumer.CauseTopic, text: "later (UNKNOWN_TOPIC_OR_PARTITION)",
		inject: func(_ *rctest.Env, hc *rctest.HealthConsumer) { hc.AddConsumeTopics("later") },
		repair: func(_ *rctest.Env, hc *rctest.HealthConsumer) { hc.PurgeTopicsFromConsuming("later") },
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
		inject: func(env *rctest.Env, _ *rctest.HealthConsumer) {
			env.Update(func() {
				f := env.Stubs[0]
				f.Log = append(f.Log, batchtest.Data(f.HW, f.HW+2))
				f.HW += 3
			})
		},
		repair: func(env *rctest.Env, _ *rctest.HealthConsumer) {
			env.Update(func() { env.Stubs[0].LSO = env.Stubs[0].HW })
		},
	},
	{
		name: "ListOffsets fails", cause: rcconsumer.CauseListOffsets, text: "t/2 (UNKNOWN_SERVER_ERROR)",
		inject: func(env *rctest.Env, hc *rctest.HealthConsumer) {
			env.Locked(func() {
				env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
					for i := range resp.Topics {
						for k := range resp.Topics[i].Partitions {
							resp.Topics[i].Partitions[k].ErrorCode = kerr.UnknownServerError.Code
						}
					}
				}
			})
			third := map[string]map[int32]kgo.Offset{rctest.Topic: {2: kgo.NewOffset().AtEnd()}}
			hc.RemoveConsumePartitions(map[string][]int32{rctest.Topic: {2}})
			hc.AddConsumePartitions(third)
		},
		repair: func(env *rctest.Env, _ *rctest.HealthConsumer) { env.Locked(func() { env.EditListOffsets = nil }) },
	},
	{
		name: "out of range without a reset policy", cause: rcconsumer.CauseStopped, text: "t/0 (OFFSET_OUT_OF_RANGE)",
		opts:   []kgo.Opt{kgo.ConsumeResetOffset(kgo.NoResetOffset())},
		inject: func(_ *rctest.Env, hc *rctest.HealthConsumer) { rctest.Seek(hc.Consumer, 99) },
		repair: func(_ *rctest.Env, hc *rctest.HealthConsumer) { rctest.Seek(hc.Consumer, 5) },
	},
	{
		name: "the application is not polling", cause: rcconsumer.CauseNotPolled, text: "buffered records are not being polled: t/0",
		inject: func(_ *rctest.Env, hc *rctest.HealthConsumer) { hc.StopPolling(); rctest.Seek(hc.Consumer, 0) },
		repair: func(_ *rctest.Env, hc *rctest.HealthConsumer) { hc.StartPolling() },
	},
}

// Health reports each failure that the consumer retries in the background. Its
// age grows until the first success, and restarts if the failure recurs.
func TestHealthReportsFaultsWithAge(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for _, fault := range fetchFaults {
		t.Run(fault.name, func(t *testing.T) {
			rctest.WithEnv(t, 2, 3, func(t *testing.T, env *rctest.Env) {
				for p := range int32(3) {
					env.Stub(p, batchtest.Data(0, 4))
				}
				starts := map[string]map[int32]kgo.Offset{rctest.Topic: {0: offset5, 1: offset5, 2: offset5}}
				hc := env.NewHealthConsumer(append(fault.opts, kgo.ConsumePartitions(starts))...)
				rctest.WaitForPosition(t, hc.Consumer, 5) // it is ready before it has a partition to seek
				testFaultAndRecovery(t, env, fault, hc)
			})
		})
	}
}

var offset5 = kgo.NewOffset().At(5)

func testFaultAndRecovery(t *testing.T, env *rctest.Env, fault healthFault, hc *rctest.HealthConsumer) {
	t.Helper()
	hc.WaitHealthy(t)
	began := time.Now()
	fault.inject(env, hc)
	h, first := hc.WaitForCause(t, fault.cause, fault.text)
	require.Equal(t, !fault.unready, h.Ready, "%q", h.Reasons)
	require.True(t, h.Live)
	for range 3 {
		time.Sleep(20 * time.Second)
		h, r := hc.WaitForCause(t, fault.cause)
		require.Equal(t, first.Since, r.Since, "%q", h.Reasons)
		require.Equal(t, withoutPorts(first.Text), withoutPorts(r.Text))
		require.Equal(t, time.Since(r.Since), r.Age)
		require.Equal(t, !fault.unready, h.Ready, "%q", h.Reasons)
		require.True(t, h.Live)
	}
	require.WithinDuration(t, began, first.Since, time.Minute)
	fault.repair(env, hc)
	hc.WaitHealthy(t)
	time.Sleep(time.Minute)
	hc.WaitHealthy(t)

	again := time.Now()
	fault.inject(env, hc)
	h, r := hc.WaitForCause(t, fault.cause)
	require.False(t, r.Since.Before(again), "%q", h.Reasons)
	fault.repair(env, hc)
	hc.WaitHealthy(t)
}

// withoutPorts hides which broker a text names. In an outage, it is the one that failed last.
func withoutPorts(text string) string {
	return regexp.MustCompile(`localhost:\d+`).ReplaceAllString(text, "localhost")
}

// Health gives the offset of the batch, so that an operator can seek past it.
func TestHealthReportsUnreadableBatch(t *testing.T) {
	t.Parallel()
	stopped, unreadable := rcconsumer.CauseStopped, rcconsumer.CauseUnreadable
	for _, test := range []struct {
		name  string
		cause rcconsumer.Cause
		text  string
		log   []batchtest.Entry
		opts  []kgo.Opt
	}{
		{"corrupt", unreadable, "t/0 (batch at offset 10 is corrupt or unsupported)", rctest.LogWithMiddleBatch(batchtest.Data(10, 19).Flip(-3)), nil},
		{"undecodable", unreadable, "t/0 (batch at offset 10 is corrupt or unsupported)", rctest.LogWithMiddleBatch(rctest.UndecodableBatch()), nil},
		{
			"too large", stopped, "t/0 (batch at offset 10 is too large)",
			rctest.LogWithMiddleBatch(batchtest.Data(10, 19).Size(1000).Codec(batchtest.Gzip)),
			[]kgo.Opt{kgo.MaxDecompressBatchBytes(5000)},
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, test.log...)
				hc := env.NewHealthConsumer(append(test.opts, rctest.StartAt(0))...)
				h, first := hc.WaitForCause(t, test.cause)
				require.Contains(t, first.Text, test.text)
				require.True(t, h.Ready && h.Live)
				for range 200 {
					time.Sleep(300 * time.Millisecond)
					_, r := hc.WaitForCause(t, test.cause)
					require.Equal(t, first.Since, r.Since, "refetching the batch must not reset the age of the failure")
				}
				rctest.Seek(hc.Consumer, 20)
				hc.WaitHealthy(t)
				env.Update(func() { stub.Log = batchtest.Log{batchtest.Data(0, 29)} })
				rctest.Seek(hc.Consumer, 0)
				for range 1000 {
					require.Empty(t, hc.Health().Reasons, "the failure must not reappear after a seek")
					time.Sleep(time.Millisecond)
				}
			})
		})
	}
}

func TestHealthReportsAnomalyStop(t *testing.T) {
	test := rctest.AnomalyCases()[0]
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, test.Log...)
		stub.Aborted = test.Aborted
		stub.MaxBatches = test.MaxBatches
		hc := env.NewHealthConsumer(rctest.StartAt(0), rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail))
		_, r := hc.WaitForCause(t, rcconsumer.CauseStopped)
		require.Contains(t, r.Text, "aborted transaction anomaly")
		rctest.Seek(hc.Consumer, 5)
		hc.WaitHealthy(t)
	})
}

func TestHealthReportsRecreatedTopicWithoutReset(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		hc := env.NewHealthConsumer(kgo.ConsumeTopics(rctest.Topic), kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()))
		hc.WaitHealthy(t)
		require.NoError(t, env.DeleteTopic(rctest.Topic))
		require.NoError(t, env.CreateTopic(rctest.Topic, 1, nil))
		hc.WaitForCause(t, rcconsumer.CauseStopped, "t/0 (UNKNOWN_TOPIC_ID)")
		rctest.Seek(hc.Consumer, 0)
		hc.WaitHealthy(t)
	})
}

func TestHealthReportsMissingCommittedOffset(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(3)...)
		committed := kgo.ConsumeStartOffset(kgo.NewOffset().AtCommitted())
		for _, opts := range [][]kgo.Opt{{rctest.StartFrom(kgo.NewOffset().AtCommitted())}, rctest.InGroup(committed)} {
			hc := env.NewHealthConsumer(opts...)
			hc.WaitForCause(t, rcconsumer.CauseStopped, "t/0 (partition has no prior committed offset)")
			rctest.Seek(hc.Consumer, 1)
			hc.WaitHealthy(t)
		}
	})
}

func TestHealthReportsValidationFailure(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		env.FailEpochQueries(kerr.KafkaStorageError, 5)
		hc := env.NewHealthConsumer(rctest.AtEpoch(0, 0))
		hc.WaitForCause(t, rcconsumer.CauseListOffsets, "t/0 (KAFKA_STORAGE_ERROR)")
		hc.WaitHealthy(t)
	})
}

// One response has no usable batch, and the other contradicts ListOffsets.
func TestHealthReportsInvalidResponses(t *testing.T) {
	for name, test := range map[string]struct {
		cause  rcconsumer.Cause
		text   string
		script func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition
	}{
		"batches below the fetch offset": {
			rcconsumer.CauseUnreadable, "t/0 (no complete batch at offset 5)",
			func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
				return batchtest.Log{batchtest.Data(0, 4)}.Partition(nil)
			},
		},
		"spurious OFFSET_OUT_OF_RANGE": {
			rcconsumer.CauseFetch, "t/0 (OFFSET_OUT_OF_RANGE)",
			func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
				return rctest.ErrorPartition(kerr.OffsetOutOfRange)
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, batchtest.Data(0, 4))
				hc := env.NewHealthConsumer(rctest.StartAt(5))
				hc.WaitHealthy(t)
				env.Update(func() { stub.Handler = test.script })
				_, first := hc.WaitForCause(t, test.cause, test.text)
				time.Sleep(time.Minute)
				_, r := hc.WaitForCause(t, test.cause)
				require.Equal(t, first.Since, r.Since)
				clearFetchError(env, hc)
				hc.WaitHealthy(t)
			})
		})
	}
}

// A response with records clears a failure, just as an empty response does.
func TestFetchedRecordsClearFetchFailure(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		hc := env.NewHealthConsumer(rctest.StartAt(0))
		hc.WaitHealthy(t)
		injectFetchError(kerr.KafkaStorageError)(env, hc)
		hc.WaitForCause(t, rcconsumer.CauseFetch)
		env.Update(func() {
			env.FetchDelay = 100 * time.Millisecond
			stub.Handler = func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
				return batchtest.Log{batchtest.Data(pf.Offset, pf.Offset)}.Partition(nil)
			}
		})
		hc.WaitHealthy(t)
	})
}

func TestSeekClearsListOffsetsFailure(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		failListOffsets := func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
			for i := range resp.Topics {
				for k := range resp.Topics[i].Partitions {
					resp.Topics[i].Partitions[k].ErrorCode = kerr.UnknownServerError.Code
				}
			}
		}
		env.Locked(func() { env.EditListOffsets = failListOffsets })
		hc := env.NewHealthConsumer(rctest.StartFrom(kgo.NewOffset().AtEnd()))
		hc.WaitForCause(t, rcconsumer.CauseListOffsets, "t/0 (UNKNOWN_SERVER_ERROR)")
		rctest.Seek(hc.Consumer, 0)
		hc.WaitHealthy(t)

		env.FailEpochQueries(kerr.KafkaStorageError, 1000)
		hc.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {0: {Epoch: 1, Offset: 5}}})
		hc.WaitForCause(t, rcconsumer.CauseListOffsets, "t/0 (KAFKA_STORAGE_ERROR)")
		rctest.Seek(hc.Consumer, 5)
		hc.WaitHealthy(t)
	})
}

// A slow loop over Records is healthy, no matter how rarely Health is called.
func TestSlowRecordsLoopIsHealthy(t *testing.T) {
	kafkatest.SkipIfShort(t, "fetches for 40 minutes of virtual time")
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 99))
		c := env.Consumer(rctest.StartAt(0))
		n := 0
		for _, err := range c.Records(t.Context()) {
			require.NoError(t, err)
			time.Sleep(20 * time.Second)
			n++
			if n%30 == 0 { // every ten minutes
				require.Empty(t, c.Health().Reasons)
			}
			if n == 95 { // five records after the last Health call
				break
			}
		}
		left := time.Now()
		time.Sleep(10 * time.Minute)
		h := c.Health()
		r, ok := rctest.FindReason(h, rcconsumer.CauseNotPolled)
		require.True(t, ok, "%q", h.Reasons)
		require.WithinDuration(t, left, r.Since, 31*time.Second, "activity is sampled every 10 s, and the last record took 20 s")
	})
}

// If records arrive after the last poll, the age is measured from their arrival.
func TestNotPolledAgeStartsWhenRecordsArrive(t *testing.T) {
	kafkatest.Slow(t)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		c := env.Consumer(rctest.StartAt(0))
		time.Sleep(rctest.LongIdle)
		env.Update(func() {
			stub.Log = append(stub.Log, batchtest.Data(0, 4))
			stub.LSO = 5
			stub.HW = 5
		})
		time.Sleep(50 * time.Second)
		require.Empty(t, c.Health().Reasons)
		time.Sleep(20 * time.Second)
		r, ok := rctest.FindReason(c.Health(), rcconsumer.CauseNotPolled)
		require.True(t, ok)
		require.InDelta(t, 70*time.Second, r.Age, float64(time.Second))
		rctest.ReadOffsets(t, c, 5)
		require.Empty(t, c.Health().Reasons)
	})
}

// Overlapping transactions keep the LSO below the high watermark, but no record
// waits long.
func TestAdvancingLSOIsNotBlocked(t *testing.T) {
	kafkatest.Slow(t)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 4))
		hc := env.NewHealthConsumer(kgo.ConsumeTopics(rctest.Topic))
		hc.WaitHealthy(t)
		for range 30 {
			env.Update(func() {
				stub.LSO = stub.HW
				stub.Log = append(stub.Log, batchtest.Data(stub.HW, stub.HW+2))
				stub.HW += 3
			})
			time.Sleep(20 * time.Second)
			require.Empty(t, hc.Health().Reasons)
		}
	})
}

func manualCommitConsumer(env *rctest.Env) *rctest.HealthConsumer {
	return env.NewHealthConsumer(rctest.InGroup(kgo.DisableAutoCommit(), kgo.AutoCommitInterval(time.Hour))...)
}

func commitNow(hc *rctest.HealthConsumer) { _ = hc.CommitUncommittedOffsets(context.Background()) }

// Any successful commit, manual or automatic, clears the failure.
func TestSuccessfulCommitClearsCommitFailure(t *testing.T) {
	kafkatest.Slow(t)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		hc := manualCommitConsumer(env)
		env.Produce(rctest.Topic, 0, "x")
		rctest.Eventually(t, "a record", func() bool { return rctest.Position(hc.Consumer).Next == 1 })
		rejected := env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.OffsetMetadataTooLarge, Count: -1})
		commitNow(hc)
		_, first := hc.WaitForCause(t, rcconsumer.CauseCommit)
		time.Sleep(10 * time.Minute)
		commitNow(hc)
		_, r := hc.WaitForCause(t, rcconsumer.CauseCommit)
		require.Equal(t, first.Since, r.Since)
		rejected.Remove()
		commitNow(hc)
		require.Empty(t, hc.Health().Reasons)
	})
}

// A commit failure is irrelevant once the member no longer owns the partition.
func TestUnassignmentClearsCommitFailure(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		hc := env.NewHealthConsumer(rctest.InGroup(kgo.AutoCommitInterval(time.Second), kgo.Balancers(kgo.RangeBalancer()))...)
		env.Produce(rctest.Topic, 0, "x")
		rejected := env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.OffsetMetadataTooLarge, Count: -1})
		hc.WaitForCause(t, rcconsumer.CauseCommit)
		hc.PurgeTopicsFromConsuming(rctest.Topic)
		rctest.Eventually(t, "an empty assignment", func() bool { return len(rctest.Assignment(hc.Consumer)) == 0 })
		hc.WaitHealthy(t)
		rejected.Remove()
	})
}

// An idle client sends no request that could clear a failure, so the failure
// expires.
func TestIdleClientFailureExpires(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		link := env.NewLink()
		c := env.Consumer(link.Option())
		require.NoError(t, c.Ping(t.Context()))
		time.Sleep(time.Minute)
		link.Disconnect()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		require.Error(t, c.Ping(ctx))
		h := c.Health()
		require.False(t, h.Ready)
		require.Equal(t, rcconsumer.CauseUnreachable, h.Details[0].Cause)
		time.Sleep(time.Minute + time.Second)
		require.Equal(t, rcconsumer.Health{Ready: true, Live: true}, c.Health())
	})
}

func TestPartitionMissingFromFetchResponsesIsReported(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0) // the response omits partitions without a stub
		env.NewHealthConsumer(rctest.FirstPartitions(2)).WaitForCause(t, rcconsumer.CauseFetch, "t/1")
	})
}
