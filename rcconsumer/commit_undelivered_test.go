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
func (env *testEnv) storeCommit(at int64, metadata string) {
	env.t.Helper()
	var all kadm.Offsets
	all.Add(kadm.Offset{Topic: topic, At: at, LeaderEpoch: -1, Metadata: metadata})
	require.NoError(env.t, kadm.NewClient(env.kgoClient()).CommitAllOffsets(env.t.Context(), "g", all))
}

func (env *testEnv) commitMetadata() string {
	env.t.Helper()
	all, err := kadm.NewClient(env.kgoClient()).FetchOffsets(env.t.Context(), "g")
	require.NoError(env.t, err)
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
	all := sorted(labels(topic, 0, 0), labels(topic, 1, 0), labels(topic, 2, 0))
	for name, opts := range map[string][]kgo.Opt{
		"committed":           nil,
		"with a start offset": {kgo.ConsumeStartOffset(kgo.NewOffset().AtStart())},
		"adjusted":            {adjustOffsets(func(m map[string]map[int32]kgo.Offset) { m[topic][1] = exactly(700) })},
	} {
		t.Run(name, func(t *testing.T) {
			forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
				env.storeCommit(500, "")
				require.Equal(t, all, drain(start(inGroup(opts...)...)))
			})
		})
	}
	t.Run("after seek", func(t *testing.T) {
		forBothClients(t, func(t *testing.T, _ *testEnv, start func(...kgo.Opt) directClient) {
			c := start(startAt(0))
			drain(c)
			c.SetOffsets(epochOffsets(-1, 500))
			require.Equal(t, labels(topic, 0, 0), drain(c))
		})
	})
	t.Run("reported", func(t *testing.T) {
		withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
			env.produce(topic, 0, values(10)...)
			env.storeCommit(500, "")
			var hook resetHook
			read(t, env.consumer(inGroup(rcconsumer.WithHooks(&hook))...), 10)
			require.Equal(t, [][2]int64{{500, 0}}, hook.all())
		})
	})
}

// ackFunc commits one record.
type ackFunc func(*rcconsumer.Consumer, *kgo.Record) error

// withAcks runs a test with CommitRecords and with marks.
func withAcks(t *testing.T, test func(t *testing.T, env *testEnv, opts []kgo.Opt, ack ackFunc)) {
	t.Helper()
	t.Run("CommitRecords", func(t *testing.T) {
		withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
			test(t, env, inGroup(manualCommit), func(c *rcconsumer.Consumer, r *kgo.Record) error { return c.CommitRecords(t.Context(), r) })
		})
	})
	t.Run("marks", func(t *testing.T) {
		withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
			test(t, env, inGroup(kgo.AutoCommitMarks(), kgo.AutoCommitInterval(time.Hour)), func(c *rcconsumer.Consumer, r *kgo.Record) error {
				c.MarkCommitRecords(r)
				return c.CommitMarkedOffsets(t.Context())
			})
		})
	})
}

func TestRecordPolledBeforeSeekCommitsOnlyItself(t *testing.T) {
	withAcks(t, func(t *testing.T, env *testEnv, opts []kgo.Opt, ack ackFunc) {
		env.produce(topic, 0, values(100)...)
		c := env.consumer(opts...)
		held := read(t, c, 100)
		seek(c, 50)
		read(t, c, 50)
		require.NoError(t, ack(c, held[9]))
		require.EqualValues(t, 10, env.committed(0))
	})
}

func TestRecordPolledBeforeResetCommitsOnlyItself(t *testing.T) {
	withAcks(t, func(t *testing.T, env *testEnv, opts []kgo.Opt, ack ackFunc) {
		stub := env.stub(0, batchtest.Data(0, 19))
		c := env.consumer(opts...)
		held := read(t, c, 20)
		env.update(func() { stub.log, stub.start, stub.lso, stub.hw = batchtest.Log{batchtest.Data(50, 59)}, 50, 60, 60 })
		read(t, c, 10)
		require.NoError(t, ack(c, held[9]))
		require.EqualValues(t, 10, env.committed(0))
	})
}

func TestRecordPolledBeforeRebalanceCommitsOnlyItself(t *testing.T) {
	withAcks(t, func(t *testing.T, env *testEnv, opts []kgo.Opt, ack ackFunc) {
		env.produce(topic, 0, values(100)...)
		var from atomic.Int64
		c := env.consumer(append(opts, kgo.Balancers(kgo.RangeBalancer()),
			adjustOffsets(func(m map[string]map[int32]kgo.Offset) { m[topic][0] = exactly(from.Swap(50)) }))...)
		held := read(t, c, 100)
		c.ForceRebalance()
		read(t, c, 50)
		require.NoError(t, ack(c, held[9]))
		require.EqualValues(t, 10, env.committed(0))
	})
}

func TestTruncatedRecordDoesNotCommitItsReplacement(t *testing.T) {
	withAcks(t, func(t *testing.T, env *testEnv, opts []kgo.Opt, ack ackFunc) {
		stub := env.stub(0)
		env.replaceLog(stub, 0, epochLog(4, 0, 99))
		setLeaders := env.stubLeaders([2]int32{0, 4})
		env.stubEpochEnds(epochEnds{4: epochEnd(4, 60)})
		c := env.consumer(append(opts, fastMetadata...)...)
		held := read(t, c, 100)
		env.replaceLog(stub, 5, epochLog(4, 0, 59), epochLog(5, 60, 119))
		setLeaders([2]int32{0, 5})
		replacements := collectRecords(t, c, 60)
		for _, step := range []struct {
			record *kgo.Record
			want   int64
		}{{held[9], 10}, {held[99], 60}, {replacements[39], 100}} {
			require.NoError(t, ack(c, step.record))
			require.Equal(t, step.want, env.committed(0))
		}
	})
}

