package rcworker_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcworker"
)

// headerOf returns the last value of a header.
func headerOf(r *kgo.Record, key string) string {
	for _, h := range slices.Backward(r.Headers) {
		if h.Key == key {
			return string(h.Value)
		}
	}
	return ""
}

// readAll returns the committed records of a topic with one partition, once its transactions have ended.
func readAll(t *testing.T, c *kafkatest.Cluster, topic string) []*kgo.Record {
	return readPartitions(t, c, topic, 1)
}

func readPartitions(t *testing.T, c *kafkatest.Cluster, topic string, partitions int32) (records []*kgo.Record) {
	ends := c.WaitEndOffsets(t, topic, partitions)
	maps.DeleteFunc(ends, func(_ int32, end int64) bool { return end == 0 })
	client := c.Client(t, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords())
	defer client.Close()
	for len(ends) > 0 {
		fetches := client.PollFetches(t.Context())
		require.NoError(t, fetches.Err())
		for r := range fetches.RecordsAll() {
			if r.Offset+1 >= ends[r.Partition] {
				delete(ends, r.Partition)
			}
			if !r.Attrs.IsControl() {
				records = append(records, r)
			}
		}
	}
	return records
}

func (f *fixture) deadOffsets() (offsets []string) {
	for _, r := range readAll(f.t, f.Cluster, deadTopic) {
		offsets = append(offsets, headerOf(r, rcworker.HeaderOffset))
	}
	return offsets
}

func withDeadLetters(t *testing.T, test func(*testing.T, *fixture)) {
	t.Helper()
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.createTopic(deadTopic, 1)
		test(t, f)
	})
}

// batchHandler fails with err for a batch that has the key "x", and records the others.
func (j *journal) batchHandler(calls *atomic.Int32, err error) func(context.Context, []*kgo.Record) error {
	return func(ctx context.Context, records []*kgo.Record) error {
		calls.Add(1)
		time.Sleep(10 * time.Millisecond)
		if slices.ContainsFunc(records, func(r *kgo.Record) bool { return string(r.Key) == "x" }) {
			return err
		}
		for _, r := range records {
			_ = j.handle(ctx, r)
			r.Offset = 999 // as producing the record does
		}
		return nil
	}
}

// Stored dead letters have these headers, so the names must not change.
func TestDeadLetterHeaderNamesAreStable(t *testing.T) {
	require.Equal(t, "rcworker.topic", rcworker.HeaderTopic)
	require.Equal(t, "rcworker.partition", rcworker.HeaderPartition)
	require.Equal(t, "rcworker.offset", rcworker.HeaderOffset)
	require.Equal(t, "rcworker.timestamp", rcworker.HeaderTimestamp)
	require.Equal(t, "rcworker.group", rcworker.HeaderGroup)
	require.Equal(t, "rcworker.error", rcworker.HeaderError)
}

func TestDeadLetterHasTheRecordAndItsOrigin(t *testing.T) {
	withDeadLetters(t, func(t *testing.T, f *fixture) {
		own, written := kgo.RecordHeader{Key: "trace", Value: []byte("7")}, time.Now().Add(-time.Hour)
		f.produce(0, "a")
		require.NoError(t, f.Client(t).ProduceSync(t.Context(),
			&kgo.Record{Topic: topic, Key: []byte("x"), Headers: []kgo.RecordHeader{own}, Timestamp: written}).FirstErr())
		m := f.start(rcworker.Config{Retries: 2, DeadLetterTopic: deadTopic, Handle: func(_ context.Context, r *kgo.Record) error {
			if r.Offset == 0 {
				return nil
			}
			return errors.New("bad" + strings.Repeat("é", 5000))
		}})
		f.awaitCommit(0, 2)
		require.Equal(t, rcworker.Stats{Handled: 1, Failures: 3, DeadLettered: 1}, m.recordStats())
		require.Contains(t, m.log.String(), `dead-letter topic" topic=orders partition=0 offset=1 attempts=3`)

		dead := readAll(t, f.Cluster, deadTopic)[0]
		require.Equal(t, "x", string(dead.Key))
		require.Nil(t, dead.Value, "a tombstone stays one")
		require.Equal(t, own, dead.Headers[0])
		require.WithinDuration(t, time.Now(), dead.Timestamp, time.Minute)
		for key, want := range map[string]string{
			rcworker.HeaderTopic: topic, rcworker.HeaderPartition: "0", rcworker.HeaderOffset: "1", rcworker.HeaderGroup: group,
			rcworker.HeaderTimestamp: fmt.Sprint(written.UnixMilli()), rcworker.HeaderError: "bad" + strings.Repeat("é", 510),
		} {
			require.Equal(t, want, headerOf(dead, key))
		}
		require.True(t, utf8.ValidString(headerOf(dead, rcworker.HeaderError)))
	})
}

