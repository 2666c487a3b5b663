package rcconsumer_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// A non-transactional topic has no markers or aborted records to commit past, so
// commits must equal kgo's.
func TestNonTransactionalCommitsMatchKgo(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name    string
		opts    []kgo.Opt
		program func(*driver)
	}{
		{"auto-commit covers earlier polls", []kgo.Opt{logAutoCommits()}, func(d *driver) {
			d.awaitAutoCommit()
			d.logState("before any poll")
			d.poll(4)
			d.awaitAutoCommit()
			d.logState("the latest poll is not committed")
			d.poll(4)
			d.awaitAutoCommit()
			d.logState("the previous poll is committed")
			d.poll(4)
			d.poll(4)
			d.awaitAutoCommit()
			d.logState("an empty poll acknowledges the previous one")
			d.logf("leave: %v", d.LeaveGroupContext(d.t.Context()))
			d.logState("left")
		}},
		{"commit on close excludes the latest poll", []kgo.Opt{logAutoCommits()}, func(d *driver) {
			d.poll(3)
			d.poll(3)
			d.Close()
			d.logState("closed")
		}},
		{"cancelled poll acknowledges the previous one", nil, func(d *driver) {
			d.poll(3)
			d.PollRecords(cancelledContext(), 1)
			d.awaitAutoCommit()
			d.logState("after the cancelled poll")
		}},
		{"greedy auto-commit commits the latest poll", []kgo.Opt{kgo.GreedyAutoCommit(), logAutoCommits()}, func(d *driver) {
			d.poll(4)
			d.awaitAutoCommit()
			d.logState("after one poll")
			d.poll(2)
			d.Close()
			d.logState("closed")
		}},
		{"manual commit ahead of auto-commit", nil, func(d *driver) {
			d.poll(5)
			d.logState("polled")
			d.commitUncommitted()
			d.logState("committed")
			d.awaitAutoCommit()
			d.logState("auto-commit does not rewind")
			d.commitUncommitted()
			d.poll(2)
			d.awaitAutoCommit()
			d.logState("another poll")
		}},
		{"auto-commit disabled", []kgo.Opt{manualCommit}, func(d *driver) {
			d.poll(3)
			d.poll(3)
			d.awaitAutoCommit()
			d.logState("polled")
			d.Close()
			d.logState("closed")
		}},
		{"manual commits", []kgo.Opt{manualCommit}, func(d *driver) {
			d.commitUncommitted()
			d.logState("nothing to commit")
			d.poll(6)
			d.commitRecords(d.polled[0], d.polled[2], d.polled[1])
			d.logState("some records")
			d.commitRecords()
			d.logState("no records")
			d.commitUncommitted()
			d.logState("everything")
			d.commitMarked()
			d.commitSync(d.t.Context(), nil, d.logResult("sync with nil offsets"))
			d.commitSync(d.t.Context(), map[string]map[int32]kgo.EpochOffset{topic: {}}, d.logResult("sync with no partitions"))
		}},
		{"records of several partitions", []kgo.Opt{manualCommit}, func(d *driver) {
			d.pollAll()
			var rs []*kgo.Record
			for _, r := range d.polled {
				if r.Offset < 2 {
					rs = append(rs, r)
				}
			}
			d.commitRecords(rs...)
			d.logState("two of each")
			d.commitUncommitted()
			d.logState("all")
		}},
		{"same offset with a different epoch", []kgo.Opt{manualCommit}, func(d *driver) {
			d.poll(3)
			d.commitSync(d.t.Context(), epochOffsets(-1, 3), d.logResult("sync"))
			d.logState("without an epoch")
			d.commitUncommitted()
			d.logState("with the epoch")
		}},
		{"marks", []kgo.Opt{kgo.AutoCommitMarks(), logAutoCommits()}, func(d *driver) {
			d.MarkCommitOffsets(epochOffsets(1, 3))
			d.logState("mark before the first poll is ignored")
			d.poll(8)
			d.awaitAutoCommit()
			d.logState("nothing marked")
			d.MarkCommitRecords(d.polled[1], d.polled[4], d.polled[3])
			d.logState("the highest mark wins")
			d.MarkCommitRecords(d.polled[2])
			d.logState("marks do not rewind")
			d.awaitAutoCommit()
			d.logState("committed")
			d.MarkCommitRecords(d.polled[5])
			d.commitMarked()
			d.logState("marks committed manually")
			d.MarkCommitOffsets(epochOffsets(1, 7))
			d.MarkCommitOffsets(epochOffsets(1, 1))
			d.logState("offsets")
			d.MarkCommitOffsets(epochOffsets(1, 11))
			d.logState("marked beyond the position")
			d.awaitAutoCommit()
			d.logf("committed ahead: %v", d.brokerOffsets())
			d.Close()
			d.logState("closed")
		}},
		{"mark at the start offset", []kgo.Opt{kgo.AutoCommitMarks()}, func(d *driver) {
			d.poll(3)
			d.MarkCommitOffsets(epochOffsets(1, 0))
			d.logState("marked")
			d.awaitAutoCommit()
			d.logState("committed")
		}},
		{"marks after a seek", []kgo.Opt{kgo.AutoCommitMarks()}, func(d *driver) {
			d.poll(8)
			d.MarkCommitRecords(d.polled[7])
			d.awaitAutoCommit()
			d.logState("marked")
			d.SetOffsets(epochOffsets(-1, 3))
			d.logState("after seek")
			d.awaitAutoCommit()
			d.logState("seek target committed")
			d.poll(2)
			d.MarkCommitRecords(d.polled[8])
			d.logState("marked again")
			d.commitMarked()
			d.logState("committed")
		}},
		{"transactional member does not auto-commit", []kgo.Opt{kgo.TransactionalID("p"), logAutoCommits()}, func(d *driver) {
			d.poll(3)
			d.poll(3)
			d.awaitAutoCommit()
			d.logState("polled")
			d.commitUncommitted()
			d.poll(3)
			d.awaitAutoCommit()
			d.logState("committed manually")
			d.Close()
			d.logState("closed")
		}},
		{"transactional member ignores GreedyAutoCommit", []kgo.Opt{kgo.TransactionalID("g"), kgo.GreedyAutoCommit(), logAutoCommits()}, func(d *driver) {
			d.poll(3)
			d.awaitAutoCommit()
			d.logState("polled")
			d.Close()
			d.logState("closed")
		}},
		{"CommitUncommittedOffsets ahead of marks", []kgo.Opt{kgo.AutoCommitMarks()}, func(d *driver) {
			d.poll(5)
			d.MarkCommitRecords(d.polled[1])
			d.commitUncommitted()
			d.logState("everything")
			d.MarkCommitRecords(d.polled[3])
			d.awaitAutoCommit()
			d.logState("the mark does not rewind the commit")
		}},
		{"seek before any commit", nil, func(d *driver) {
			d.SetOffsets(epochOffsets(-1, 5))
			d.logState("after seek")
			d.awaitAutoCommit()
			d.logState("seek target committed")
			d.poll(2)
			d.poll(2)
			d.awaitAutoCommit()
			d.logState("polled after the seek")
		}},
		{"seek to an uncommitted start offset", []kgo.Opt{manualCommit}, func(d *driver) {
			d.poll(4)
			d.SetOffsets(epochOffsets(-1, 0))
			d.logState("after seek")
			d.commitUncommitted()
			d.logState("committed")
		}},
		{"backward seek", nil, func(d *driver) {
			d.poll(8)
			d.commitUncommitted()
			d.SetOffsets(epochOffsets(-1, 2))
			d.logState("after seek")
			d.poll(3)
			d.awaitAutoCommit()
			d.logState("seek target committed")
			d.poll(1)
			d.awaitAutoCommit()
			d.logState("polled after the seek")
		}},
		{"seek to the committed offset", []kgo.Opt{manualCommit}, func(d *driver) {
			d.poll(4)
			d.commitUncommitted()
			d.poll(4)
			d.SetOffsets(d.CommittedOffsets())
			d.logState("after seek")
		}},
		{"recommit records after a seek", nil, func(d *driver) {
			d.poll(8)
			d.commitUncommitted()
			d.SetOffsets(epochOffsets(-1, d.polled[len(d.polled)-1].Offset))
			d.commitRecords(d.poll(1)...)
			d.logState("polled again")
			d.awaitAutoCommit()
			d.logState("auto-commit does not rewind")
		}},
		{"manual commit of a lower offset", []kgo.Opt{logAutoCommits()}, func(d *driver) {
			d.poll(5)
			d.commitUncommitted()
			d.commitSync(d.t.Context(), epochOffsets(1, 2), d.logResult("sync"))
			d.logState("rewound")
			d.awaitAutoCommit()
			d.logState("auto-commit restores its offset")
		}},
		{"manual commit of a lower offset with marks", []kgo.Opt{kgo.AutoCommitMarks(), logAutoCommits()}, func(d *driver) {
			d.poll(5)
			d.MarkCommitRecords(d.polled[0])
			d.commitUncommitted()
			d.commitSync(d.t.Context(), epochOffsets(1, 2), d.logResult("sync"))
			d.logState("rewound")
			d.awaitAutoCommit()
			d.logState("auto-commit restores its offset")
		}},
		{"pause", nil, func(d *driver) {
			d.poll(3)
			d.PauseFetchPartitions(map[string][]int32{topic: {0, 1}})
			d.poll(3)
			d.awaitAutoCommit()
			d.logState("paused")
			d.ResumeFetchPartitions(map[string][]int32{topic: {0, 1}})
			d.poll(3)
			d.awaitAutoCommit()
			d.logState("resumed")
		}},
		{"invalid seeks", []kgo.Opt{manualCommit}, func(d *driver) {
			d.poll(3)
			d.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {0: {Offset: -2}, 7: {Offset: 1}}, "other": {0: {Offset: 1}}})
			d.logState("no such partition")
		}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
				env.produce(topic, 0, values(12)...)
				if test.name == "records of several partitions" {
					env.produce(topic, 1, values(12)...)
				}
				requireSameAsKgo(t, env, test.program, test.opts...)
				env.produce(topic, 0, values(12)...)
				requireSameAsKgo(t, env, func(d *driver) { // reuses the groups and their commits
					d.logState("again")
					test.program(d)
				}, test.opts...)
			})
		})
	}
}