func TestRecordOfADeletedTopicCommitsNothing(t *testing.T) {
	withAcks(t, func(t *testing.T, env *testEnv, opts []kgo.Opt, ack ackFunc) {
		env.produce(topic, 0, values(10)...)
		c := env.consumer(opts...)
		old := *read(t, c, 10)[9] // a copy still identifies the old topic
		env.recreateTopic()
		env.produce(topic, 0, values(15)...)
		require.Error(t, c.CommitRecords(t.Context(), &old))
		current := collectRecords(t, c, 15)
		require.ErrorIs(t, c.CommitRecords(t.Context(), &old), kerr.UnknownTopicID)
		_ = ack(c, &old) // MarkCommitRecords cannot report the error
		require.EqualValues(t, -1, env.committed(0))
		require.NoError(t, ack(c, current[2]))
		require.EqualValues(t, 3, env.committed(0))
		require.NoError(t, ack(c, &kgo.Record{Topic: topic, Offset: 5, LeaderEpoch: -1}))
		require.EqualValues(t, 6, env.committed(0))
	})
}

func TestCommitOverAbortedDataKeepsTheMetadata(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{"manual": {manualCommit}, "auto": nil, "marks": {kgo.AutoCommitMarks()}} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.produce(topic, 0, "a")
				env.storeCommit(1, "fetched")
				c := env.joinedConsumer(opts...)
				env.produceAborted("x")
				eventually(t, "the commit", func() bool { return position(c).Committed == 3 })
				require.Equal(t, "fetched", env.commitMetadata())

				env.produce(topic, 0, "b")
				ctx := beforeCommit(t.Context(), func(req *kmsg.OffsetCommitRequest) { req.Topics[0].Partitions[0].Metadata = new("own") })
				require.NoError(t, c.CommitRecords(ctx, read(t, c, 1)...))
				env.produceAborted("y")
				requireEmptyPoll(t, c, 3*commitInterval)
				require.EqualValues(t, 6, env.committed(0))
				require.Equal(t, "own", env.commitMetadata())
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
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				if test.compacted {
					env.enableCompaction()
				}
				if test.denied {
					env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.DescribeConfigs}, Err: kerr.TopicAuthorizationFailed, Count: -1})
				}
				stub := env.stub(0, batchtest.Data(0, 9))
				env.update(func() {
					stub.lso, stub.hw = 20, 20
					env.editListOffsets = func(req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
						if req.Topics[0].Partitions[0].Timestamp == -4 {
							resp.Topics[0].Partitions[0].Offset = test.localStart
						}
					}
				})
				c := env.consumer(startAt(0))
				require.Less(t, env.fetchesDuring(30*time.Second), 100)
				require.False(t, position(c).CaughtUp(), "records are buffered")
				read(t, c, 10)
				require.Equal(t, test.caughtUp, position(c).CaughtUp())
				_, waiting := findReason(c.Health(), "no_data_below_end")
				require.Equal(t, !test.caughtUp, waiting)

				env.update(func() { stub.log = append(stub.log, batchtest.Data(10, 19)) })
				require.Equal(t, offsetRange(10, 19), readOffsets(t, c, 10))
				require.Empty(t, c.Health().Reasons)
			})
		})
	}
}

func TestPositionOutsideTheLogIsNotCaughtUp(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 9))
		c := env.consumer(startAt(0))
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
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(10)...)
		c := env.consumer(inGroup(manualCommit)...)
		old := read(t, c, 10)
		require.NoError(t, env.DeleteTopic(topic))
		env.sleep(10 * time.Second)
		require.NoError(t, env.CreateTopic(topic, 1, nil))
		require.Error(t, c.CommitRecords(t.Context(), old...))
		require.EqualValues(t, -1, env.committed(0))
	}, capVersion(kmsg.OffsetCommit, 9))
}

func TestFetchByNameWaitsForTopicIDConfirmation(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(10)...)
		c := env.consumer(startAt(0))
		read(t, c, 10)
		c.PauseFetchTopics(topic)
		env.sleep(time.Second)
		env.recreateTopic()
		require.NoError(t, env.MoveTopicPartition(topic, 0, 0)) // the same leader epoch as before
		env.produce(topic, 0, values(15)...)
		c.ForceMetadataRefresh()
		env.sleep(time.Millisecond)
		c.ResumeFetchTopics(topic)
		require.Equal(t, offsetRange(0, 14), readOffsets(t, c, 15))
	}, capVersion(kmsg.Fetch, 12))
}

func TestFetchedCommitIsNotAppliedToARecreatedTopic(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(10)...)
		env.storeCommit(10, "")
		recreate := sync.OnceFunc(func() {
			env.recreateTopic()
			env.produce(topic, 0, values(15)...)
		})
		c := env.consumer(inGroup(manualCommit, adjustOffsets(func(map[string]map[int32]kgo.Offset) { recreate() }))...)
		require.Equal(t, offsetRange(0, 14), offsetsOf(collectRecords(t, c, 15)))
	})
}

func TestSeekDoesNotCarryOverIntoARecreatedTopic(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(4)...)
		c := env.consumer(startAt(0))
		c.PauseFetchTopics(topic)
		env.sleep(time.Second)
		seek(c, 2)
		env.recreateTopic()
		env.produce(topic, 0, values(4)...)
		c.ResumeFetchTopics(topic)
		require.Equal(t, offsetRange(0, 3), readOffsets(t, c, 4))
	})
}