func TestHalvingFindsTheBadRecordsOfABatch(t *testing.T) {
	for name, test := range map[string]struct {
		err      error
		order    rcworker.Order
		retries  int
		maxCalls int32
	}{
		"no retries": {errHandler, rcworker.ByKey, -1, 33},
		"retries":    {errHandler, rcworker.ByKey, 3, 33 + 4*3},
		"unordered":  {errHandler, rcworker.Unordered, 3, 33 + 4*3},
		"permanent":  {fmt.Errorf("row: %w", rcworker.Permanent(errHandler)), rcworker.ByKey, math.MaxInt, 33},
	} {
		t.Run(name, func(t *testing.T) {
			withDeadLetters(t, func(t *testing.T, f *fixture) {
				f.produce(0, strings.Repeat("a", 11)+"xx"+strings.Repeat("a", 80)+"x"+strings.Repeat("a", 7))
				var j journal
				var calls atomic.Int32
				f.start(rcworker.Config{
					HandleBatch: j.batchHandler(&calls, test.err), BatchSize: 101, Concurrency: 4, Order: test.order,
					Retries: test.retries, DeadLetterTopic: deadTopic,
				})
				f.awaitCommit(0, 101)
				require.Equal(t, []string{"11", "12", "93"}, f.deadOffsets())
				require.Equal(t, slices.DeleteFunc(upTo(101), func(o int64) bool { return o == 11 || o == 12 || o == 93 }), j.of(0))
				require.LessOrEqual(t, calls.Load(), test.maxCalls)
			})
		})
	}
}

func TestHalvingDoesNotMultiplyTheCallsInAnOutage(t *testing.T) {
	for retries, maxCalls := range map[int]int32{-1: 250, 3: 65} { // healthy: 1,000; retries of whole batches: 54
		t.Run(fmt.Sprint(retries, " retries"), func(t *testing.T) {
			withDeadLetters(t, func(t *testing.T, f *fixture) {
				f.produce(0, strings.Repeat("x", 5000))
				var calls atomic.Int32
				m := f.start(rcworker.Config{HandleBatch: new(journal).batchHandler(&calls, errHandler), Concurrency: 8, Retries: retries, DeadLetterTopic: deadTopic})
				f.await("a call", func() bool { return calls.Load() > 0 })
				time.Sleep(10 * time.Second)
				require.LessOrEqual(t, calls.Load(), maxCalls)

				began := time.Now()
				require.NoError(t, m.stop())
				require.Less(t, time.Since(began), time.Second, "a stop interrupts it")
				require.EqualValues(t, len(f.deadOffsets()), f.committed(0))
			})
		})
	}
}

func TestOutageDuringAHalvingGivesUpNoGoodRecord(t *testing.T) {
	withDeadLetters(t, func(t *testing.T, f *fixture) {
		f.produce(0, "aaaaaaax")
		var j journal
		var calls atomic.Int32
		handle, until := j.batchHandler(&calls, rcworker.Permanent(errHandler)), time.Now().Add(30*time.Second)
		f.start(rcworker.Config{Retries: math.MaxInt, DeadLetterTopic: deadTopic, HandleBatch: func(ctx context.Context, records []*kgo.Record) error {
			if calls.Load() > 0 && time.Now().Before(until) {
				return errHandler
			}
			return handle(ctx, records)
		}})
		f.awaitCommit(0, 8)
		require.Equal(t, []string{"7"}, f.deadOffsets())
	})
}

func TestPermanentFailuresDoNotSlowTheirPartition(t *testing.T) {
	withDeadLetters(t, func(t *testing.T, f *fixture) {
		f.Produce(t, topic, 0, keyedRecords(3000, 3000, "x"))
		f.createTopic(otherTopic, 63) // leaves it a share of one handler
		m := f.start(rcworker.Config{Concurrency: 64, Retries: math.MaxInt, DeadLetterTopic: deadTopic, Handle: func(context.Context, *kgo.Record) error {
			time.Sleep(50 * time.Millisecond)
			return rcworker.Permanent(errHandler)
		}}, kgo.ConsumeTopics(topic, otherTopic))
		f.await("a failure", func() bool { return m.Stats().Failures > 0 })
		time.Sleep(4 * time.Second)
		require.Equal(t, rcworker.Stats{Failures: 3000, DeadLettered: 3000}, m.recordStats())
		require.Less(t, strings.Count(m.log.String(), "\n"), 6)
	})
}

