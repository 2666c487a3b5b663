package rcconsumer_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A non-transactional topic has no markers or aborted records to commit past, so
// commits must equal kgo's.
func TestNonTransactionalCommitsMatchKgo(t *testing.T) {
	tests := []struct {
		name    string
		opts    []kgo.Opt
		program func(*twin)
	}{
		{"auto-commit covers earlier polls", []kgo.Opt{noteCommits()}, func(d *twin) {
			d.tick()
			d.state("before any poll")
			d.poll(4)
			d.tick()
			d.state("the latest poll is not committed")
			d.poll(4)
			d.tick()
			d.state("the previous poll is committed")
			d.poll(4)
			d.poll(4)
			d.tick()
			d.state("an empty poll acknowledges the previous one")
			d.note("leave: %v", d.LeaveGroupContext(d.t.Context()))
			d.state("left")
		}},
		{"commit on close excludes the latest poll", []kgo.Opt{noteCommits()}, func(d *twin) {
			d.poll(3)
			d.poll(3)
			d.Close()
			d.state("closed")
		}},
		{"cancelled poll acknowledges the previous one", nil, func(d *twin) {
			d.poll(3)
			d.PollRecords(ended(), 1)
			d.tick()
			d.state("after the cancelled poll")
		}},
		{"greedy auto-commit commits the latest poll", []kgo.Opt{kgo.GreedyAutoCommit(), noteCommits()}, func(d *twin) {
			d.poll(4)
			d.tick()
			d.state("after one poll")
			d.poll(2)
			d.Close()
			d.state("closed")
		}},
		{"manual commit ahead of auto-commit", nil, func(d *twin) {
			d.poll(5)
			d.state("polled")
			d.commitUncommitted()
			d.state("committed")
			d.tick()
			d.state("auto-commit does not rewind")
			d.commitUncommitted()
			d.poll(2)
			d.tick()
			d.state("another poll")
		}},
		{"auto-commit disabled", []kgo.Opt{manually}, func(d *twin) {
			d.poll(3)
			d.poll(3)
			d.tick()
			d.state("polled")
			d.Close()
			d.state("closed")
		}},
		{"manual commits", []kgo.Opt{manually}, func(d *twin) {
			d.commitUncommitted()
			d.state("nothing to commit")
			d.poll(6)
			d.commitRecords(d.seen[0], d.seen[2], d.seen[1])
			d.state("some records")
			d.commitRecords()
			d.state("no records")
			d.commitUncommitted()
			d.state("everything")
			d.commitMarked()
			d.commitSync(d.t.Context(), nil, d.answered("sync with nil offsets"))
			d.commitSync(d.t.Context(), map[string]map[int32]kgo.EpochOffset{topic: {}}, d.answered("sync with no partitions"))
		}},
		{"records of several partitions", []kgo.Opt{manually}, func(d *twin) {
			d.poll(100)
			var rs []*kgo.Record
			for _, r := range d.seen {
				if r.Offset < 2 {
					rs = append(rs, r)
				}
			}
			d.commitRecords(rs...)
			d.state("two of each")
			d.commitUncommitted()
			d.state("all")
		}},
		{"same offset with a different epoch", []kgo.Opt{manually}, func(d *twin) {
			d.poll(3)
			d.commitSync(d.t.Context(), eachAt(-1, 3), d.answered("sync"))
			d.state("without an epoch")
			d.commitUncommitted()
			d.state("with the epoch")
		}},
		{"marks", []kgo.Opt{kgo.AutoCommitMarks(), noteCommits()}, func(d *twin) {
			d.MarkCommitOffsets(eachAt(1, 3))
			d.state("mark before the first poll is ignored")
			d.poll(8)
			d.tick()
			d.state("nothing marked")
			d.MarkCommitRecords(d.seen[1], d.seen[4], d.seen[3])
			d.state("the highest mark wins")
			d.MarkCommitRecords(d.seen[2])
			d.state("marks do not rewind")
			d.tick()
			d.state("committed")
			d.MarkCommitRecords(d.seen[5])
			d.commitMarked()
			d.state("marks committed manually")
			d.MarkCommitOffsets(eachAt(1, 7))
			d.MarkCommitOffsets(eachAt(1, 1))
			d.state("offsets")
			d.MarkCommitOffsets(eachAt(1, 11))
			d.state("marked beyond the position")
			d.tick()
			d.note("committed ahead: %v", d.held())
			d.Close()
			d.state("closed")
		}},
		{"mark at the start offset", []kgo.Opt{kgo.AutoCommitMarks()}, func(d *twin) {
			d.poll(3)
			d.MarkCommitOffsets(eachAt(1, 0))
			d.state("marked")
			d.tick()
			d.state("committed")
		}},
		{"marks after a seek", []kgo.Opt{kgo.AutoCommitMarks()}, func(d *twin) {
			d.poll(8)
			d.MarkCommitRecords(d.seen[7])
			d.tick()
			d.state("marked")
			d.SetOffsets(eachAt(-1, 3))
			d.state("after seek")
			d.tick()
			d.state("seek target committed")
			d.poll(2)
			d.MarkCommitRecords(d.seen[8])
			d.state("marked again")
			d.commitMarked()
			d.state("committed")
		}},
		{"transactional member does not auto-commit", []kgo.Opt{kgo.TransactionalID("p"), noteCommits()}, func(d *twin) {
			d.poll(3)
			d.poll(3)
			d.tick()
			d.state("polled")
			d.commitUncommitted()
			d.poll(3)
			d.tick()
			d.state("committed manually")
			d.Close()
			d.state("closed")
		}},
		{"transactional member ignores GreedyAutoCommit", []kgo.Opt{kgo.TransactionalID("g"), kgo.GreedyAutoCommit(), noteCommits()}, func(d *twin) {
			d.poll(3)
			d.tick()
			d.state("polled")
			d.Close()
			d.state("closed")
		}},
		{"CommitUncommittedOffsets ahead of marks", []kgo.Opt{kgo.AutoCommitMarks()}, func(d *twin) {
			d.poll(5)
			d.MarkCommitRecords(d.seen[1])
			d.commitUncommitted()
			d.state("everything")
			d.MarkCommitRecords(d.seen[3])
			d.tick()
			d.state("the mark does not rewind the commit")
		}},
		{"seek before any commit", nil, func(d *twin) {
			d.SetOffsets(eachAt(-1, 5))
			d.state("after seek")
			d.tick()
			d.state("seek target committed")
			d.poll(2)
			d.poll(2)
			d.tick()
			d.state("polled after the seek")
		}},
		{"seek to an uncommitted start offset", []kgo.Opt{manually}, func(d *twin) {
			d.poll(4)
			d.SetOffsets(eachAt(-1, 0))
			d.state("after seek")
			d.commitUncommitted()
			d.state("committed")
		}},
		{"backward seek", nil, func(d *twin) {
			d.poll(8)
			d.commitUncommitted()
			d.SetOffsets(eachAt(-1, 2))
			d.state("after seek")
			d.poll(3)
			d.tick()
			d.state("seek target committed")
			d.poll(1)
			d.tick()
			d.state("polled after the seek")
		}},
		{"seek to the committed offset", []kgo.Opt{manually}, func(d *twin) {
			d.poll(4)
			d.commitUncommitted()
			d.poll(4)
			d.SetOffsets(d.CommittedOffsets())
			d.state("after seek")
		}},
		{"recommit records after a seek", nil, func(d *twin) {
			d.poll(8)
			d.commitUncommitted()
			d.SetOffsets(eachAt(-1, d.seen[len(d.seen)-1].Offset))
			d.commitRecords(d.poll(1)...)
			d.state("polled again")
			d.tick()
			d.state("auto-commit does not rewind")
		}},
		{"manual commit of a lower offset", []kgo.Opt{noteCommits()}, func(d *twin) {
			d.poll(5)
			d.commitUncommitted()
			d.commitSync(d.t.Context(), eachAt(1, 2), d.answered("sync"))
			d.state("rewound")
			d.tick()
			d.state("auto-commit restores its offset")
		}},
		{"manual commit of a lower offset with marks", []kgo.Opt{kgo.AutoCommitMarks(), noteCommits()}, func(d *twin) {
			d.poll(5)
			d.MarkCommitRecords(d.seen[0])
			d.commitUncommitted()
			d.commitSync(d.t.Context(), eachAt(1, 2), d.answered("sync"))
			d.state("rewound")
			d.tick()
			d.state("auto-commit restores its offset")
		}},
		{"pause", nil, func(d *twin) {
			d.poll(3)
			d.PauseFetchPartitions(map[string][]int32{topic: {0, 1}})
			d.poll(3)
			d.tick()
			d.state("paused")
			d.ResumeFetchPartitions(map[string][]int32{topic: {0, 1}})
			d.poll(3)
			d.tick()
			d.state("resumed")
		}},
		{"invalid seeks", []kgo.Opt{manually}, func(d *twin) {
			d.poll(3)
			d.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {0: {Offset: -2}, 7: {Offset: 1}}, "other": {0: {Offset: 1}}})
			d.state("no such partition")
		}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			inWorld(t, 1, 2, func(t *testing.T, w *world) {
				w.produce(topic, 0, values(12)...)
				if test.name == "records of several partitions" {
					w.produce(topic, 1, values(12)...)
				}
				alike(t, w, test.program, test.opts...)
				w.produce(topic, 0, values(12)...)
				alike(t, w, func(d *twin) { // reuses the groups and their commits
					d.state("again")
					test.program(d)
				}, test.opts...)
			})
		})
	}
}

