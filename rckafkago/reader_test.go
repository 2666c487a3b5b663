package rckafkago_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rckafkago"
)

// fixture is a cluster, usually kfake on virtual time. Its topic starts with the committed offsets 0
// and 1, the aborted offsets 3 and 4, and the committed offset 6, each followed by a marker.
type fixture struct {
	*kafkatest.Cluster
	t     *testing.T
	topic string
	group string
	down  atomic.Bool // dials fail
	conns sync.Map
}

func withFixture(t *testing.T, test func(*testing.T, *fixture)) {
	t.Helper()
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) { test(t, newFixture(t, c)) })
}

func newFixture(t *testing.T, c *kafkatest.Cluster) *fixture {
	f := &fixture{Cluster: c, t: t, topic: c.Topic(t, kafkatest.TopicConfig{}), group: "g"}
	p := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	p.Produce(t, f.topic, 0, kafkatest.Values("0", "1"))
	p.Commit(t)
	p.Produce(t, f.topic, 0, kafkatest.Values("3", "4"))
	p.Abort(t)
	p.Produce(t, f.topic, 0, kafkatest.Values("6"))
	p.Commit(t)
	c.WaitLSO(t, f.topic, 0, 8)
	return f
}

var errDown = &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}

func (f *fixture) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if f.down.Load() || strings.Contains(address, ".invalid") {
		return nil, errDown
	}
	conn, err := f.Dial(ctx, network, address)
	if err == nil {
		f.conns.Store(conn, nil)
	}
	return conn, err
}

// cut closes the readers' connections, and fails their dials.
func (f *fixture) cut() {
	f.down.Store(true)
	for conn := range f.conns.Range {
		_ = conn.(net.Conn).Close() // it may be closed already
	}
}

// recreate replaces the topic with an empty one.
func (f *fixture) recreate() {
	_, err := f.Admin().DeleteTopic(f.t.Context(), f.topic)
	require.NoError(f.t, err)
	_, err = f.Admin().CreateTopic(f.t.Context(), 1, 1, nil, f.topic)
	require.NoError(f.t, err)
}

func (f *fixture) reader(config kafka.ReaderConfig, opts ...kgo.Opt) *rckafkago.Reader {
	config.Topic = cmp.Or(config.Topic, f.topic)
	if config.Brokers == nil {
		config.Brokers = f.Addrs()
	}
	config.Dialer = cmp.Or(config.Dialer, &kafka.Dialer{DialFunc: f.dial})
	r, err := rckafkago.NewReaderWithOptions(config, opts...)
	require.NoError(f.t, err)
	f.t.Cleanup(func() { require.NoError(f.t, r.Close()) })
	return r
}

func (f *fixture) within(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(f.t.Context(), d)
	f.t.Cleanup(cancel)
	return ctx
}

// fetch requires messages at the given offsets.
func (f *fixture) fetch(r *rckafkago.Reader, offsets ...int64) (all []kafka.Message) {
	f.t.Helper()
	for _, offset := range offsets {
		m, err := r.FetchMessage(f.within(time.Minute))
		require.NoError(f.t, err)
		require.Equal(f.t, offset, m.Offset)
		all = append(all, m)
	}
	return all
}

func (f *fixture) fetchError(r *rckafkago.Reader) error {
	_, err := r.FetchMessage(f.within(time.Minute))
	return err
}

// committed returns the offset of the fixture's group, or -1.
func (f *fixture) committed() int64 {
	offsets, _ := f.Admin().FetchOffsets(f.t.Context(), f.group) // the group may not exist
	if o, ok := offsets.Lookup(f.topic, 0); ok {
		return o.At
	}
	return -1
}

// waitCommitted waits for a commit in a range of offsets.
func (f *fixture) waitCommitted(lowest, highest int64) {
	f.t.Helper()
	kafkatest.Wait(f.t, "the commit", func(context.Context) (string, bool) {
		committed := f.committed()
		return fmt.Sprint(committed), committed >= lowest
	})
	require.LessOrEqual(f.t, f.committed(), highest)
}

