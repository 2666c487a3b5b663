package rckafkago_test

import (
	"context"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rckafkago"
)

// suspend begins a suspension of two minutes, and ends a broker's outage 3 s after that.
func (f *fixture) suspend(r *rckafkago.Reader, end func()) {
	done := make(chan struct{})
	f.t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		time.Sleep(50 * time.Millisecond) // the call has begun
		r.Suspend(2 * time.Minute)
		time.Sleep(3 * time.Second)
		end()
	}()
}

func TestASuspensionIsNoTimeSpentRetrying(t *testing.T) {
	kafkatest.NeedsSynctests(t)
	t.Parallel()
	for outage, begin := range map[string]func(*fixture) (end func()){
		"silence": func(f *fixture) func() { return f.Silence(0) },
		"refusal": func(f *fixture) func() { f.cut(); return func() { f.down.Store(false) } },
	} {
		for name, test := range brokerCalls {
			t.Run(outage+"/"+name, func(t *testing.T) {
				withFixture(t, func(t *testing.T, f *fixture) {
					r := f.reader(kafka.ReaderConfig{GroupID: test.group, MaxAttempts: 6})
					fetched := f.fetch(r, 0, 1, 6)
					f.suspend(r, begin(f))
					f.Produce(t, f.topic, 0, kafkatest.Values("8"))
					require.NoError(t, test.call(f.within(3*time.Minute), r, fetched))
				})
			})
		}
	}
}

func TestCloseCommitsAfterASuspension(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{GroupID: "g", CommitInterval: time.Hour, SessionTimeout: 3 * time.Minute})
		require.NoError(t, r.CommitMessages(t.Context(), f.fetch(r, 0)...))
		f.suspend(r, f.Silence(0))
		require.NoError(t, r.Close())
		require.EqualValues(t, 1, f.committed())
	})
}

func TestOffsetAndLagWaitAfterASuspension(t *testing.T) {
	t.Parallel()
	for name, atEnd := range map[string]func(*rckafkago.Reader) bool{
		"Offset": func(r *rckafkago.Reader) bool { return r.Offset() == 8 },
		"ReadLag": func(r *rckafkago.Reader) bool {
			lag, err := r.ReadLag(context.Background())
			return err == nil && lag == 0
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				r := f.reader(kafka.ReaderConfig{}, kgo.RequestTimeoutOverhead(3*time.Minute))
				require.NoError(t, r.SetOffset(7)) // a marker
				f.Fake().ControlKey(kmsg.Fetch.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
					f.Fake().DropControl()
					f.Fake().SleepControl(func() {
						r.Suspend(2 * time.Minute)
						time.Sleep(3 * time.Second)
					})
					return nil, nil, false
				})
				require.True(t, atEnd(r))
			})
		})
	}
}

func TestFrequentSuspensionsDoNotHideAStall(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{})
		f.fetch(r, 0, 1, 6)
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch, kmsg.ListOffsets}, Err: kerr.NotLeaderForPartition, Count: -1})
		for range 5 {
			r.Suspend(5 * time.Second)
			time.Sleep(15 * time.Second)
		}
		_, err := r.FetchMessage(f.within(time.Second))
		require.ErrorIs(t, err, kafka.NotLeaderForPartition)
	})
}