// randomProgram returns a program of random polls, marks, commits and seeks.
func random(seed uint64, steps int) func(*twin) {
	return func(d *twin) {
		r := rand.New(rand.NewPCG(seed, 0)) // same sequence for both clients
		for range steps {
			switch r.IntN(9) {
			case 0, 1, 2:
				d.poll(1 + r.IntN(4))
			case 3:
				d.tick()
			case 4:
				d.commitUncommitted()
			case 5:
				d.commitMarked()
			case 6:
				if k := r.IntN(8); len(d.seen) > k {
					d.MarkCommitRecords(d.seen[len(d.seen)-1-k])
				}
			case 7:
				d.SetOffsets(eachAt(-1, r.Int64N(30)))
				d.seen = nil
			case 8:
				d.commitRecords(d.seen...)
			}
			d.state("then")
		}
		d.Close()
		d.state("closed")
	}
}

func TestRandomNonTransactionalCommitsMatchKgo(t *testing.T) {
	modes := map[string][]kgo.Opt{
		"auto": nil, "greedy": {kgo.GreedyAutoCommit()}, "marks": {kgo.AutoCommitMarks()}, "manual": {manually},
	}
	for name, opts := range modes {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 1, 1, func(t *testing.T, w *world) {
				w.produce(topic, 0, values(40)...)
				for range 4 {
					seed := rand.Uint64()
					t.Log("seed", seed)
					alike(t, w, random(seed, 25), opts...)
				}
			})
		})
	}
}

