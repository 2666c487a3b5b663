package rcworker_test

import (
	"context"
	"errors"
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

func TestCommitWaitsUntilThePromiseHasReturned(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		var m *member
		m = f.start(rcworker.Config{Handle: func(ctx context.Context, r *kgo.Record) error {
			m.Consumer().Produce(ctx, outputOf(r), func(*kgo.Record, error) { time.Sleep(time.Minute) })
			return nil
		}})
		f.produce(0, "a")
		time.Sleep(30 * time.Second)
		require.EqualValues(t, -1, f.committed(0))
		require.Contains(t, m.log.String(), "a promise has not returned")
		time.Sleep(30 * time.Second)
		f.awaitCommit(0, 1)
	})
}

func TestSubstituteFromAPromiseIsAwaited(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.createTopic(otherTopic, 1)
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: otherTopic, Err: kerr.InvalidRecord, Count: -1})
		var m *member
		m = f.start(rcworker.Config{Handle: func(ctx context.Context, r *kgo.Record) error {
			m.Consumer().Produce(ctx, &kgo.Record{Topic: otherTopic}, func(*kgo.Record, error) { m.Consumer().TryProduce(ctx, outputOf(r), nil) })
			return nil
		}}, kgo.ProducerLinger(time.Second))
		end := f.refuseOutputs()
		f.produce(0, "a")
		time.Sleep(time.Minute)
		require.EqualValues(t, -1, f.committed(0))
		end()
		require.NoError(t, m.stop())
		require.Equal(t, "a", f.output())
	})
}

func TestRecordFromAPromiseOutlastsTheHandover(t *testing.T) {
	withOutput(t, 2, func(t *testing.T, f *fixture) {
		f.createTopic(otherTopic, 1)
		eager := kgo.Balancers(kgo.RangeBalancer())
		var m *member
		m = f.start(rcworker.Config{Handle: func(ctx context.Context, r *kgo.Record) error {
			m.Consumer().Produce(ctx, &kgo.Record{Topic: otherTopic}, func(*kgo.Record, error) { m.Consumer().TryProduce(ctx, outputOf(r), nil) })
			return nil
		}}, kgo.ProducerLinger(time.Second), eager)
		end := f.refuseOutputs()
		f.produce(0, "a")
		time.Sleep(5 * time.Second)
		f.start(rcworker.Config{Handle: new(journal).handle}, eager)
		time.Sleep(10 * time.Second)
		require.EqualValues(t, -1, f.committed(0))
		end()
		f.awaitCommit(0, 1)
		require.NoError(t, m.stop())
		require.Equal(t, "a", f.output())
	})
}

func TestStopDeliversWhatPromisesProduce(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		var m *member
		m = f.start(rcworker.Config{Handle: func(ctx context.Context, r *kgo.Record) error {
			m.Consumer().Produce(ctx, outputOf(r), func(*kgo.Record, error) {
				m.Consumer().TryProduce(ctx, outputOf(r), func(*kgo.Record, error) { m.Consumer().TryProduce(ctx, outputOf(r), nil) })
			})
			return nil
		}}, lingering)
		f.produce(0, "a")
		f.awaitHandled(m, 1)
		require.NoError(t, m.stop())
		require.Equal(t, "a a a", f.output())
	})
}

func TestRetriesOfAPromiseAreAwaitedHoweverOftenTheyFail(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		fault := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: outputTopic, Err: kerr.PolicyViolation, Count: -1})
		var m *member
		m = f.start(rcworker.Config{Handle: func(ctx context.Context, r *kgo.Record) error {
			var again func(*kgo.Record, error)
			again = func(_ *kgo.Record, err error) {
				if errors.Is(err, kerr.PolicyViolation) {
					m.Consumer().TryProduce(ctx, outputOf(r), again)
				}
			}
			m.Consumer().Produce(ctx, outputOf(r), again)
			return nil
		}}, kgo.ProducerLinger(time.Second))
		f.produce(0, "a")
		time.Sleep(30 * time.Second)
		require.EqualValues(t, -1, f.committed(0))
		require.Contains(t, strings.Join(m.Health().Reasons, "\n"), "inputs are not committed")
		fault.Remove()
		f.awaitCommit(0, 1)
		require.Equal(t, "a", f.output())
	})
}

func TestSteadySubstitutesHoldNoCommit(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		var m *member
		m = f.start(rcworker.Config{Handle: func(ctx context.Context, r *kgo.Record) error {
			time.Sleep(100 * time.Millisecond)
			m.Consumer().Produce(ctx, &kgo.Record{Topic: outputTopic, Value: make([]byte, 1<<20)}, func(*kgo.Record, error) {
				m.Consumer().TryProduce(ctx, outputOf(r), nil)
			})
			return nil
		}}, kgo.ProducerLinger(time.Second))
		f.produce(0, strings.Repeat("a", 1000))
		time.Sleep(20 * time.Second)
		require.Greater(t, f.committed(0), int64(50))
	})
}

func TestPromiseHandlesAFailureInAnotherWorkersClient(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.createTopic(otherTopic, 1)
		other := f.start(rcworker.Config{Handle: new(journal).handle}, kgo.ConsumeTopics(otherTopic), kgo.ConsumerGroup("other"))
		m := f.start(rcworker.Config{Handle: func(ctx context.Context, _ *kgo.Record) error {
			other.Consumer().Produce(ctx, &kgo.Record{Topic: outputTopic, Value: make([]byte, 2<<20)}, ignoreResult)
			return nil
		}})
		f.produce(0, "a")
		f.awaitCommit(0, 1)
		require.NoError(t, m.stop())
	})
}

func TestPromisesThatProduceNothingDelayNoCommit(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		link := testnet.NewLink(f.Dial)
		var m *member
		m = f.start(rcworker.Config{Handle: func(ctx context.Context, r *kgo.Record) error {
			time.Sleep(70 * time.Millisecond)
			m.Consumer().Produce(ctx, outputOf(r), ignoreResult)
			return nil
		}}, link.Option(), kgo.SessionTimeout(45*time.Second))
		f.produce(0, strings.Repeat("a", 1000))
		f.awaitHandled(m, 10)
		link.SetShape(testnet.Shape{RoundTrip: 2 * time.Second})
		time.Sleep(time.Minute)
		require.NotContains(t, m.log.String(), "inputs are not committed")
	})
}
