package rckafkago_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rckafkago"
)

func TestReaderFollowsMarkersInLaterResponses(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.ForgeLog(t, f.topic, batchtest.Aborted(8, 1),
			batchtest.Data(0, 0).Txn(7), batchtest.Data(1, 1).Txn(8), batchtest.Abort(2, 7), batchtest.Commit(3, 8), batchtest.Data(4, 4))
		f.fetch(f.reader(kafka.ReaderConfig{}), 1, 4)
		f.fetch(f.reader(kafka.ReaderConfig{}, rcconsumer.TrustAbortedList()), 0, 4)
	})
}

func TestReaderWaitsFiveSecondsForAMissingMarker(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.ForgeLog(t, f.topic, nil, batchtest.Data(0, 0).Txn(7), batchtest.Data(1, 1))
		began := time.Now()
		_, err := f.reader(kafka.ReaderConfig{}).FetchMessage(f.within(time.Minute))
		require.NoError(t, err)
		require.InDelta(t, 5.25, time.Since(began).Seconds(), 0.25)
	})
}

func TestRequireMarkersKeepsTheLagWhileABatchWaits(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		appendToLog := f.ForgeLog(t, f.topic, nil, batchtest.Data(0, 0), batchtest.Data(1, 1).Txn(7), batchtest.Data(2, 2))
		r := f.reader(kafka.ReaderConfig{}, rcconsumer.RequireMarkers())
		member := f.reader(kafka.ReaderConfig{GroupID: f.group}, rcconsumer.RequireMarkers())
		f.fetch(r, 0)
		require.NoError(t, member.CommitMessages(t.Context(), f.fetch(member, 0)...))
		lag, err := r.ReadLag(f.within(time.Minute))
		require.NoError(t, err)
		require.Equal(t, []int64{2, 2, 2, 2}, []int64{lag, r.Lag(), r.Stats().Lag, member.Stats().Lag})
		require.ErrorIs(t, f.fetchError(r), context.DeadlineExceeded)
		require.Equal(t, []int64{1, 1}, []int64{r.Offset(), f.committed()})

		appendToLog(batchtest.Abort(3, 7))
		require.Equal(t, []int64{2}, f.readWhile(r, func() bool { return r.Lag() > 0 }))
		require.Equal(t, []int64{2}, f.readWhile(member, func() bool { return member.Stats().Lag > 0 }))
		require.EqualValues(t, 4, r.Offset())
	})
}

// No response can change the result, so these calls must not wait for one.
func TestLagAndOffsetReturnAtAHold(t *testing.T) {
	log := []batchtest.Entry{batchtest.Data(0, 0), batchtest.Data(1, 1).Txn(7), batchtest.Data(2, 2).Txn(7).Epoch(1), batchtest.Commit(3, 7).Epoch(2)}
	for name, test := range map[string]struct {
		log  []batchtest.Entry
		opts []kgo.Opt
	}{"an unwritten marker": {log: log}, "no marker": {log: log[:2], opts: []kgo.Opt{rcconsumer.RequireMarkers()}}} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				f.ForgeLog(t, f.topic, nil, test.log...)
				r, member := f.reader(kafka.ReaderConfig{}, test.opts...), f.reader(kafka.ReaderConfig{GroupID: f.group}, test.opts...)
				f.fetch(member, 0)
				f.fetch(r, 0)
				want := int64(len(test.log) - 1)
				for range 2 { // before and after any error
					began := time.Now()
					require.EqualValues(t, 1, r.Offset())
					lag, err := r.ReadLag(f.within(time.Minute))
					require.NoError(t, err)
					require.Equal(t, []int64{want, want, want}, []int64{lag, r.Stats().Lag, member.Stats().Lag})
					require.Positive(t, r.Lag())
					require.Less(t, time.Since(began), 3*time.Second)
					require.Error(t, f.fetchError(r))
				}
			})
		})
	}
}

var lagsWithoutARequest = map[string]lagFunc{
	"Lag":   lagFuncs["Lag"],
	"Stats": func(_ *fixture, r *rckafkago.Reader) int64 { return r.Stats().Lag },
}

// The second transaction commits while the first one waits for its marker. The LSO from before that commit is recent,
// and the reader reaches it, but it is not the end.
func TestLagCountsATransactionThatWaitsForItsMarker(t *testing.T) {
	txn := func(first, marker int64) (log []batchtest.Entry) {
		for offset := first; offset < marker; offset++ {
			log = append(log, batchtest.Data(offset, offset).Txn(7))
		}
		return append(log, batchtest.Commit(marker, 7))
	}
	for name, lag := range lagsWithoutARequest {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				appendToLog := f.ForgeLog(t, f.topic, nil, txn(0, 3)...)
				link := testnet.NewLink(f.dial)
				link.SetShape(testnet.Shape{RoundTrip: 10 * time.Millisecond})
				var fetches atomic.Int32
				link.SetRule(func(req testnet.Request) (lose bool) {
					if req.Key() == kmsg.Fetch && fetches.Add(1) == 3 {
						appendToLog(txn(4, 24)...)
					}
					return false
				})
				r := f.reader(kafka.ReaderConfig{Dialer: &kafka.Dialer{DialFunc: link.Dial}})
				require.Len(t, f.readUntilNoLag(r, func(f *fixture, r *rckafkago.Reader) int64 {
					time.Sleep(20 * time.Millisecond) // the program handles the message
					return lag(f, r)
				}), 23)
			})
		})
	}
}

// Four producers commit in rotation, so the last messages below the LSO always wait for markers beyond it.
func TestLagLoopEndsBesideOverlappingTransactions(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		producer := func() *kafkatest.Producer {
			return f.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
		}
		producers := []*kafkatest.Producer{producer(), producer(), producer(), producer()}
		commits := 0
		commitOne := func() {
			for _, p := range producers {
				p.Produce(t, f.topic, 0, kafkatest.Values("overlapping"))
			}
			producers[commits%len(producers)].Commit(t)
			commits++
		}
		for range 2 * len(producers) {
			commitOne()
		}
		ctx, stop := context.WithCancel(t.Context())
		var producing sync.WaitGroup
		defer producing.Wait()
		defer stop()
		producing.Go(func() {
			for ctx.Err() == nil {
				commitOne()
				time.Sleep(20 * time.Millisecond)
			}
		})

		link := testnet.NewLink(f.dial)
		link.SetShape(testnet.Shape{RoundTrip: 30 * time.Millisecond}) // each response has a new LSO
		for name, lag := range lagsWithoutARequest {
			began := time.Now()
			r := f.reader(kafka.ReaderConfig{Dialer: &kafka.Dialer{DialFunc: link.Dial}})
			offsets := f.readUntilNoLag(r, func(f *fixture, r *rckafkago.Reader) int64 {
				require.Less(t, time.Since(began), 2*time.Second, "the loop on %s does not end", name)
				return lag(f, r)
			})
			require.GreaterOrEqual(t, len(offsets), 3+5*len(producers), "the messages below the LSO at the start")
		}
	})
}
