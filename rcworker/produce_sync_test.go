package rcworker_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcworker"
)

// noise returns bytes that no codec can compress.
func noise(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b) // it never fails
	return b
}

func produceKeySync(ctx context.Context, r *kgo.Record) error {
	return rcworker.ProduceSync(ctx, outputOf(r))
}

// withSmallTopic has a handler that writes to a topic for small batches. The output of key x is too large for it.
func withSmallTopic(t *testing.T, produce func(context.Context, ...*kgo.Record) error, test func(*testing.T, *fixture, rcworker.Config)) {
	t.Helper()
	withDeadLetters(t, func(t *testing.T, f *fixture) {
		require.NoError(t, f.Fake().CreateTopic(outputTopic, 1, map[string]string{"max.message.bytes": "10000"}))
		f.produce(0, "abcxdef")
		test(t, f, rcworker.Config{Concurrency: 8, Retries: -1, DeadLetterTopic: deadTopic, Handle: func(ctx context.Context, r *kgo.Record) error {
			output := outputOf(r)
			if string(r.Key) == "x" {
				output.Value = noise(20_000)
			}
			return produce(ctx, output)
		}})
	})
}

func TestRejectedOutputStopsRun(t *testing.T) {
	withSmallTopic(t, rcworker.Produce, func(t *testing.T, f *fixture, cfg rcworker.Config) {
		err := f.start(cfg).wait()
		require.ErrorIs(t, err, kerr.MessageTooLarge)
		require.ErrorContains(t, err, "another record of its batch")
		require.LessOrEqual(t, f.committed(0), int64(3))
	})
}

func TestProduceSyncFailsOnlyTheRejectedRecord(t *testing.T) {
	withSmallTopic(t, rcworker.ProduceSync, func(t *testing.T, f *fixture, cfg rcworker.Config) {
		m := f.start(cfg)
		f.awaitCommit(0, 7)
		require.EqualValues(t, 1, m.Stats().DeadLettered)
		require.ElementsMatch(t, strings.Split("abcdef", ""), strings.Fields(f.output()))
	})
}

func TestTimeoutOfAProduceSyncFailsNoOtherOutput(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		m := f.start(rcworker.Config{Concurrency: 2, Retries: math.MaxInt, Handle: func(ctx context.Context, r *kgo.Record) error {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			if r.Offset == 0 {
				return rcworker.ProduceSync(ctx, outputOf(r))
			}
			time.Sleep(time.Second)
			return rcworker.Produce(ctx, outputOf(r))
		}})
		time.AfterFunc(20*time.Second, f.refuseOutputs())
		f.produce(0, "ab")
		f.awaitCommit(0, 2)
		require.Positive(t, m.Stats().Failures)
		require.NoError(t, m.stop())
		require.Contains(t, f.output(), "b")
	})
}

func TestTimeoutsOfProduceSyncHoldUpNoOtherOutput(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		defer f.refuseOutputs()()
		f.createTopic(otherTopic, 1)
		f.start(rcworker.Config{Handle: func(ctx context.Context, r *kgo.Record) error {
			for range 200 {
				short, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
				_ = rcworker.ProduceSync(short, outputOf(r)) // the topic is down
				cancel()
			}
			return rcworker.ProduceSync(ctx, &kgo.Record{Topic: otherTopic})
		}})
		f.produce(0, "a")
		f.awaitCommit(0, 1)
	})
}

func TestTimedOutProduceSyncPrecedesLaterOutputs(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		time.AfterFunc(20*time.Second, f.refuseOutputs())
		f.start(rcworker.Config{Order: rcworker.ByPartition, Retries: math.MaxInt, Handle: syncWithin(100*time.Millisecond, outputOf)}, kgo.MaxBufferedRecords(2), lingering)
		f.produce(0, "abc")
		f.awaitCommit(0, 3)
		require.Regexp(t, "^(a )+(b )+c( c)*$", f.output())
	})
}