func TestReaderHasEveryMethod(t *testing.T) {
	ours, theirs := reflect.ValueOf(new(rckafkago.Reader)), reflect.ValueOf(new(kafka.Reader))
	for i := range theirs.NumMethod() {
		name := theirs.Type().Method(i).Name
		require.True(t, ours.MethodByName(name).IsValid(), name)
		require.Equal(t, theirs.Method(i).Type(), ours.MethodByName(name).Type(), name)
	}
}

func TestPartitionReader(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{})
		require.Equal(t, kafka.FirstOffset, r.Offset())
		lag, err := r.ReadLag(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, 8, lag)

		messages := f.fetch(r, 0, 1, 6)
		lag, err = r.ReadLag(t.Context())
		require.NoError(t, err)
		require.Equal(t, []int64{8, 0, 0, 8}, []int64{r.Offset(), r.Lag(), lag, messages[2].HighWaterMark})
		require.ErrorIs(t, f.fetchError(r), context.DeadlineExceeded)
		require.Equal(t, "0", string(messages[0].Value), "a message outlasts later polls")
		require.EqualValues(t, 3, r.Stats().Messages)
		require.Zero(t, r.Stats().Messages)

		require.NoError(t, r.SetOffset(3))
		f.fetch(r, 6)
		require.NoError(t, r.SetOffsetAt(t.Context(), time.Time{}))
		f.fetch(r, 0)
		require.Error(t, r.CommitMessages(t.Context(), messages...))

		require.NoError(t, r.Close())
		require.Equal(t, io.EOF, f.fetchError(r))
		require.Equal(t, io.ErrClosedPipe, r.SetOffset(0))
	})
}

func TestSetOffsetAtMissesNoMessageAfterItsSearch(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{})
		at := time.Now().Add(time.Hour)
		require.NoError(t, r.SetOffsetAt(t.Context(), at))
		f.Produce(t, f.topic, 0, kafkatest.Batch{Records: make([]kafkatest.Record, 1), Timestamp: at.UnixMilli()})
		f.fetch(r, 8)
	})
}

// An end that is listed second could be past a message that has arrived in between.
func TestSetOffsetAtListsTheEndBeforeTheTime(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var timestamps []int64
		f.Fake().ControlKey(kmsg.ListOffsets.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			f.Fake().KeepControl()
			timestamps = append(timestamps, req.(*kmsg.ListOffsetsRequest).Topics[0].Partitions[0].Timestamp)
			return nil, nil, false
		})
		at := time.Now().Add(time.Hour)
		require.NoError(t, f.reader(kafka.ReaderConfig{}).SetOffsetAt(t.Context(), at))
		require.Equal(t, []int64{kafka.LastOffset, at.UnixMilli()}, timestamps)
	})
}

// kafka-go retries such an offset, and most of its programs exit at any error of a read.
func TestRefusedOffsetIsNoErrorOfARead(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		until := time.Now().Add(20 * time.Second)
		f.Fake().ControlKey(kmsg.Fetch.Int16(), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
			f.Fake().KeepControl()
			req := kreq.(*kmsg.FetchRequest)
			if time.Now().After(until) || len(req.Topics) == 0 {
				return nil, nil, false
			}
			refusal := kmsg.NewFetchResponseTopicPartition()
			refusal.ErrorCode = kerr.OffsetOutOfRange.Code
			topic := kmsg.FetchResponseTopic{Topic: f.topic, TopicID: req.Topics[0].TopicID, Partitions: []kmsg.FetchResponseTopicPartition{refusal}}
			return &kmsg.FetchResponse{Version: req.Version, Topics: []kmsg.FetchResponseTopic{topic}}, nil, true
		})
		f.fetch(f.reader(kafka.ReaderConfig{MaxAttempts: 100}), 0)
		require.True(t, time.Now().After(until))
	})
}

func TestLastOffsetIncludesAnOpenTransaction(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		open := f.Producer(t, kafkatest.ProducerConfig{TransactionalID: "open", Timeout: 15 * time.Minute})
		open.Produce(t, f.topic, 0, kafkatest.Values("8"))
		direct, member := f.reader(kafka.ReaderConfig{}), f.reader(kafka.ReaderConfig{GroupID: "g", StartOffset: kafka.LastOffset})
		require.NoError(t, direct.SetOffset(kafka.LastOffset))
		require.ErrorIs(t, f.fetchError(direct), context.DeadlineExceeded)
		open.Commit(t)
		f.fetch(direct, 8)
		f.fetch(member, 8)
	})
}

