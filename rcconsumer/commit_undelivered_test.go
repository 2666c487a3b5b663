package rcconsumer_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// storeCommit commits an offset for the test group without joining it.
func (w *world) commitAs(at int64, metadata string) {
	w.t.Helper()
	var all kadm.Offsets
	all.Add(kadm.Offset{Topic: topic, At: at, LeaderEpoch: -1, Metadata: metadata})
	require.NoError(w.t, kadm.NewClient(w.client()).CommitAllOffsets(w.t.Context(), "g", all))
}

func (w *world) commitMetadata() string {
	w.t.Helper()
	all, err := kadm.NewClient(w.client()).FetchOffsets(w.t.Context(), "g")
	require.NoError(w.t, err)
	return all[topic][0].Metadata
}

// collectRecords polls until it has n records, and ignores errors.
func collectRecords(t *testing.T, c poller, n int) (rs []*kgo.Record) {
	t.Helper()
	eventually(t, "the records", func() bool {
		rs = append(rs, poll(c, time.Second).Records()...)
		return len(rs) >= n
	})
	require.Len(t, rs, n)
	return rs
}

func TestStoredOffsetBeyondEndResetsToLogStart(t *testing.T) {
	all := sorted(places(topic, 0, 0), places(topic, 1, 0), places(topic, 2, 0))
	for name, opts := range map[string][]kgo.Opt{
		"committed":           nil,
		"with a start offset": {kgo.ConsumeStartOffset(kgo.NewOffset().AtStart())},
		"adjusted":            {adjust(func(m map[string]map[int32]kgo.Offset) { m[topic][1] = exactly(700) })},
	} {
		t.Run(name, func(t *testing.T) {
			beside(t, func(t *testing.T, w *world, start func(...kgo.Opt) mover) {
				w.commitAs(500, "")
				require.Equal(t, all, settled(start(inGroup(opts...)...)))
			})
		})
	}
	t.Run("after seek", func(t *testing.T) {
		beside(t, func(t *testing.T, _ *world, start func(...kgo.Opt) mover) {
			c := start(startAt(0))
			settled(c)
			c.SetOffsets(eachAt(-1, 500))
			require.Equal(t, places(topic, 0, 0), settled(c))
		})
	})
	t.Run("reported", func(t *testing.T) {
		inWorld(t, 1, 1, func(t *testing.T, w *world) {
			w.produce(topic, 0, values(10)...)
			w.commitAs(500, "")
			var hook resetHook
			read(t, w.consumer(inGroup(rcconsumer.WithHooks(&hook))...), 10)
			require.Equal(t, [][2]int64{{500, 0}}, hook.all())
		})
	})
}

// ackFunc commits one record.
type acknowledge func(*rcconsumer.Consumer, *kgo.Record) error

// withAcks runs a test with CommitRecords and with marks.
func withAcks(t *testing.T, test func(t *testing.T, w *world, opts []kgo.Opt, ack acknowledge)) {
	t.Helper()
	t.Run("CommitRecords", func(t *testing.T) {
		inWorld(t, 1, 1, func(t *testing.T, w *world) {
			test(t, w, inGroup(manually), func(c *rcconsumer.Consumer, r *kgo.Record) error { return c.CommitRecords(t.Context(), r) })
		})
	})
	t.Run("marks", func(t *testing.T) {
		inWorld(t, 1, 1, func(t *testing.T, w *world) {
			test(t, w, inGroup(kgo.AutoCommitMarks(), kgo.AutoCommitInterval(time.Hour)), func(c *rcconsumer.Consumer, r *kgo.Record) error {
				c.MarkCommitRecords(r)
				return c.CommitMarkedOffsets(t.Context())
			})
		})
	})
}

func TestRecordPolledBeforeSeekCommitsOnlyItself(t *testing.T) {
	withAcks(t, func(t *testing.T, w *world, opts []kgo.Opt, ack acknowledge) {
		w.produce(topic, 0, values(100)...)
		c := w.consumer(opts...)
		held := read(t, c, 100)
		seek(c, 50)
		read(t, c, 50)
		require.NoError(t, ack(c, held[9]))
		require.EqualValues(t, 10, w.committed(0))
	})
}