// randomProgram returns a program of random polls, marks, commits and seeks.
func randomProgram(seed uint64, steps int) func(*driver) {
	return func(d *driver) {
		r := rand.New(rand.NewPCG(seed, 0)) // same sequence for both clients
		for range steps {
			switch r.IntN(9) {
			case 0, 1, 2:
				d.poll(1 + r.IntN(4))
			case 3:
				d.awaitAutoCommit()
			case 4:
				d.commitUncommitted()
			case 5:
				d.commitMarked()
			case 6:
				if k := r.IntN(8); len(d.polled) > k {
					d.MarkCommitRecords(d.polled[len(d.polled)-1-k])
				}
			case 7:
				d.SetOffsets(epochOffsets(-1, r.Int64N(30)))
				time.Sleep(settleTime) // after back-to-back seeks, kgo can fetch too late for the next poll
				d.polled = nil
			case 8:
				d.commitRecords(d.polled...)
			}
			d.logState("then")
		}
		d.Close()
		d.logState("closed")
	}
}

func TestRandomNonTransactionalCommitsMatchKgo(t *testing.T) {
	modes := map[string][]kgo.Opt{
		"auto": nil, "greedy": {kgo.GreedyAutoCommit()}, "marks": {kgo.AutoCommitMarks()}, "manual": {manualCommit},
	}
	for name, opts := range modes {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.produce(topic, 0, values(40)...)
				for range 4 {
					seed := rand.Uint64()
					t.Log("seed", seed)
					requireSameAsKgo(t, env, randomProgram(seed, 25), opts...)
				}
			})
		})
	}
}