func TestPermanentFailureStopsRunByDefault(t *testing.T) {
	require.NoError(t, rcworker.Permanent(nil))
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "a")
		m := f.start(rcworker.Config{Retries: 9, Handle: func(context.Context, *kgo.Record) error { return rcworker.Permanent(errHandler) }})
		require.ErrorIs(t, m.wait(), errHandler)
		require.ErrorContains(t, m.wait(), "handling topic orders partition 0 offset 0, attempt 1: the database is down")
	})
}

func TestUnusableDeadLetterTopicStopsRun(t *testing.T) {
	for name, test := range map[string]struct {
		keys    string
		prepare func(*fixture, *member)
		want    string
	}{
		"missing": {"", func(f *fixture, _ *member) { require.NoError(f.t, f.Fake().DeleteTopic(deadTopic)) }, `DeadLetterTopic "orders.dead": UNKNOWN_TOPIC`},
		"no ACL": {"x", func(f *fixture, _ *member) {
			f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.TopicAuthorizationFailed, Count: -1})
		}, "offset 0, attempt 1: the database is down; DeadLetterTopic: writing to orders.dead: TOPIC_AUTHORIZATION_FAILED"},
		"consumed later": {"", func(f *fixture, m *member) {
			f.Produce(f.t, deadTopic, 0, batchOf("x"))
			m.Consumer().AddConsumeTopics(deadTopic)
		}, "must not consume its DeadLetterTopic"},
	} {
		t.Run(name, func(t *testing.T) {
			withDeadLetters(t, func(t *testing.T, f *fixture) {
				if test.keys != "" {
					f.produce(0, test.keys)
				}
				m := f.start(rcworker.Config{Handle: failAt("x"), Retries: -1, DeadLetterTopic: deadTopic})
				test.prepare(f, m)
				require.ErrorContains(t, m.wait(), test.want)
				require.LessOrEqual(t, f.committed(0), int64(0))
			})
		})
	}
}

func TestStopKeepsItsDeadlineWhileADeadLetterIsInFlight(t *testing.T) {
	withDeadLetters(t, func(t *testing.T, f *fixture) {
		f.produce(0, "xx")
		m := f.start(rcworker.Config{Retries: -1, DeadLetterTopic: deadTopic, Handle: func(ctx context.Context, r *kgo.Record) error {
			return errors.Join(work(ctx, time.Duration(r.Offset)*5*time.Second), errHandler)
		}})
		f.await("a dead letter", func() bool { return m.Stats().DeadLettered == 1 })
		for node := range f.Fake().ListenAddrs() {
			defer f.Silence(int32(node))()
		}
		began := time.Now()
		require.Error(t, m.stop())
		require.LessOrEqual(t, time.Since(began), 29*time.Second)
		require.EqualValues(t, 1, m.Stats().DeadLettered)
	})
}

// The broker's default limit for a batch is 1,048,588 bytes, of which a record's value can have all but 72.
func TestRealLargeDeadLetters(t *testing.T) {
	fail := func(context.Context, *kgo.Record) error { return errors.New(strings.Repeat("long ", 1000)) }
	t.Run("Handle", func(t *testing.T) { testLargeDeadLetters(t, rcworker.Config{Handle: fail}) })
	t.Run("Transform", func(t *testing.T) {
		testLargeDeadLetters(t, rcworker.Config{Transform: copyAfter(fail)}, kgo.TransactionalID(kafkatest.Name(t)))
	})
}

func testLargeDeadLetters(t *testing.T, cfg rcworker.Config, opts ...kgo.Opt) {
	const largest = 1_048_588 - 72
	c := kafkatest.Real(t, kafkatest.Config{})
	input := c.Topic(t, kafkatest.TopicConfig{Partitions: 1, Config: map[string]string{"max.message.bytes": "2000000"}})
	dead := c.Topic(t, kafkatest.TopicConfig{Partitions: 1})
	producer := c.Client(t, kgo.ProducerBatchMaxBytes(2_000_000), kgo.DefaultProduceTopic(input))
	headersBySize := map[int]int{1: 6, 600_000: 6, 700_000: 6, 1_020_000: 6, largest - 300: 3, largest: 0}
	write := func(size int) {
		value := make([]byte, size)
		_, _ = rand.Read(value) // never fails
		require.NoError(t, producer.ProduceSync(t.Context(), &kgo.Record{Value: value}).FirstErr())
	}
	for size := range headersBySize {
		write(size)
	}
	write(largest + 1)

	f := &fixture{c, t}
	cfg.Concurrency = 8
	cfg.Order = rcworker.Unordered
	cfg.Retries = -1
	cfg.DeadLetterTopic = dead
	m := f.start(cfg, append(opts, kgo.ConsumeTopics(input), kgo.ConsumerGroup(input))...)
	require.ErrorIs(t, m.wait(), kerr.MessageTooLarge)
	require.ErrorContains(t, m.wait(), "partition 0 offset 6")
	got := map[int]int{}
	for _, r := range readAll(t, c, dead) {
		got[len(r.Value)] = len(r.Headers)
	}
	require.Equal(t, headersBySize, got)
	require.Contains(t, m.log.String(), "lacks some headers")
}

