package rcworker_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/progress"
	"example.com/readcommitted/rcworker"
)

// In these tests, handlers pass their input records to Produce, which rewrites them.

// forwarder produces the records that a handler gets.
type forwarder struct {
	t      *testing.T
	client *kgo.Client

	mu   sync.Mutex
	seen []string // each record before its Produce
}

func (f *fixture) newForwarder() *forwarder {
	f.createTopic(otherTopic, 1)
	f.Produce(f.t, otherTopic, 0, batchOf("earlier")) // so that the new offsets differ from the inputs'
	return &forwarder{t: f.t, client: f.Client(f.t)}
}

// identityOf has each field that Produce rewrites, except the context.
func identityOf(r *kgo.Record) string {
	return fmt.Sprint(r.Topic, r.Partition, r.Offset, r.LeaderEpoch, r.Timestamp.UnixMilli(), r.ProducerID, r.ProducerEpoch, r.Attrs)
}

func (fw *forwarder) forward(ctx context.Context, records ...*kgo.Record) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // Produce stores ctx in the record
	for _, r := range records {
		fw.mu.Lock()
		fw.seen = append(fw.seen, identityOf(r))
		fw.mu.Unlock()
		r.Topic = otherTopic
		r.Timestamp = time.Time{}
	}
	assert.NoError(fw.t, fw.client.ProduceSync(ctx, records...).FirstErr())
}

func (fw *forwarder) identities() []string {
	fw.mu.Lock()
	defer fw.mu.Unlock()
	return slices.Clone(fw.seen)
}

// writeOld writes a record with an old timestamp for each key, and returns the topic's records.
func (f *fixture) writeOld(keys ...string) []*kgo.Record {
	for _, key := range keys {
		f.write(&kgo.Record{Topic: topic, Key: []byte(key), Timestamp: time.UnixMilli(5000)})
	}
	return readAll(f.t, f.Cluster, topic)
}

func TestRetryAndDeadLetterOfAProducedInput(t *testing.T) {
	for name, start := range singleRecordWays {
		t.Run(name, func(t *testing.T) {
			withDeadLetters(t, func(t *testing.T, f *fixture) {
				input, fw := f.writeOld("x")[0], f.newForwarder()
				start(f, rcworker.Config{Retries: 2, DeadLetterTopic: deadTopic}, func(ctx context.Context, r *kgo.Record) error {
					fw.forward(ctx, r)
					return errHandler
				})
				f.awaitCommit(0, 1)
				require.Equal(t, slices.Repeat([]string{identityOf(input)}, 3), fw.identities())
				letter := readAll(t, f.Cluster, deadTopic)[0]
				require.Equal(t, recordID{0, 0}, originOf(letter))
				require.Equal(t, topic, headerOf(letter, rcworker.HeaderTopic))
				require.Equal(t, "5000", headerOf(letter, rcworker.HeaderTimestamp))
			})
		})
	}
}

func TestBadRecordsOfAProducedBatch(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		inputs, fw := f.writeOld("a", "x", "b", "x"), f.newForwarder()
		f.start(rcworker.Config{
			BatchWait: time.Second, Retries: -1,
			HandleBatch: func(ctx context.Context, records []*kgo.Record) error {
				fw.forward(ctx, records...)
				return withoutBad(1, new(batchLog).handle)(ctx, records)
			},
			OnFailure: func(ctx context.Context, failure *rcworker.HandlerError) error {
				assert.Equal(t, failure.Offset, failure.Records[0].Offset)
				fw.forward(ctx, failure.Records...)
				return nil
			},
		})
		f.awaitCommit(0, 4)
		var want []string
		for _, offset := range slices.Concat([]int{0, 1, 2, 3}, []int{1}, []int{0, 2, 3}, []int{3}, []int{0, 2}) { // calls alternate with OnFailure
			want = append(want, identityOf(inputs[offset]))
		}
		require.Equal(t, want, fw.identities())
	})
}

