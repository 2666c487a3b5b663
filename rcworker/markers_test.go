package rcworker_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

func TestWorkerDropsAnUnlistedTransaction(t *testing.T) {
	trusting := []kgo.Opt{rcconsumer.TrustAbortedList()}
	for name, test := range map[string]struct {
		transforms bool
		opts       []kgo.Opt
		commit     int64 // before the marker is written
		want       []int64
	}{
		"Handle":                                {commit: 1, want: []int64{0, 2}},
		"Transform":                             {transforms: true, commit: 1, want: []int64{0, 2}},
		"Handle leaks with TrustAbortedList":    {opts: trusting, commit: 3, want: upTo(3)},
		"Transform leaks with TrustAbortedList": {transforms: true, opts: trusting, commit: 3, want: upTo(3)},
	} {
		t.Run(name, func(t *testing.T) {
			withOutput(t, 1, func(t *testing.T, f *fixture) {
				appendToLog := f.ForgeLog(t, topic, nil, batchtest.Data(0, 0), batchtest.Data(1, 1).Txn(7), batchtest.Data(2, 2))
				var handled journal
				if test.transforms {
					f.startTransform(rcworker.Config{Transform: copyAfter(handled.handle)}, test.opts...)
				} else {
					early := kgo.AutoCommitInterval(time.Second) // the wait for the marker ends after 5 s
					f.start(rcworker.Config{Handle: handled.handle}, append(test.opts, early)...)
				}
				f.awaitCommit(0, test.commit)
				appendToLog(batchtest.Abort(3, 7))
				f.awaitCommit(0, 4)
				require.ElementsMatch(t, test.want, handled.of(0))
				if test.transforms {
					require.Len(t, strings.Fields(f.output()), len(test.want))
				}
			})
		})
	}
}

// unwrittenMarker has no marker for offset 1.
var unwrittenMarker = []batchtest.Entry{
	batchtest.Data(0, 0), batchtest.Data(1, 1).Txn(7), batchtest.Data(2, 2).Txn(7).Epoch(1), batchtest.Commit(3, 7).Epoch(2),
}

func TestWorkerOutlastsAHold(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.ForgeLog(t, topic, nil, unwrittenMarker...)
		var handled journal
		m := f.start(rcworker.Config{Handle: handled.handle})
		f.awaitCommit(0, 1)
		f.await("the second line", func() bool { return strings.Count(m.log.String(), "a partition is held") == 2 })
		require.True(t, m.Health().Live)
		require.NoError(t, m.stop())
		require.Equal(t, []int64{0}, handled.of(0))

		m = f.start(rcworker.Config{Handle: handled.handle}, rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail))
		require.ErrorAs(t, m.wait(), new(*rcconsumer.AnomalyError))
		require.EqualValues(t, 1, f.committed(0))
	})
}

func TestReplayEndsAtAHold(t *testing.T) {
	for name, test := range map[string]struct {
		log  []batchtest.Entry
		opts []kgo.Opt
	}{
		"an unwritten marker": {log: unwrittenMarker},
		"no marker":           {log: unwrittenMarker[:2], opts: []kgo.Opt{rcconsumer.RequireMarkers()}},
	} {
		t.Run(name, func(t *testing.T) {
			withDeadLetters(t, func(t *testing.T, f *fixture) {
				f.ForgeLog(t, deadTopic, nil, test.log...)
				r := replayer{fixture: f, cfg: rcworker.Config{Handle: new(journal).handle}, opts: test.opts}
				for range 2 { // the second starts at the held batch
					_, err := r.run(allWaiting, time.Minute)
					require.ErrorAs(t, err, new(*rcconsumer.AnomalyError))
					require.NotErrorIs(t, err, context.DeadlineExceeded)
					require.EqualValues(t, 1, f.Fake().GroupInfo(replayGroup).Commits[deadTopic][0].Offset)
				}
			})
		})
	}
}

// A transform outlasts the deletion of an input topic, unless that has stopped a partition. A hold changes neither.
func TestTransformTellsAHoldFromARecreatedTopic(t *testing.T) {
	log := []batchtest.Entry{batchtest.Data(0, 99), batchtest.Data(100, 100).Txn(7), batchtest.Data(101, 101).Txn(7).Epoch(1), batchtest.Commit(102, 7).Epoch(2)}
	for name, test := range map[string]struct {
		delay    time.Duration // of the first record before the hold
		recreate bool
	}{"at the hold": {}, "before the hold": {delay: 50 * time.Second}, "recreated": {recreate: true}} {
		t.Run(name, func(t *testing.T) {
			withBrokers(t, 2, 1, func(t *testing.T, f *fixture) {
				f.createTopic(outputTopic, 1)
				f.createTopic(otherTopic, 1)
				require.NoError(t, f.Fake().MoveTopicPartition(topic, 0, 0)) // a forged log needs requests of its own
				require.NoError(t, f.Fake().MoveTopicPartition(otherTopic, 0, 1))
				f.ForgeLog(t, topic, nil, log...)
				f.Produce(t, otherTopic, 0, batchOf("a"))
				slowAtFirst := copyAfter(func(ctx context.Context, r *kgo.Record) error {
					if r.Topic == topic && r.Offset == 0 {
						return work(ctx, test.delay)
					}
					return nil
				})
				m := f.startTransform(rcworker.Config{Transform: slowAtFirst, Concurrency: 2, Order: rcworker.ByPartition, MaxUnfinished: rcworker.Limit{Records: 16}},
					kgo.ConsumeTopics(topic, otherTopic), kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()))
				f.await("the hold", func() bool { return strings.Contains(m.log.String(), "a partition is held") })
				f.await("the other topic", func() bool { return f.committedIn(otherTopic, 0) == 1 })

				require.NoError(t, f.Fake().DeleteTopic(otherTopic))
				if test.recreate {
					f.createTopic(otherTopic, 1)
					require.NoError(t, f.Fake().MoveTopicPartition(otherTopic, 0, 1))
					require.ErrorContains(t, m.wait(), "deleted and recreated")
					return
				}
				f.await("the poll error", func() bool { return strings.Contains(m.log.String(), "UNKNOWN_TOPIC_ID") })
				f.awaitCommit(0, 100)
				require.NoError(t, m.stop())
			})
		})
	}
}