func TestRecordPolledBeforeResetCommitsOnlyItself(t *testing.T) {
	withAcks(t, func(t *testing.T, w *world, opts []kgo.Opt, ack acknowledge) {
		f := w.forge(0, batchtest.Data(0, 19))
		c := w.consumer(opts...)
		held := read(t, c, 20)
		w.change(func() { f.log, f.start, f.lso, f.hw = batchtest.Log{batchtest.Data(50, 59)}, 50, 60, 60 })
		read(t, c, 10)
		require.NoError(t, ack(c, held[9]))
		require.EqualValues(t, 10, w.committed(0))
	})
}

func TestRecordPolledBeforeRebalanceCommitsOnlyItself(t *testing.T) {
	withAcks(t, func(t *testing.T, w *world, opts []kgo.Opt, ack acknowledge) {
		w.produce(topic, 0, values(100)...)
		var from atomic.Int64
		c := w.consumer(append(opts, kgo.Balancers(kgo.RangeBalancer()),
			adjust(func(m map[string]map[int32]kgo.Offset) { m[topic][0] = exactly(from.Swap(50)) }))...)
		held := read(t, c, 100)
		c.ForceRebalance()
		read(t, c, 50)
		require.NoError(t, ack(c, held[9]))
		require.EqualValues(t, 10, w.committed(0))
	})
}

func TestTruncatedRecordDoesNotCommitItsReplacement(t *testing.T) {
	withAcks(t, func(t *testing.T, w *world, opts []kgo.Opt, ack acknowledge) {
		f := w.forge(0)
		w.becomes(f, 0, written(4, 0, 99))
		lead := w.leads([2]int32{0, 4})
		w.ends(epochEnds{4: endOf(4, 60)})
		c := w.consumer(append(opts, quick...)...)
		held := read(t, c, 100)
		w.becomes(f, 5, written(4, 0, 59), written(5, 60, 119))
		lead([2]int32{0, 5})
		replacements := collectRecords(t, c, 60)
		for _, step := range []struct {
			record *kgo.Record
			want   int64
		}{{held[9], 10}, {held[99], 60}, {replacements[39], 100}} {
			require.NoError(t, ack(c, step.record))
			require.Equal(t, step.want, w.committed(0))
		}
	})
}

func TestRecordOfADeletedTopicCommitsNothing(t *testing.T) {
	withAcks(t, func(t *testing.T, w *world, opts []kgo.Opt, ack acknowledge) {
		w.produce(topic, 0, values(10)...)
		c := w.consumer(opts...)
		old := *read(t, c, 10)[9] // a copy still identifies the old topic
		w.recreate()
		w.produce(topic, 0, values(15)...)
		require.Error(t, c.CommitRecords(t.Context(), &old))
		current := collectRecords(t, c, 15)
		require.ErrorIs(t, c.CommitRecords(t.Context(), &old), kerr.UnknownTopicID)
		_ = ack(c, &old) // MarkCommitRecords cannot report the error
		require.EqualValues(t, -1, w.committed(0))
		require.NoError(t, ack(c, current[2]))
		require.EqualValues(t, 3, w.committed(0))
		require.NoError(t, ack(c, &kgo.Record{Topic: topic, Offset: 5, LeaderEpoch: -1}))
		require.EqualValues(t, 6, w.committed(0))
	})
}

func TestCommitOverAbortedDataKeepsTheMetadata(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{"manual": {manually}, "auto": nil, "marks": {kgo.AutoCommitMarks()}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 1, 1, func(t *testing.T, w *world) {
				w.produce(topic, 0, "a")
				w.commitAs(1, "fetched")
				c := w.member(opts...)
				w.abort("x")
				eventually(t, "the commit", func() bool { return position(c).Committed == 3 })
				require.Equal(t, "fetched", w.commitMetadata())

				w.produce(topic, 0, "b")
				ctx := beforeCommit(t.Context(), func(req *kmsg.OffsetCommitRequest) { req.Topics[0].Partitions[0].Metadata = new("own") })
				require.NoError(t, c.CommitRecords(ctx, read(t, c, 1)...))
				w.abort("y")
				silent(t, c, 3*interval)
				require.EqualValues(t, 6, w.committed(0))
				require.Equal(t, "own", w.commitMetadata())
			})
		})
	}
}