// An OffsetCommit would override offsets that are pending in a transaction. A
// transactional member therefore never commits in the background, even past
// markers.
func TestTransactionalMemberDoesNotAutoCommitMarkers(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		w.begin(topic, 0, "a", "b")(true)
		before := w.client(inGroup(kgo.DisableAutoCommit())...)
		before.CommitOffsetsSync(t.Context(), map[string]map[int32]kgo.EpochOffset{topic: {0: {Epoch: -1, Offset: 2}}}, nil)
		before.Close()
		require.Equal(t, int64(2), w.committed(0))
		c := w.consumer(inGroup(kgo.TransactionalID("m"), kgo.AutoCommitInterval(time.Second))...)
		eventually(t, "the marker", func() bool { return position(c).Next == 3 })
		time.Sleep(10 * time.Second)
		require.Equal(t, int64(2), w.committed(0))
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		require.Equal(t, int64(3), w.committed(0), "a manual commit passes the marker")
		w.begin(topic, 0, "c")(false)
		eventually(t, "the position to pass the aborted transaction", func() bool { return position(c).Next == 5 })
		time.Sleep(10 * time.Second)
		c.Close()
		require.Equal(t, int64(3), w.committed(0))
	})
}

// In this configuration, kgo instead treats every polled record as marked and
// commits it.
func TestTransactionalMemberCommitsMarksOnlyManually(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		w.produce(topic, 0, numbers(1, 6)...)
		c := w.consumer(inGroup(kgo.TransactionalID("m"), kgo.AutoCommitMarks(), kgo.AutoCommitInterval(time.Second))...)
		c.MarkCommitRecords(read(t, c, 6)[1])
		time.Sleep(5 * time.Second)
		require.Equal(t, int64(-1), w.committed(0))
		require.NoError(t, c.CommitMarkedOffsets(t.Context()))
		require.Equal(t, int64(2), w.committed(0))
		c.Close()
		require.Equal(t, int64(2), w.committed(0))
	})
}