func TestErrorBlamesNoOtherRecordIfThereIsNone(t *testing.T) {
	for name, failure := range map[string]struct {
		err  *kerr.Error
		keys string
	}{"a lone record": {kerr.MessageTooLarge, "a"}, "an error of the topic": {kerr.TopicAuthorizationFailed, "abc"}} {
		t.Run(name, func(t *testing.T) {
			withOutput(t, 1, func(t *testing.T, f *fixture) {
				f.produce(0, failure.keys)
				f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: outputTopic, Err: failure.err, Count: -1})
				err := f.start(rcworker.Config{Handle: produceKey}).wait()
				require.ErrorIs(t, err, failure.err)
				require.NotContains(t, err.Error(), "another record")
			})
		})
	}
}

// Each call has several outputs for two topics, and no topic takes all of them in one batch. Every fifth input is bad.
func TestProduceSyncTellsTheBadRecordsAmongManyRejections(t *testing.T) {
	withDeadLetters(t, func(t *testing.T, f *fixture) {
		const inputs, outputsPerTopic = 100, 3
		topics := []string{outputTopic, otherTopic}
		for _, name := range topics {
			require.NoError(t, f.Fake().CreateTopic(name, 1, map[string]string{"max.message.bytes": "10000"}))
		}
		f.Produce(t, topic, 0, keyedRecords(inputs, inputs, "0"))
		f.start(rcworker.Config{Concurrency: 32, Retries: -1, DeadLetterTopic: deadTopic, Handle: func(ctx context.Context, r *kgo.Record) error {
			time.Sleep(time.Duration(r.Offset%7) * time.Millisecond) // new records meet the resends
			var outputs []*kgo.Record
			for i := range 2 * outputsPerTopic {
				outputs = append(outputs, &kgo.Record{Topic: topics[i/outputsPerTopic], Key: fmt.Append(nil, r.Offset, i), Value: noise(4000)})
			}
			if r.Offset%5 == 0 {
				outputs[r.Offset%6].Value = noise(20_000)
			}
			return rcworker.ProduceSync(ctx, outputs...)
		}})
		f.awaitCommit(0, inputs)

		var bad, letters []string
		written := make(map[string]bool)
		for _, r := range append(readAll(t, f.Cluster, outputTopic), readAll(t, f.Cluster, otherTopic)...) {
			written[string(r.Key)] = true
		}
		for offset := range inputs {
			if offset%5 == 0 {
				bad = append(bad, fmt.Sprint(offset))
				continue
			}
			for i := range 2 * outputsPerTopic {
				require.Contains(t, written, fmt.Sprint(offset, i))
			}
		}
		for _, letter := range readAll(t, f.Cluster, deadTopic) {
			letters = append(letters, string(letter.Key))
		}
		require.ElementsMatch(t, bad, letters)
	})
}

// The bad record waits in partition 1. The good one is rejected until it is sent alone, and then goes to that partition too, as a
// record without a key may.
func TestResendBehindAnEarlierBadRecordIsRepeated(t *testing.T) {
	withDeadLetters(t, func(t *testing.T, f *fixture) {
		const sharedSends = 3
		require.NoError(t, f.Fake().CreateTopic(outputTopic, 2, map[string]string{"max.message.bytes": "10000"}))
		rejections := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: outputTopic, Partitions: []int32{0}, Err: kerr.InvalidRecord, Count: sharedSends})
		down := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: outputTopic, Partitions: []int32{1}, Err: kerr.NotEnoughReplicas, Count: -1})
		hook := bufferedHook(func(r *kgo.Record) {
			if r.Topic == outputTopic && (len(r.Value) > 1 || rejections.Hits() == sharedSends) {
				r.Partition = 1
			}
		})
		m := f.start(rcworker.Config{Concurrency: 2, Retries: -1, DeadLetterTopic: deadTopic, Handle: func(ctx context.Context, r *kgo.Record) error {
			if string(r.Key) == "x" {
				return rcworker.ProduceSync(ctx, &kgo.Record{Topic: outputTopic, Value: noise(20_000)})
			}
			return produceKeySync(ctx, r)
		}}, kgo.WithHooks(hook), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		f.produce(0, "x")
		f.await("the bad record", func() bool { return down.Hits() > 0 })
		f.produce(0, "a")
		f.await("the resend", func() bool { return rejections.Hits() == sharedSends && m.Consumer().BufferedProduceRecords() == 2 })
		down.Remove()
		f.awaitCommit(0, 2)
		require.Equal(t, []string{"0"}, f.deadOffsets())
	})
}