func TestEmptyResponsesAloneDoNotImplyCaughtUp(t *testing.T) {
	for name, test := range map[string]struct {
		compacted, denied bool
		localStart        int64
		caughtUp          bool
	}{
		"not compacted":         {},
		"compacted":             {compacted: true, caughtUp: true},
		"no ACL, remote offset": {compacted: true, denied: true, localStart: 15},
		"no ACL, local offset":  {denied: true, localStart: 10, caughtUp: true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 1, 1, func(t *testing.T, w *world) {
				if test.compacted {
					w.enableCompaction()
				}
				if test.denied {
					w.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.DescribeConfigs}, Err: kerr.TopicAuthorizationFailed, Count: -1})
				}
				f := w.forge(0, batchtest.Data(0, 9))
				w.change(func() {
					f.lso, f.hw = 20, 20
					w.editList = func(req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
						if req.Topics[0].Partitions[0].Timestamp == -4 {
							resp.Topics[0].Partitions[0].Offset = test.localStart
						}
					}
				})
				c := w.consumer(startAt(0))
				require.Less(t, w.during(30*time.Second), 100)
				require.False(t, position(c).CaughtUp(), "records are buffered")
				read(t, c, 10)
				require.Equal(t, test.caughtUp, position(c).CaughtUp())
				_, waiting := reason(c.Health(), "no_data_below_end")
				require.Equal(t, !test.caughtUp, waiting)

				w.change(func() { f.log = append(f.log, batchtest.Data(10, 19)) })
				require.Equal(t, span(10, 19), readOffsets(t, c, 10))
				require.Empty(t, c.Health().Reasons)
			})
		})
	}
}

func TestPositionOutsideTheLogIsNotCaughtUp(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		w.forge(0, batchtest.Data(0, 9))
		c := w.consumer(startAt(0))
		read(t, c, 10)
		seek(c, 500)
		require.False(t, position(c).CaughtUp())
	})
}

// capVersion sets kfake's maximum version of one API.
func capVersion(key kmsg.Key, version int16) kfake.Opt {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(key), version)
	return kfake.MaxVersions(versions)
}

func TestCommitByNameDetectsRecreatedTopic(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		w.produce(topic, 0, values(10)...)
		c := w.consumer(inGroup(manually)...)
		old := read(t, c, 10)
		require.NoError(t, w.DeleteTopic(topic))
		w.pause(10 * time.Second)
		require.NoError(t, w.CreateTopic(topic, 1, nil))
		require.Error(t, c.CommitRecords(t.Context(), old...))
		require.EqualValues(t, -1, w.committed(0))
	}, capVersion(kmsg.OffsetCommit, 9))
}

func TestFetchByNameWaitsForTopicIDConfirmation(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		w.produce(topic, 0, values(10)...)
		c := w.consumer(startAt(0))
		read(t, c, 10)
		c.PauseFetchTopics(topic)
		w.pause(time.Second)
		w.recreate()
		require.NoError(t, w.MoveTopicPartition(topic, 0, 0)) // the same leader epoch as before
		w.produce(topic, 0, values(15)...)
		c.ForceMetadataRefresh()
		w.pause(time.Millisecond)
		c.ResumeFetchTopics(topic)
		require.Equal(t, span(0, 14), readOffsets(t, c, 15))
	}, capVersion(kmsg.Fetch, 12))
}

func TestFetchedCommitIsNotAppliedToARecreatedTopic(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		w.produce(topic, 0, values(10)...)
		w.commitAs(10, "")
		recreate := sync.OnceFunc(func() {
			w.recreate()
			w.produce(topic, 0, values(15)...)
		})
		c := w.consumer(inGroup(manually, adjust(func(map[string]map[int32]kgo.Offset) { recreate() }))...)
		require.Equal(t, span(0, 14), offsetsIn(collectRecords(t, c, 15)))
	})
}

func TestSeekDoesNotCarryOverIntoARecreatedTopic(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		w.produce(topic, 0, values(4)...)
		c := w.consumer(startAt(0))
		c.PauseFetchTopics(topic)
		w.pause(time.Second)
		seek(c, 2)
		w.recreate()
		w.produce(topic, 0, values(4)...)
		c.ResumeFetchTopics(topic)
		require.Equal(t, span(0, 3), readOffsets(t, c, 4))
	})
}