// One partition is revoked while OnFailure has the mixed batch, so the other one's record gets another call.
func TestRestOfABatchThatOnFailureHasProduced(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		f.produce(0, "a")
		f.produce(1, "a")
		fw := f.newForwarder()
		cfg := rcworker.Config{
			MixPartitions: true, BatchWait: time.Second, Retries: -1,
			HandleBatch: func(_ context.Context, records []*kgo.Record) error {
				if len(records) == 2 {
					return errHandler
				}
				assert.Equal(t, topic, records[0].Topic)
				assert.Zero(t, records[0].Offset)
				return nil
			},
			OnFailure: func(ctx context.Context, failure *rcworker.HandlerError) error {
				fw.forward(ctx, failure.Records...)
				return work(ctx, time.Hour)
			},
		}
		first := f.start(cfg)
		f.await("OnFailure", func() bool { return len(fw.identities()) == 2 })
		f.start(cfg)
		f.awaitCommit(0, 1)
		f.awaitCommit(1, 1)
		require.EqualValues(t, 1, first.Stats().Handled)
	})
}

// kgo keeps a buffered record's length in its LeaderEpoch, so the worker must not write to that record.
func TestRetryLeavesABufferedInputToTheProducer(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.createTopic(otherTopic, 1)
		input := f.writeOld("x")[0]
		producer := f.Client(t, kgo.ManualFlushing())
		var buffered *kgo.Record
		f.start(rcworker.Config{Retries: 1, Handle: func(ctx context.Context, r *kgo.Record) error {
			if buffered != nil {
				assert.NotSame(t, buffered, r)
				assert.Equal(t, identityOf(input), identityOf(r))
				return producer.Flush(ctx)
			}
			buffered = r
			r.Topic = otherTopic
			producer.Produce(ctx, r, nil)
			return errHandler
		}})
		f.awaitCommit(0, 1)
		require.Equal(t, "x", string(readAll(t, f.Cluster, otherTopic)[0].Key))
	})
}

// The new copies of offsets 1 and 2 get the offsets 3 and 4, which the worker has yet to handle.
func TestCommitAndMetadataAfterProducingToTheInputTopic(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "xab")
		producer := f.Client(t)
		cfg := rcworker.Config{IsolateKeys: true, Concurrency: 2, Retries: 1000, Handle: func(ctx context.Context, r *kgo.Record) error {
			if string(r.Key) == "x" {
				return rcworker.KeyFailure(errHandler)
			}
			r.Key = []byte("x")
			return producer.ProduceSync(ctx, r).FirstErr()
		}}
		first := f.start(cfg)
		f.await("the other keys", func() bool { return first.Stats().Handled == 2 })
		require.NoError(t, first.stop())
		require.Zero(t, f.committed(0))
		require.True(t, progress.IsDescription(f.commitOf(topic, 0).Metadata))

		var j journal
		cfg.Handle = j.handle
		f.start(cfg)
		f.awaitCommit(0, 5)
		require.Equal(t, []int64{0, 3, 4}, j.of(0))
	})
}

func TestTransformThatReturnsItsInputAfterARetry(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.createTopic(topic+".copy", 1)
		f.produce(0, "ab")
		failed := false
		f.startTransform(rcworker.Config{Retries: 1, Transform: func(_ context.Context, r *kgo.Record) ([]*kgo.Record, error) {
			r.Topic += ".copy"
			if !failed {
				failed = true
				return nil, errHandler
			}
			return []*kgo.Record{r}, nil
		}})
		f.awaitCommit(0, 2)
		require.Len(t, readAll(t, f.Cluster, topic+".copy"), 2)
	})
}

func TestReplayOfAProducedInput(t *testing.T) {
	withDeadLetters(t, func(t *testing.T, f *fixture) {
		f.write(letterOf(group, 3, 5))
		fw := f.newForwarder()
		r := replayer{fixture: f, cfg: rcworker.Config{Retries: 1, Handle: func(ctx context.Context, r *kgo.Record) error {
			fw.forward(ctx, r)
			return errHandler
		}}}
		r.require(allWaiting, rcworker.ReplayStats{DeadLettered: 1})
		require.Len(t, fw.identities(), 2)
		require.Equal(t, fw.identities()[0], fw.identities()[1])
		letters := readAll(t, f.Cluster, deadTopic)
		require.Equal(t, letters[0].Headers[:5], letters[1].Headers[:5])
	})
}