type bufferedHook func(*kgo.Record)

func (h bufferedHook) OnProduceRecordBuffered(r *kgo.Record) { h(r) }

func TestResendHoldsBackOnlyTheRecordsOfItsTopic(t *testing.T) {
	withOutput(t, 2, func(t *testing.T, f *fixture) {
		f.createTopic(otherTopic, 1)
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: outputTopic, Err: kerr.InvalidRecord, Count: 1})
		down := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: outputTopic, Err: kerr.NotEnoughReplicas, Count: -1})
		m := f.start(rcworker.Config{Concurrency: 3, Handle: func(ctx context.Context, r *kgo.Record) error {
			return rcworker.ProduceSync(ctx, &kgo.Record{Topic: []string{outputTopic, otherTopic}[r.Partition]})
		}})
		f.produce(0, "a")
		f.await("the resend", func() bool { return down.Hits() > 0 })
		f.produce(0, "b")
		f.produce(1, "c")
		f.awaitCommit(1, 1)
		require.EqualValues(t, 2, m.Stats().Running)
		require.EqualValues(t, 1, m.Consumer().BufferedProduceRecords(), "a later record could get the resent one rejected")
		down.Remove()
		f.awaitCommit(0, 2)
	})
}

func TestHealthNamesTheTopicOfAStuckProduceSync(t *testing.T) {
	for name, timeout := range map[string]time.Duration{"one call": time.Hour, "calls that time out": time.Second} {
		t.Run(name, func(t *testing.T) {
			withOutput(t, 1, func(t *testing.T, f *fixture) {
				end := f.refuseOutputs()
				m := f.start(rcworker.Config{Retries: math.MaxInt, Handle: syncWithin(timeout, outputOf)})
				f.produce(0, "a")
				f.await("the output", func() bool { return m.Consumer().BufferedProduceRecords() > 0 })
				time.Sleep(4 * time.Second)
				require.NotContains(t, fmt.Sprint(m.Health().Reasons), outputTopic)
				time.Sleep(2 * time.Second)
				require.Contains(t, fmt.Sprint(m.Health().Reasons), "ProduceSync cannot write; records for topic "+outputTopic+" are not delivered yet")
				end()
				f.awaitCommit(0, 1)
				require.Empty(t, m.Health().Reasons)
			})
		})
	}
}

func TestTimedOutCopiesOfProduceSyncAreBounded(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		end := f.refuseOutputs()
		value := make([]byte, rcworker.MinBacklogBytes/20)
		m := f.start(rcworker.Config{Retries: math.MaxInt, Backoff: func(int) time.Duration { return 0 }, Handle: syncWithin(time.Second, func(*kgo.Record) *kgo.Record {
			return &kgo.Record{Topic: outputTopic, Value: value}
		})})
		f.produce(0, "a")
		time.Sleep(2 * time.Minute)
		require.InDelta(t, 20, m.Consumer().BufferedProduceRecords(), 1)
		end()
		f.awaitCommit(0, 1)
	})
}

func TestProduceSyncEndsTheLingeringWithoutALogLine(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		var log syncLog
		m := f.start(rcworker.Config{Handle: produceKeySync}, lingering, kgo.WithLogger(kgo.BasicLogger(&log, kgo.LogLevelInfo, nil)))
		began := time.Now()
		f.produce(0, "abcdef")
		f.awaitHandled(m, 6)
		require.Less(t, time.Since(began), 10*time.Second)
		require.Contains(t, log.String(), "[INFO]")
		require.NotContains(t, log.String(), "flush")
	})
}

