package grouptest

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// A non-transactional topic has no markers or aborted records to commit past, so
// commits must equal kgo's.
func TestNonTransactionalCommitsMatchKgo(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	tests := []struct {
		name    string
		opts    []kgo.Opt
		program func(*rctest.Driver)
	}{
		{"auto-commit covers earlier polls", []kgo.Opt{rctest.LogAutoCommits()}, func(d *rctest.Driver) {
			d.AwaitAutoCommit()
			d.LogState("before any poll")
			d.Poll(4)
			d.AwaitAutoCommit()
			d.LogState("the latest poll is not committed")
			d.Poll(4)
			d.AwaitAutoCommit()
			d.LogState("the previous poll is committed")
			d.Poll(4)
			d.Poll(4)
			d.AwaitAutoCommit()
			d.LogState("an empty poll acknowledges the previous one")
			d.Logf("leave: %v", d.LeaveGroupContext(d.T.Context()))
			d.LogState("left")
		}},
		{"commit on close excludes the latest poll", []kgo.Opt{rctest.LogAutoCommits()}, func(d *rctest.Driver) {
			d.Poll(3)
			d.Poll(3)
			d.Close()
			d.LogState("closed")
		}},
		{"cancelled poll acknowledges the previous one", nil, func(d *rctest.Driver) {
			d.Poll(3)
			d.PollRecords(rctest.CancelledContext(), 1)
			d.AwaitAutoCommit()
			d.LogState("after the cancelled poll")
		}},
		{"greedy auto-commit commits the latest poll", []kgo.Opt{kgo.GreedyAutoCommit(), rctest.LogAutoCommits()}, func(d *rctest.Driver) {
			d.Poll(4)
			d.AwaitAutoCommit()
			d.LogState("after one poll")
			d.Poll(2)
			d.Close()
			d.LogState("closed")
		}},
		{"manual commit ahead of auto-commit", nil, func(d *rctest.Driver) {
			d.Poll(5)
			d.LogState("polled")
			d.LogCommitUncommitted()
			d.LogState("committed")
			d.AwaitAutoCommit()
			d.LogState("auto-commit does not rewind")
			d.LogCommitUncommitted()
			d.Poll(2)
			d.AwaitAutoCommit()
			d.LogState("another poll")
		}},
		{"auto-commit disabled", []kgo.Opt{rctest.ManualCommit}, func(d *rctest.Driver) {
			d.Poll(3)
			d.Poll(3)
			d.AwaitAutoCommit()
			d.LogState("polled")
			d.Close()
			d.LogState("closed")
		}},
		{"manual commits", []kgo.Opt{rctest.ManualCommit}, func(d *rctest.Driver) {
			d.LogCommitUncommitted()
			d.LogState("nothing to commit")
			d.Poll(6)
			d.LogCommitRecords(d.Polled[0], d.Polled[2], d.Polled[1])
			d.LogState("some records")
			d.LogCommitRecords()
			d.LogState("no records")
			d.LogCommitUncommitted()
			d.LogState("everything")
			d.LogCommitMarked()
			d.CommitSync(d.T.Context(), nil, d.LogResult("sync with nil offsets"))
			d.CommitSync(d.T.Context(), map[string]map[int32]kgo.EpochOffset{rctest.Topic: {}}, d.LogResult("sync with no partitions"))
		}},
		{"records of several partitions", []kgo.Opt{rctest.ManualCommit}, func(d *rctest.Driver) {
			d.PollAll()
			var rs []*kgo.Record
			for _, r := range d.Polled {
				if r.Offset < 2 {
					rs = append(rs, r)
				}
			}
			d.LogCommitRecords(rs...)
			d.LogState("two of each")
			d.LogCommitUncommitted()
			d.LogState("all")
		}},
		{"same offset with a different epoch", []kgo.Opt{rctest.ManualCommit}, func(d *rctest.Driver) {
			d.Poll(3)
			d.CommitSync(d.T.Context(), rctest.EpochOffsets(-1, 3), d.LogResult("sync"))
			d.LogState("without an epoch")
			d.LogCommitUncommitted()
			d.LogState("with the epoch")
		}},
		{"marks", []kgo.Opt{kgo.AutoCommitMarks(), rctest.LogAutoCommits()}, func(d *rctest.Driver) {
			d.MarkCommitOffsets(rctest.EpochOffsets(1, 3))
			d.LogState("mark before the first poll is ignored")
			d.Poll(8)
			d.AwaitAutoCommit()
			d.LogState("nothing marked")
			d.MarkCommitRecords(d.Polled[1], d.Polled[4], d.Polled[3])
			d.LogState("the highest mark wins")
			d.MarkCommitRecords(d.Polled[2])
			d.LogState("marks do not rewind")
			d.AwaitAutoCommit()
			d.LogState("committed")
			d.MarkCommitRecords(d.Polled[5])
			d.LogCommitMarked()
			d.LogState("marks committed manually")
			d.MarkCommitOffsets(rctest.EpochOffsets(1, 7))
			d.MarkCommitOffsets(rctest.EpochOffsets(1, 1))
			d.LogState("offsets")
			d.MarkCommitOffsets(rctest.EpochOffsets(1, 11))
			d.LogState("marked beyond the position")
			d.AwaitAutoCommit()
			d.Logf("committed ahead: %v", d.BrokerOffsets())
			d.Close()
			d.LogState("closed")
		}},
		{"mark at the start offset", []kgo.Opt{kgo.AutoCommitMarks()}, func(d *rctest.Driver) {
			d.Poll(3)
			d.MarkCommitOffsets(rctest.EpochOffsets(1, 0))
			d.LogState("marked")
			d.AwaitAutoCommit()
			d.LogState("committed")
		}},
		{"marks after a seek", []kgo.Opt{kgo.AutoCommitMarks()}, func(d *rctest.Driver) {
			d.Poll(8)
			d.MarkCommitRecords(d.Polled[7])
			d.AwaitAutoCommit()
			d.LogState("marked")
			d.SetOffsets(rctest.EpochOffsets(-1, 3))
			d.LogState("after seek")
			d.AwaitAutoCommit()
			d.LogState("seek target committed")
			d.Poll(2)
			d.MarkCommitRecords(d.Polled[8])
			d.LogState("marked again")
			d.LogCommitMarked()
			d.LogState("committed")
		}},
		{"transactional member does not auto-commit", []kgo.Opt{kgo.TransactionalID("p"), rctest.LogAutoCommits()}, func(d *rctest.Driver) {
			d.Poll(3)
			d.Poll(3)
			d.AwaitAutoCommit()
			d.LogState("polled")
			d.LogCommitUncommitted()
			d.Poll(3)
			d.AwaitAutoCommit()
			d.LogState("committed manually")
			d.Close()
			d.LogState("closed")
		}},
		{"transactional member ignores GreedyAutoCommit", []kgo.Opt{kgo.TransactionalID("g"), kgo.GreedyAutoCommit(), rctest.LogAutoCommits()}, func(d *rctest.Driver) {
			d.Poll(3)
			d.AwaitAutoCommit()
			d.LogState("polled")
			d.Close()
			d.LogState("closed")
		}},
		{"CommitUncommittedOffsets ahead of marks", []kgo.Opt{kgo.AutoCommitMarks()}, func(d *rctest.Driver) {
			d.Poll(5)
			d.MarkCommitRecords(d.Polled[1])
			d.LogCommitUncommitted()
			d.LogState("everything")
			d.MarkCommitRecords(d.Polled[3])
			d.AwaitAutoCommit()
			d.LogState("the mark does not rewind the commit")
		}},
		{"seek before any commit", nil, func(d *rctest.Driver) {
			d.SetOffsets(rctest.EpochOffsets(-1, 5))
			d.LogState("after seek")
			d.AwaitAutoCommit()
			d.LogState("seek target committed")
			d.Poll(2)
			d.Poll(2)
			d.AwaitAutoCommit()
			d.LogState("polled after the seek")
		}},
		{"seek to an uncommitted start offset", []kgo.Opt{rctest.ManualCommit}, func(d *rctest.Driver) {
			d.Poll(4)
			d.SetOffsets(rctest.EpochOffsets(-1, 0))
			d.LogState("after seek")
			d.LogCommitUncommitted()
			d.LogState("committed")
		}},
		{"backward seek", nil, func(d *rctest.Driver) {
			d.Poll(8)
			d.LogCommitUncommitted()
			d.SetOffsets(rctest.EpochOffsets(-1, 2))
			d.LogState("after seek")
			d.Poll(3)
			d.AwaitAutoCommit()
			d.LogState("seek target committed")
			d.Poll(1)
			d.AwaitAutoCommit()
			d.LogState("polled after the seek")
		}},
		{"seek to the committed offset", []kgo.Opt{rctest.ManualCommit}, func(d *rctest.Driver) {
			d.Poll(4)
			d.LogCommitUncommitted()
			d.Poll(4)
			d.SetOffsets(d.CommittedOffsets())
			d.LogState("after seek")
		}},
		{"recommit records after a seek", nil, func(d *rctest.Driver) {
			d.Poll(8)
			d.LogCommitUncommitted()
			d.SetOffsets(rctest.EpochOffsets(-1, d.Polled[len(d.Polled)-1].Offset))
			d.LogCommitRecords(d.Poll(1)...)
			d.LogState("polled again")
			d.AwaitAutoCommit()
			d.LogState("auto-commit does not rewind")
		}},
		{"manual commit of a lower offset", []kgo.Opt{rctest.LogAutoCommits()}, func(d *rctest.Driver) {
			d.Poll(5)
			d.LogCommitUncommitted()
			d.CommitSync(d.T.Context(), rctest.EpochOffsets(1, 2), d.LogResult("sync"))
			d.LogState("rewound")
			d.AwaitAutoCommit()
			d.LogState("auto-commit restores its offset")
		}},
		{"manual commit of a lower offset with marks", []kgo.Opt{kgo.AutoCommitMarks(), rctest.LogAutoCommits()}, func(d *rctest.Driver) {
			d.Poll(5)
			d.MarkCommitRecords(d.Polled[0])
			d.LogCommitUncommitted()
			d.CommitSync(d.T.Context(), rctest.EpochOffsets(1, 2), d.LogResult("sync"))
			d.LogState("rewound")
			d.AwaitAutoCommit()
			d.LogState("auto-commit restores its offset")
		}},
		{"pause", nil, func(d *rctest.Driver) {
			d.Poll(3)
			d.PauseFetchPartitions(map[string][]int32{rctest.Topic: {0, 1}})
			d.Poll(3)
			d.AwaitAutoCommit()
			d.LogState("paused")
			d.ResumeFetchPartitions(map[string][]int32{rctest.Topic: {0, 1}})
			d.Poll(3)
			d.AwaitAutoCommit()
			d.LogState("resumed")
		}},
		{"invalid seeks", []kgo.Opt{rctest.ManualCommit}, func(d *rctest.Driver) {
			d.Poll(3)
			d.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {0: {Offset: -2}, 7: {Offset: 1}}, "other": {0: {Offset: 1}}})
			d.LogState("no such partition")
		}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(12)...)
				if test.name == "records of several partitions" {
					env.Produce(rctest.Topic, 1, rctest.Values(12)...)
				}
				rctest.RequireSameAsKgo(t, env, test.program, test.opts...)
				env.Produce(rctest.Topic, 0, rctest.Values(12)...)
				rctest.RequireSameAsKgo(t, env, func(d *rctest.Driver) { // reuses the groups and their commits
					d.LogState("again")
					test.program(d)
				}, test.opts...)
			})
		})
	}
}