// An OffsetCommit would override offsets that are pending in a transaction. A
// transactional member therefore never commits in the background, even past
// markers.
func TestTransactionalMemberDoesNotAutoCommitMarkers(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.beginTxn(topic, 0, "a", "b")(true)
		before := env.kgoClient(inGroup(kgo.DisableAutoCommit())...)
		before.CommitOffsetsSync(t.Context(), map[string]map[int32]kgo.EpochOffset{topic: {0: {Epoch: -1, Offset: 2}}}, nil)
		before.Close()
		require.Equal(t, int64(2), env.committed(0))
		c := env.consumer(inGroup(kgo.TransactionalID("m"), kgo.AutoCommitInterval(time.Second))...)
		eventually(t, "the marker", func() bool { return position(c).Next == 3 })
		time.Sleep(10 * time.Second)
		require.Equal(t, int64(2), env.committed(0))
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		require.Equal(t, int64(3), env.committed(0), "a manual commit passes the marker")
		env.beginTxn(topic, 0, "c")(false)
		eventually(t, "the position to pass the aborted transaction", func() bool { return position(c).Next == 5 })
		time.Sleep(10 * time.Second)
		c.Close()
		require.Equal(t, int64(3), env.committed(0))
	})
}

// In this configuration, kgo instead treats every polled record as marked and
// commits it.
func TestTransactionalMemberCommitsMarksOnlyManually(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, numbers(1, 6)...)
		c := env.consumer(inGroup(kgo.TransactionalID("m"), kgo.AutoCommitMarks(), kgo.AutoCommitInterval(time.Second))...)
		c.MarkCommitRecords(read(t, c, 6)[1])
		time.Sleep(5 * time.Second)
		require.Equal(t, int64(-1), env.committed(0))
		require.NoError(t, c.CommitMarkedOffsets(t.Context()))
		require.Equal(t, int64(2), env.committed(0))
		c.Close()
		require.Equal(t, int64(2), env.committed(0))
	})
}