// syncWithin returns a handler that writes the result of output under a timeout.
func syncWithin(timeout time.Duration, output func(*kgo.Record) *kgo.Record) handler {
	return func(ctx context.Context, r *kgo.Record) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return rcworker.ProduceSync(ctx, output(r))
	}
}

func TestTimedOutCopiesHoldUpNoOtherTopic(t *testing.T) {
	withOutput(t, 2, func(t *testing.T, f *fixture) {
		f.createTopic(otherTopic, 1)
		defer f.refuseOutputs()()
		value := make([]byte, rcworker.MinBacklogBytes/20)
		m := f.start(rcworker.Config{Concurrency: 8, Retries: math.MaxInt, Handle: syncWithin(time.Second, func(r *kgo.Record) *kgo.Record {
			return &kgo.Record{Topic: []string{outputTopic, otherTopic}[r.Partition], Value: value}
		})})
		f.produce(0, "abcd")
		f.await("the limit", func() bool { return m.Consumer().BufferedProduceRecords() >= 20 })
		time.Sleep(10 * time.Second)
		f.produce(1, "e")
		f.awaitCommit(1, 1)
	})
}

// Only the first member's Produce requests are slow.
func TestTimedOutCopiesPrecedeTheOutputsOfTheNextOwner(t *testing.T) {
	withOutput(t, 2, func(t *testing.T, f *fixture) {
		cfg := rcworker.Config{Concurrency: 4, Retries: math.MaxInt, Handle: syncWithin(2*time.Second, func(r *kgo.Record) *kgo.Record {
			return &kgo.Record{Topic: outputTopic, Value: fmt.Appendf(nil, "%s%d", r.Key, r.Offset)}
		})}
		link := testnet.NewLink(f.Dial)
		link.SetDelay(func(r testnet.Request) time.Duration {
			if r.Key() == kmsg.Produce {
				return 5 * time.Second
			}
			return 0
		})
		first := f.start(cfg, link.Option())
		f.produce(0, "aaa")
		f.produce(1, "bbb")
		f.await("the timeouts", func() bool { return first.Stats().Failures >= 4 })
		f.start(cfg)
		f.await("a handover", func() bool { return max(f.committed(0), f.committed(1)) == 3 })
		link.SetDelay(nil)
		f.awaitCommit(0, 3)
		f.awaitCommit(1, 3)
		f.await("the last copies", func() bool { return first.Consumer().BufferedProduceRecords() == 0 })

		latest := make(map[byte]string)
		for value := range strings.FieldsSeq(f.output()) {
			latest[value[0]] = value
		}
		require.Equal(t, map[byte]string{'a': "a2", 'b': "b2"}, latest, f.output())
	})
}

// If each caller sent its record again alone, that would take 13 s.
func TestResendsOfManyCallersFitTheirTimeout(t *testing.T) {
	withDeadLetters(t, func(t *testing.T, f *fixture) {
		require.NoError(t, f.Fake().CreateTopic(outputTopic, 1, map[string]string{"max.message.bytes": "100000"}))
		link := testnet.NewLink(f.Dial)
		link.SetShape(testnet.Shape{RoundTrip: 50 * time.Millisecond})
		f.Produce(t, topic, 0, keyedRecords(2000, 2000, "0"))
		m := f.start(rcworker.Config{Concurrency: 256, Retries: -1, DeadLetterTopic: deadTopic, Handle: syncWithin(3*time.Second, func(r *kgo.Record) *kgo.Record {
			if r.Offset == 700 {
				return &kgo.Record{Topic: outputTopic, Value: noise(200_000)}
			}
			return outputOf(r)
		})}, link.Option())
		f.awaitCommit(0, 2000)
		require.EqualValues(t, 1, m.Stats().DeadLettered)
	})
}