// randomProgram returns a program of random polls, marks, commits and seeks.
func randomProgram(seed uint64, steps int) func(*rctest.Driver) {
	return func(d *rctest.Driver) {
		r := rand.New(rand.NewPCG(seed, 0)) // same sequence for both clients
		for range steps {
			switch r.IntN(9) {
			case 0, 1, 2:
				d.Poll(1 + r.IntN(4))
			case 3:
				d.AwaitAutoCommit()
			case 4:
				d.LogCommitUncommitted()
			case 5:
				d.LogCommitMarked()
			case 6:
				if k := r.IntN(8); len(d.Polled) > k {
					d.MarkCommitRecords(d.Polled[len(d.Polled)-1-k])
				}
			case 7:
				d.SetOffsets(rctest.EpochOffsets(-1, r.Int64N(30)))
				time.Sleep(rctest.SettleTime) // after back-to-back seeks, kgo can fetch too late for the next poll
				d.Polled = nil
			case 8:
				d.LogCommitRecords(d.Polled...)
			}
			d.LogState("then")
		}
		d.Close()
		d.LogState("closed")
	}
}

func TestRandomNonTransactionalCommitsMatchKgo(t *testing.T) {
	seed := testseed.Add(t, 1)
	modes := map[string][]kgo.Opt{
		"auto": nil, "greedy": {kgo.GreedyAutoCommit()}, "marks": {kgo.AutoCommitMarks()}, "manual": {rctest.ManualCommit},
	}
	for name, opts := range modes {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(40)...)
				r := rand.New(rand.NewPCG(seed, testseed.Salt(name)))
				for range 4 {
					rctest.RequireSameAsKgo(t, env, randomProgram(r.Uint64(), 25), opts...)
				}
			})
		})
	}
}