func TestOffsetBeyondTheEnd(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		waits, fails := f.reader(kafka.ReaderConfig{}), f.reader(kafka.ReaderConfig{OffsetOutOfRangeError: true})
		require.NoError(t, errors.Join(waits.SetOffset(10), fails.SetOffset(10)))
		require.ErrorIs(t, f.fetchError(waits), context.DeadlineExceeded)
		require.Equal(t, kafka.OffsetOutOfRange, f.fetchError(fails))
		require.ErrorIs(t, f.fetchError(fails), context.DeadlineExceeded, "a program that goes on must not spin")
		f.Produce(t, f.topic, 0, kafkatest.Values("8", "9", "10"))
		f.fetch(waits, 10)
	})
}

func TestSetOffsetEndsAWait(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{})
		f.fetch(r, 0, 1, 6)
		defer time.AfterFunc(time.Second+time.Millisecond, func() { _ = r.SetOffset(1) }).Stop()
		began := time.Now()
		f.fetch(r, 1)
		require.Less(t, time.Since(began), 1200*time.Millisecond)
	})
}

func TestCommitsPassMarkersButNoUnacknowledgedMessage(t *testing.T) {
	t.Parallel()
	for _, interval := range []time.Duration{0, time.Millisecond, time.Second} {
		t.Run(fmt.Sprint(interval), func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				r := f.reader(kafka.ReaderConfig{GroupID: "g", CommitInterval: interval})
				messages := f.fetch(r, 0, 1, 6)
				for _, step := range [][2]int64{{0, 1}, {1, 6}, {0, 6}} {
					require.NoError(t, r.CommitMessages(t.Context(), messages[step[0]]))
					require.ErrorIs(t, f.fetchError(r), context.DeadlineExceeded)
					require.Equal(t, step[1], f.committed())
				}
				require.NoError(t, r.CommitMessages(t.Context(), messages[2]))
				require.NoError(t, r.Close())
				require.EqualValues(t, 8, f.committed())
				require.Equal(t, io.ErrClosedPipe, r.CommitMessages(t.Context(), messages[2]))
			})
		})
	}
}

func TestCommitBeforeTheFirstFetch(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{GroupID: "g"})
		require.NoError(t, r.CommitMessages(f.within(time.Minute), kafka.Message{Topic: f.topic, Offset: 0}))
		require.EqualValues(t, 1, f.committed())
	})
}

func TestReadMessageKeepsAMessageWhoseCommitFailed(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{GroupID: "g"})
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.GroupAuthorizationFailed})
		_, err := r.ReadMessage(t.Context())
		require.ErrorIs(t, err, kafka.GroupAuthorizationFailed)
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.RebalanceInProgress})
		m, err := r.ReadMessage(t.Context())
		require.NoError(t, err)
		require.Equal(t, []int64{0, 1}, []int64{m.Offset, f.committed()})
	})
}

func TestWorkersGetEachMessageOnce(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.Produce(t, f.topic, 0, kafkatest.Values(make([]string, 100)...))
		r := f.reader(kafka.ReaderConfig{GroupID: "g", CommitInterval: time.Second})
		var seen [108]atomic.Int32
		var workers sync.WaitGroup
		ctx := f.within(time.Minute)
		for range 8 {
			workers.Go(func() {
				for m, err := r.ReadMessage(ctx); err == nil; m, err = r.ReadMessage(ctx) {
					seen[m.Offset].Add(1)
				}
			})
		}
		workers.Wait()
		for offset := 8; offset < len(seen); offset++ {
			require.EqualValues(t, 1, seen[offset].Load(), offset)
		}
		require.EqualValues(t, len(seen), f.committed())
	})
}

