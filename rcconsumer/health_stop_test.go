package rcconsumer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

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
		{"corrupt", unreadable, "t/0 (batch at offset 10 is damaged or not supported)", logWithMiddleBatch(batchtest.Data(10, 19).Flip(-3)), nil},
		{"undecodable", unreadable, "t/0 (batch at offset 10 is damaged or not supported)", logWithMiddleBatch(undecodableBatch()), nil},
		{
			"too large", stopped, "t/0 (batch at offset 10 is too large)",
			logWithMiddleBatch(batchtest.Data(10, 19).Size(1000).Codec(batchtest.Gzip)),
			[]kgo.Opt{kgo.MaxDecompressBatchBytes(5000)},
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0, test.log...)
				hc := env.healthConsumer(append(test.opts, startAt(0))...)
				h, first := hc.waitForCause(t, test.cause)
				require.Contains(t, first.Text, test.text)
				require.True(t, h.Ready && h.Live)
				for range 200 {
					time.Sleep(300 * time.Millisecond)
					_, r := hc.waitForCause(t, test.cause)
					require.Equal(t, first.Since, r.Since, "refetching the batch must not reset the age of the failure")
				}
				seek(hc.Consumer, 20)
				hc.waitHealthy(t)
				env.update(func() { stub.log = batchtest.Log{batchtest.Data(0, 29)} })
				seek(hc.Consumer, 0)
				for range 1000 {
					require.Empty(t, hc.Health().Reasons, "the failure must not reappear after a seek")
					time.Sleep(time.Millisecond)
				}
			})
		})
	}
}

func TestHealthReportsAnomalyStop(t *testing.T) {
	test := anomalyCases()[0]
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, test.log...)
		stub.aborted, stub.maxBatches = test.aborted, test.maxBatches
		hc := env.healthConsumer(startAt(0), rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail))
		_, r := hc.waitForCause(t, rcconsumer.CauseStopped)
		require.Contains(t, r.Text, "entry in the list of aborted transactions")
		seek(hc.Consumer, 5)
		hc.waitHealthy(t)
	})
}

func TestHealthReportsRecreatedTopicWithoutReset(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		hc := env.healthConsumer(kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()))
		hc.waitHealthy(t)
		require.NoError(t, env.DeleteTopic(topic))
		require.NoError(t, env.CreateTopic(topic, 1, nil))
		hc.waitForCause(t, rcconsumer.CauseStopped, "t/0 (UNKNOWN_TOPIC_ID)")
		seek(hc.Consumer, 0)
		hc.waitHealthy(t)
	})
}

func TestHealthReportsMissingCommittedOffset(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(3)...)
		committed := kgo.ConsumeStartOffset(kgo.NewOffset().AtCommitted())
		for _, opts := range [][]kgo.Opt{{startFrom(kgo.NewOffset().AtCommitted())}, inGroup(committed)} {
			hc := env.healthConsumer(opts...)
			hc.waitForCause(t, rcconsumer.CauseStopped, "t/0 (partition has no prior committed offset)")
			seek(hc.Consumer, 1)
			hc.waitHealthy(t)
		}
	})
}

func TestHealthReportsValidationFailure(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		env.failEpochQueries(kerr.KafkaStorageError, 5)
		hc := env.healthConsumer(atEpoch(0, 0))
		hc.waitForCause(t, rcconsumer.CauseListOffsets, "t/0 (KAFKA_STORAGE_ERROR)")
		hc.waitHealthy(t)
	})
}

// One response has no usable batch, and the other contradicts ListOffsets.
func TestHealthReportsInvalidResponses(t *testing.T) {
	for name, test := range map[string]struct {
		cause  rcconsumer.Cause
		text   string
		script func(partitionFetch) *kmsg.FetchResponseTopicPartition
	}{
		"batches below the fetch offset": {
			rcconsumer.CauseUnreadable, "t/0 (no complete batch at offset 5)",
			func(partitionFetch) *kmsg.FetchResponseTopicPartition {
				return batchtest.Log{batchtest.Data(0, 4)}.Partition(nil)
			},
		},
		"spurious OFFSET_OUT_OF_RANGE": {
			rcconsumer.CauseFetch, "t/0 (OFFSET_OUT_OF_RANGE)",
			func(partitionFetch) *kmsg.FetchResponseTopicPartition { return errorPartition(kerr.OffsetOutOfRange) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0, batchtest.Data(0, 4))
				hc := env.healthConsumer(startAt(5))
				hc.waitHealthy(t)
				env.update(func() { stub.handler = test.script })
				_, first := hc.waitForCause(t, test.cause, test.text)
				time.Sleep(time.Minute)
				_, r := hc.waitForCause(t, test.cause)
				require.Equal(t, first.Since, r.Since)
				clearFetchError(env, hc)
				hc.waitHealthy(t)
			})
		})
	}
}

// A response with records clears a failure, just as an empty response does.
func TestFetchedRecordsClearFetchFailure(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		hc := env.healthConsumer(startAt(0))
		hc.waitHealthy(t)
		injectFetchError(kerr.KafkaStorageError)(env, hc)
		hc.waitForCause(t, rcconsumer.CauseFetch)
		env.update(func() {
			env.fetchDelay = 100 * time.Millisecond
			stub.handler = func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
				return batchtest.Log{batchtest.Data(pf.offset, pf.offset)}.Partition(nil)
			}
		})
		hc.waitHealthy(t)
	})
}

func TestSeekClearsListOffsetsFailure(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		failListOffsets := func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
			for i := range resp.Topics {
				for k := range resp.Topics[i].Partitions {
					resp.Topics[i].Partitions[k].ErrorCode = kerr.UnknownServerError.Code
				}
			}
		}
		env.locked(func() { env.editListOffsets = failListOffsets })
		hc := env.healthConsumer(startFrom(kgo.NewOffset().AtEnd()))
		hc.waitForCause(t, rcconsumer.CauseListOffsets, "t/0 (UNKNOWN_SERVER_ERROR)")
		seek(hc.Consumer, 0)
		hc.waitHealthy(t)

		env.failEpochQueries(kerr.KafkaStorageError, 1000)
		hc.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {0: {Epoch: 1, Offset: 5}}})
		hc.waitForCause(t, rcconsumer.CauseListOffsets, "t/0 (KAFKA_STORAGE_ERROR)")
		seek(hc.Consumer, 5)
		hc.waitHealthy(t)
	})
}