// An OffsetCommit would override offsets that are pending in a transaction. A
// transactional member therefore never commits in the background, even past
// markers.
func TestTransactionalMemberDoesNotAutoCommitMarkers(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.BeginTxn(rctest.Topic, 0, "a", "b")(true)
		before := env.KgoClient(rctest.InGroup(kgo.DisableAutoCommit())...)
		before.CommitOffsetsSync(t.Context(), map[string]map[int32]kgo.EpochOffset{rctest.Topic: {0: {Epoch: -1, Offset: 2}}}, nil)
		before.Close()
		require.Equal(t, int64(2), env.Committed(0))
		c := env.Consumer(rctest.InGroup(kgo.TransactionalID("m"), kgo.AutoCommitInterval(time.Second))...)
		rctest.Eventually(t, "the marker", func() bool { return rctest.Position(c).Next == 3 })
		time.Sleep(10 * time.Second)
		require.Equal(t, int64(2), env.Committed(0))
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		require.Equal(t, int64(3), env.Committed(0), "a manual commit passes the marker")
		env.BeginTxn(rctest.Topic, 0, "c")(false)
		rctest.Eventually(t, "the position to pass the aborted transaction", func() bool { return rctest.Position(c).Next == 5 })
		time.Sleep(10 * time.Second)
		c.Close()
		require.Equal(t, int64(3), env.Committed(0))
	})
}