func TestLastingFailuresAreErrors(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.down.Store(true)
		direct, member := f.reader(kafka.ReaderConfig{}), f.reader(kafka.ReaderConfig{GroupID: "g"})
		require.ErrorIs(t, f.fetchError(direct), errDown)
		require.ErrorIs(t, f.fetchError(member), errDown)
		f.down.Store(false)
		time.Sleep(time.Minute)
		f.fetch(direct, 0)
		f.fetch(member, 0)

		for _, key := range []kmsg.Key{kmsg.OffsetFetch, kmsg.JoinGroup} {
			f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: kerr.GroupAuthorizationFailed, Count: -1})
			require.Equal(t, kafka.GroupAuthorizationFailed, f.fetchError(f.reader(kafka.ReaderConfig{GroupID: key.Name()})), key.Name())
		}
	})
}

func TestInvalidConfigPanicsAsInKafkaGo(t *testing.T) {
	for _, config := range []kafka.ReaderConfig{
		{Topic: "t", MinBytes: 2}, {Topic: "t", ReadBackoffMin: time.Hour}, {GroupID: "g"}, {GroupID: "g", Topic: "t", StartOffset: 5},
	} {
		config.Brokers = []string{"never-dialled.invalid"}
		require.Panics(t, func() { kafka.NewReader(config) })
		require.Panics(t, func() { rckafkago.NewReader(config) })
	}
}

func TestHeartbeatIntervalBelowKgosMinimumIsRaised(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{GroupID: "g", HeartbeatInterval: 3}) // a count of seconds, by mistake
		require.Equal(t, time.Millisecond, r.Consumer().OptValue(kgo.HeartbeatInterval))
	})
}

func TestOptions(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		other := f.Topic(t, kafkatest.TopicConfig{})
		r := f.reader(kafka.ReaderConfig{MaxWait: time.Second}, rcconsumer.BufferBytes(1<<20), kgo.FetchMaxWait(2*time.Second), kgo.ConsumeTopics(other))
		f.fetch(r, 0)
		require.EqualValues(t, 1<<20, r.Consumer().OptValue(rcconsumer.BufferBytes))
		require.Equal(t, 2*time.Second, r.Consumer().OptValue(kgo.FetchMaxWait))
		require.NotContains(t, r.Consumer().Positions(), other)

		config := kafka.ReaderConfig{Brokers: f.Addrs(), GroupID: "g", Topic: f.topic, Dialer: &kafka.Dialer{DialFunc: f.dial}}
		for want, opt := range map[string]kgo.Opt{
			"BufferBytes": rcconsumer.BufferBytes(0), "group options": rcconsumer.OnPartitionsRevoked(nil), "ConsumeRegex": kgo.ConsumeRegex(),
			"ReadUncommitted": rcconsumer.ReadUncommitted(), "KeepControlRecords": kgo.KeepControlRecords(),
		} {
			_, err := rckafkago.NewReaderWithOptions(config, opt)
			require.ErrorContains(t, err, want)
		}
	})
}

func TestSetOffsetOvertakesWaitingFetches(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{})
		f.fetch(r, 0, 1, 6)
		ctx, offsets := f.within(time.Second), make(chan int64, 8)
		for range cap(offsets) {
			go func() {
				m, _ := r.FetchMessage(ctx)
				offsets <- m.Offset
			}()
		}
		synctest.Wait()
		require.NoError(t, r.SetOffset(6))
		require.EqualValues(t, 6, <-offsets)
	})
}

func TestRecreatedTopicIsOutOfRange(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{OffsetOutOfRangeError: true})
		f.fetch(r, 0, 1, 6)
		f.recreate()
		require.Equal(t, kafka.OffsetOutOfRange, f.fetchError(r))
		f.Produce(t, f.topic, 0, kafkatest.Values("new"))
		f.fetch(r, 0)

		require.NoError(t, r.SetOffset(100))
		time.Sleep(time.Second)
		require.NoError(t, r.SetOffset(0))
		f.fetch(r, 0)
		require.ErrorIs(t, f.fetchError(r), context.DeadlineExceeded, "the offset is in range again")
	})
}

func TestReadMessageGetsPastADeletedTopic(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{GroupID: "g"})
		f.fetch(r, 0)
		f.recreate()
		f.Produce(t, f.topic, 0, kafkatest.Values("new"))
		for m := (kafka.Message{}); string(m.Value) != "new"; {
			var err error
			m, err = r.ReadMessage(f.within(time.Minute))
			require.NoError(t, err)
		}
	})
}