// failedWrites counts the records that kgo has failed.
type failedWrites struct{ atomic.Int32 }

func (w *failedWrites) OnProduceRecordUnbuffered(_ *kgo.Record, err error) {
	if err != nil {
		w.Add(1)
	}
}

func TestManyDeadLettersFormNoOversizedBatch(t *testing.T) {
	kafkatest.Slow(t)
	reject := func(ctx context.Context, _ *kgo.Record) error {
		return rcworker.Permanent(errors.Join(work(ctx, time.Millisecond), errHandler))
	}
	for name, cfg := range map[string]rcworker.Config{"Handle": {Handle: reject}, "Transform": {Transform: copyAfter(reject)}} {
		t.Run(name, func(t *testing.T) {
			withDeadLetters(t, func(t *testing.T, f *fixture) {
				batch := keyedRecords(50, 50, "first")
				for i := range batch.Records {
					batch.Records[i].Value = make([]byte, 10_000)
				}
				for range 30 {
					f.Produce(t, topic, 0, batch)
				}
				cfg.Concurrency = 256
				cfg.Order = rcworker.Unordered
				cfg.Retries = -1
				cfg.DeadLetterTopic = deadTopic
				start := f.start
				if cfg.Transform != nil {
					start = f.startTransform
				}
				var failed failedWrites
				m := start(cfg, kgo.WithHooks(&failed), kgo.ProducerBatchCompression(kgo.NoCompression()))
				f.awaitCommit(0, 1500)
				require.NoError(t, m.stop())
				require.Zero(t, failed.Load())
				require.Len(t, f.deadOffsets(), 1500)
			})
		})
	}
}

func rejectAll(context.Context, *kgo.Record) error { return rcworker.Permanent(errHandler) }

func TestRealDeadLettersFollowARecreatedTopic(t *testing.T) {
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		f := &fixture{c, t}
		in, dead := c.Topic(t, kafkatest.TopicConfig{}), c.Topic(t, kafkatest.TopicConfig{Partitions: 3})
		m := f.start(rcworker.Config{Handle: rejectAll, Concurrency: 8, Retries: -1, DeadLetterTopic: dead}, kgo.ConsumeTopics(in), kgo.ConsumerGroup(in))
		c.Produce(t, in, 0, batchOf("abcde"))
		f.await("the first letters", func() bool { return m.Stats().DeadLettered == 5 })

		_, err := c.Admin().DeleteTopic(t.Context(), dead)
		require.NoError(t, err)
		c.WaitDeleted(t, dead)
		_, err = c.Admin().CreateTopic(t.Context(), 1, 1, nil, dead)
		require.NoError(t, err)
		c.Produce(t, in, 0, batchOf("abcde"))
		f.await("the later letters", func() bool { return m.Stats().DeadLettered == 10 })
		require.NoError(t, m.stop())
		require.Len(t, readAll(t, c, dead), 5)
	})
}

// One Metadata response is from another cluster. The log still knows the sequence numbers that a purge restarts.
func TestNoDeadLetterIsDiscardedAsADuplicate(t *testing.T) {
	withDeadLetters(t, func(t *testing.T, f *fixture) {
		f.produce(0, "abcde")
		m := f.start(rcworker.Config{Handle: rejectAll, Retries: -1, DeadLetterTopic: deadTopic})
		f.awaitCommit(0, 5)
		forged, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), f.Client(t))
		require.NoError(t, err)
		forged.Topics[slices.IndexFunc(forged.Topics, func(t kmsg.MetadataResponseTopic) bool { return *t.Topic == deadTopic })].TopicID[0]++
		f.Fake().ControlKey(kmsg.Metadata.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) { return forged, nil, true })
		m.Consumer().Kgo().ForceMetadataRefresh()
		time.Sleep(time.Minute) // virtual

		f.produce(0, "fg")
		f.awaitCommit(0, 7)
		require.Equal(t, strings.Split("0123456", ""), f.deadOffsets())
	})
}

func TestDeadLetterTopicMayAppearLate(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		m := f.start(rcworker.Config{Handle: failAt("x"), Retries: -1, DeadLetterTopic: deadTopic})
		time.Sleep(10 * time.Second)
		f.createTopic(deadTopic, 1)
		f.produce(0, "x")
		f.awaitCommit(0, 1)
		require.NoError(t, m.stop())
	})
}