// In this configuration, kgo instead treats every polled record as marked and
// commits it.
func TestTransactionalMemberCommitsMarksOnlyManually(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Numbers(1, 6)...)
		c := env.Consumer(rctest.InGroup(kgo.TransactionalID("m"), kgo.AutoCommitMarks(), kgo.AutoCommitInterval(time.Second))...)
		c.MarkCommitRecords(rctest.Read(t, c, 6)[1])
		time.Sleep(5 * time.Second)
		require.Equal(t, int64(-1), env.Committed(0))
		require.NoError(t, c.CommitMarkedOffsets(t.Context()))
		require.Equal(t, int64(2), env.Committed(0))
		c.Close()
		require.Equal(t, int64(2), env.Committed(0))
	})
}

// produceMixed produces a random mix of non-transactional, committed and aborted
// batches.
func produceMixed(env *rctest.Env, r *rand.Rand, batches int) {
	env.T.Helper()
	for range batches {
		switch vs := rctest.Values(1 + r.IntN(4)); r.IntN(4) {
		case 0:
			env.Produce(rctest.Topic, 0, vs...)
		case 1:
			env.BeginTxn(rctest.Topic, 0, vs...)(false)
		default:
			env.BeginTxn(rctest.Topic, 0, vs...)(true)
		}
	}
}

func TestCommitThroughMarkersFalseMatchesKgo(t *testing.T) {
	seed := testseed.Add(t, 2)
	modes := map[string][]kgo.Opt{
		"auto": nil, "greedy": {kgo.GreedyAutoCommit()}, "marks": {kgo.AutoCommitMarks()}, "manual": {rctest.ManualCommit},
	}
	for name, opts := range modes {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				r := rand.New(rand.NewPCG(seed, testseed.Salt(name)))
				produceMixed(env, r, 15)
				all := append([]kgo.Opt{rcconsumer.CommitThroughMarkers(false)}, opts...)
				for range 4 {
					rctest.RequireSameAsKgo(t, env, randomProgram(r.Uint64(), 25), all...)
				}
			})
		})
	}
}

// A committed offset beyond the log end causes a reset. kgo then commits nothing
// until a poll returns records.
func TestResetAloneDoesNotCommit(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(10)...)
		commit := func(offset int64) func(*rctest.Driver) {
			return func(d *rctest.Driver) {
				d.CommitSync(t.Context(), rctest.EpochOffsets(-1, offset), d.LogResult("sync"))
			}
		}
		opts := []kgo.Opt{rcconsumer.CommitThroughMarkers(false), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())}
		rctest.RequireSameAsKgo(t, env, commit(100), opts...)
		rctest.RequireSameAsKgo(t, env, func(d *rctest.Driver) {
			d.AwaitAutoCommit()
			d.LogState("beyond the end")
			d.Poll(3)
			d.AwaitAutoCommit()
			d.LogState("polled")
			d.Poll(2)
			d.AwaitAutoCommit()
			d.LogState("polled again")
		}, opts...)
	})
}