// produceMixed produces a random mix of non-transactional, committed and aborted
// batches.
func produceMixed(env *testEnv, r *rand.Rand, batches int) {
	env.t.Helper()
	for range batches {
		switch vs := values(1 + r.IntN(4)); r.IntN(4) {
		case 0:
			env.produce(topic, 0, vs...)
		case 1:
			env.beginTxn(topic, 0, vs...)(false)
		default:
			env.beginTxn(topic, 0, vs...)(true)
		}
	}
}

func TestCommitThroughMarkersFalseMatchesKgo(t *testing.T) {
	modes := map[string][]kgo.Opt{
		"auto": nil, "greedy": {kgo.GreedyAutoCommit()}, "marks": {kgo.AutoCommitMarks()}, "manual": {manualCommit},
	}
	for name, opts := range modes {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				seed := rand.Uint64()
				t.Log("seed", seed)
				r := rand.New(rand.NewPCG(seed, 1))
				produceMixed(env, r, 15)
				all := append([]kgo.Opt{rcconsumer.CommitThroughMarkers(false)}, opts...)
				for range 4 {
					requireSameAsKgo(t, env, randomProgram(r.Uint64(), 25), all...)
				}
			})
		})
	}
}

// A committed offset beyond the log end causes a reset. kgo then commits nothing
// until a poll returns records.
func TestResetAloneDoesNotCommit(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(10)...)
		commit := func(offset int64) func(*driver) {
			return func(d *driver) { d.commitSync(t.Context(), epochOffsets(-1, offset), d.logResult("sync")) }
		}
		opts := []kgo.Opt{rcconsumer.CommitThroughMarkers(false), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())}
		requireSameAsKgo(t, env, commit(100), opts...)
		requireSameAsKgo(t, env, func(d *driver) {
			d.awaitAutoCommit()
			d.logState("beyond the end")
			d.poll(3)
			d.awaitAutoCommit()
			d.logState("polled")
			d.poll(2)
			d.awaitAutoCommit()
			d.logState("polled again")
		}, opts...)
	})
}