func TestLostSessionIsNoError(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{GroupID: "g", MaxAttempts: 1})
		require.NoError(t, r.CommitMessages(t.Context(), f.fetch(r, 0, 1, 6)...))
		for _, err := range []*kerr.Error{kerr.UnknownMemberID, kerr.UnknownServerError, kerr.UnknownServerError} {
			f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Err: err})
			time.Sleep(time.Minute) // it rejoins while the program is busy
		}
		require.ErrorIs(t, f.fetchError(r), context.DeadlineExceeded)
	})
}

func TestCommitDuringARebalanceDoesNotGoBack(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{GroupID: "g"})
		messages := f.fetch(r, 0, 1, 6)
		require.NoError(t, r.CommitMessages(t.Context(), messages[2]))
		assigned := make(chan struct{})
		f.Fake().ControlKey(kmsg.OffsetFetch.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			f.Fake().DropControl()
			close(assigned)
			f.Fake().SleepControl(func() { time.Sleep(time.Second) })
			return nil, nil, false
		})
		r.Consumer().ForceRebalance()
		<-assigned
		require.NoError(t, r.CommitMessages(t.Context(), messages[0]))
		require.EqualValues(t, 8, f.committed())
	})
}

func TestCommitOutlastsARestart(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{GroupID: "g"})
		messages := f.fetch(r, 0)
		f.cut()
		time.AfterFunc(2*time.Second, func() { f.down.Store(false) })
		require.NoError(t, r.CommitMessages(t.Context(), messages...))
		require.EqualValues(t, 1, f.committed())
	})
}

func TestMissingTopicIsAwaited(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		direct, member := f.reader(kafka.ReaderConfig{}), f.reader(kafka.ReaderConfig{GroupID: "g"})
		f.fetch(direct, 0, 1, 6)
		f.fetch(member, 0, 1, 6)
		_, err := f.Admin().DeleteTopic(t.Context(), f.topic)
		require.NoError(t, err)
		for _, r := range []*rckafkago.Reader{direct, member, f.reader(kafka.ReaderConfig{})} {
			_, err := r.FetchMessage(f.within(15 * time.Second))
			require.ErrorIs(t, err, context.DeadlineExceeded)
		}
	})
}

func TestDeadSeedsAreNoError(t *testing.T) {
	withFixture(t, func(_ *testing.T, f *fixture) {
		seeds := append([]string{"a.invalid:1", "b.invalid:1"}, f.Addrs()...)
		f.fetch(f.reader(kafka.ReaderConfig{Brokers: seeds, MaxAttempts: 1}), 0)
		f.fetch(f.reader(kafka.ReaderConfig{Brokers: seeds, MaxAttempts: 1, GroupID: "g"}), 0)
	})
}

func TestUnreachableLeaderIsAnError(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		onlySeed := func(ctx context.Context, network, address string) (net.Conn, error) {
			if address != "seed.invalid:1" {
				return nil, errDown
			}
			return f.dial(ctx, network, f.Addrs()[0])
		}
		r := f.reader(kafka.ReaderConfig{Brokers: []string{"seed.invalid:1"}, Dialer: &kafka.Dialer{DialFunc: onlySeed}})
		require.ErrorIs(t, f.fetchError(r), errDown)
	})
}

func TestCloseGivesUpOnASilentCoordinator(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{GroupID: "g", CommitInterval: time.Hour})
		require.NoError(t, r.CommitMessages(t.Context(), f.fetch(r, 0)...))
		f.Fake().ControlKey(kmsg.OffsetCommit.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			f.Fake().KeepControl()
			return nil, nil, true
		})
		began := time.Now()
		require.NoError(t, r.Close())
		require.Less(t, time.Since(began), 20*time.Second)
	})
}

func TestMissingCredentialsAreAnError(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.Fake().ControlKey(kmsg.Metadata.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			f.Fake().KeepControl()
			return nil, errors.New("closing the connection"), true
		})
		_, err := f.reader(kafka.ReaderConfig{}).FetchMessage(f.within(10 * time.Second))
		require.ErrorIs(t, err, io.ErrUnexpectedEOF)
		require.NotErrorIs(t, err, io.EOF)
	})
}
