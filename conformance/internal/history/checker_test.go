package history

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var t0 = time.Unix(1000, 0)

// fixture builds a scripted history with a log reader and two consumers, r and s.
type fixture struct {
	c     *Checker
	log   *Reader
	r, s  *Reader
	txns  map[string]*Transaction
	value map[string][][]byte
}

func newFixture() *fixture {
	c := NewChecker(7, 2)
	return &fixture{
		c: c, log: c.NewLogReader(), r: c.NewReader("r"), s: c.NewReader("s"),
		txns: map[string]*Transaction{}, value: map[string][][]byte{},
	}
}

// begin starts a transaction that writes one batch to each partition, or to
// partition 0 if none is given.
func (s *fixture) begin(name string, producer int, ending Ending, records int, partitions ...int) {
	plan := Txn{Ending: ending}
	if len(partitions) == 0 {
		partitions = []int{0}
	}
	for _, p := range partitions {
		plan.Writes = append(plan.Writes, Write{Partition: p, Records: records})
	}
	s.txns[name] = s.c.Begin(producer, 0, len(s.txns)+1, plan)
	for _, p := range partitions {
		s.value[fmt.Sprint(name, p)] = s.txns[name].Values(p, records, 3)
	}
}

func (s *fixture) records(name string, partition int, base int64, which ...int) []Record {
	var out []Record
	for i, v := range s.value[fmt.Sprint(name, partition)] {
		if len(which) == 0 || i >= which[0] && i < which[1] {
			out = append(out, Record{base + int64(i), v})
		}
	}
	return out
}

// logged acknowledges a batch at base and passes it to the log reader. The
// producer ID is the first letter of name.
func (s *fixture) logged(name string, partition int, base int64) {
	s.txns[name].Acknowledged(partition, base)
	s.log.ReadLog(partition, int64(name[0]), s.records(name, partition, base))
}

func (s *fixture) commit(name string, at time.Time) {
	s.txns[name].Committing(at)
	s.txns[name].Committed()
}

func (s *fixture) marked(name string, partition int, offset int64, outcome TxnOutcome) {
	s.log.ReadMarker(partition, int64(name[0]), offset, outcome)
}

func (s *fixture) end() {
	for p := range 2 {
		for _, r := range s.c.readers {
			r.Finish(p, 1000)
		}
	}
}

func TestAnomalies(t *testing.T) {
	after := t0.Add(time.Second)
	for _, k := range []struct {
		name string
		run  func(*fixture)
		want []Kind
		by   string // the reader of the first anomaly
	}{
		{"commit read by both readers", func(s *fixture) {
			s.begin("a", 1, Commit, 2)
			s.logged("a", 0, 0)
			s.commit("a", t0)
			s.marked("a", 0, 2, Committed)
			s.r.Read(0, after, s.records("a", 0, 0))
			s.s.Read(0, after, s.records("a", 0, 0))
		}, nil, ""},
		{"abort read by neither reader", func(s *fixture) {
			s.begin("a", 1, Abort, 2)
			s.logged("a", 0, 0)
			s.txns["a"].Aborting()
			s.marked("a", 0, 2, Aborted)
		}, nil, ""},
		{"abort followed by a commit", func(s *fixture) {
			s.begin("a", 1, Abort, 2)
			s.logged("a", 0, 0)
			s.txns["a"].Aborting()
			s.marked("a", 0, 2, Aborted)
			s.begin("a2", 1, Commit, 1)
			s.logged("a2", 0, 3)
			s.commit("a2", t0)
			s.marked("a2", 0, 4, Committed)
			s.r.Read(0, after, s.records("a2", 0, 3))
			s.s.Read(0, after, s.records("a2", 0, 3))
		}, nil, ""},
		{"aborted read, G1a", func(s *fixture) {
			s.begin("a", 1, Abort, 2)
			s.logged("a", 0, 0)
			s.txns["a"].Aborting()
			s.r.Read(0, after, s.records("a", 0, 0))
		}, []Kind{AbortedRead}, "r"},
		{"aborted read before the marker is seen", func(s *fixture) {
			s.begin("a", 1, CommitAndDisconnect, 1)
			s.logged("a", 0, 0)
			s.txns["a"].Committing(t0)
			s.r.Read(0, after, s.records("a", 0, 0))
			s.marked("a", 0, 1, Aborted)
		}, []Kind{AbortedRead}, "r"},
		{"aborted read of a planned commit", func(s *fixture) {
			s.begin("a", 1, Commit, 1)
			s.logged("a", 0, 0)
			s.txns["a"].Aborting()
			s.marked("a", 0, 1, Aborted)
			s.s.Read(0, after, s.records("a", 0, 0))
		}, []Kind{AbortedRead}, "s"},
		{"dirty read of an open transaction", func(s *fixture) {
			s.begin("a", 1, Commit, 1)
			s.logged("a", 0, 0)
			s.r.Read(0, t0, s.records("a", 0, 0))
			s.s.Read(0, t0, s.records("a", 0, 0))
			s.commit("a", after)
			s.marked("a", 0, 1, Committed)
		}, []Kind{EarlyRead}, "r"},
		{"early read reported after the commit", func(s *fixture) {
			s.begin("a", 1, Commit, 1)
			s.logged("a", 0, 0)
			s.commit("a", after)
			s.r.Read(0, t0, s.records("a", 0, 0))
			s.s.Read(0, after, s.records("a", 0, 0))
			s.marked("a", 0, 1, Committed)
		}, []Kind{EarlyRead}, "r"},
		{"a read at the moment of the commit", func(s *fixture) {
			s.begin("a", 1, Commit, 1)
			s.logged("a", 0, 0)
			s.commit("a", t0)
			s.r.Read(0, t0, s.records("a", 0, 0))
			s.s.Read(0, t0, s.records("a", 0, 0))
			s.marked("a", 0, 1, Committed)
		}, nil, ""},
		{"COMMIT marker for a fenced transaction", func(s *fixture) {
			s.begin("a", 1, Zombie, 1)
			s.txns["a"].Aborting()
			s.logged("a", 0, 0)
			s.marked("a", 0, 1, Committed)
			s.r.Read(0, after, s.records("a", 0, 0))
		}, []Kind{AbortedRead, SpuriousCommit}, ""},
		{"intermediate read, G1b", func(s *fixture) {
			s.begin("a", 1, Commit, 3)
			s.logged("a", 0, 0)
			s.commit("a", t0)
			s.marked("a", 0, 3, Committed)
			s.begin("a2", 1, Commit, 1)
			s.logged("a2", 0, 4)
			s.commit("a2", t0)
			s.marked("a2", 0, 5, Committed)
			s.r.Read(0, after, s.records("a", 0, 0, 0, 1))
			s.r.Read(0, after, s.records("a2", 0, 4))
			s.s.Read(0, after, append(s.records("a", 0, 0), s.records("a2", 0, 4)...))
		}, []Kind{Torn}, "r"},
		{"gap within a transaction", func(s *fixture) {
			s.begin("a", 1, Commit, 3)
			s.logged("a", 0, 0)
			s.commit("a", t0)
			s.marked("a", 0, 3, Committed)
			all := s.records("a", 0, 0)
			s.r.Read(0, after, []Record{all[0], all[2]})
			s.s.Read(0, after, all)
		}, []Kind{Torn}, "r"},
		{"torn between partitions", func(s *fixture) {
			s.begin("a", 1, CommitAndDisconnect, 1, 0, 1)
			s.txns["a"].Committing(t0)
			s.logged("a", 0, 0)
			s.logged("a", 1, 0)
			s.marked("a", 0, 1, Committed)
			s.marked("a", 1, 1, Aborted)
			s.r.Read(0, after, s.records("a", 0, 0))
			s.s.Read(0, after, s.records("a", 0, 0))
		}, []Kind{Torn}, ""},
		{"torn within a partition by two markers", func(s *fixture) {
			s.begin("a", 1, CommitAndDisconnect, 2)
			s.txns["a"].Committing(t0)
			s.log.ReadLog(0, 'a', s.records("a", 0, 0, 0, 1))
			s.marked("a", 0, 1, Aborted)
			v := s.value["a0"][1]
			s.log.ReadLog(0, 'a', []Record{{2, v}})
			s.marked("a", 0, 3, Committed)
		}, []Kind{Lost, Moved, Torn}, ""},
		{"seen in one partition and not yet in another", func(s *fixture) {
			s.begin("a", 1, Commit, 1, 0, 1)
			s.logged("a", 0, 0)
			s.logged("a", 1, 0)
			s.commit("a", t0)
			s.marked("a", 0, 1, Committed)
			s.r.Read(0, after, s.records("a", 0, 0))
			s.s.Read(0, after, s.records("a", 0, 0))
			s.marked("a", 1, 1, Committed)
			s.r.Read(1, after, s.records("a", 1, 0))
			s.s.Read(1, after, s.records("a", 1, 0))
		}, nil, ""},
		{"writes in opposite orders, G0", func(s *fixture) {
			s.begin("a", 1, Commit, 1, 0, 1)
			s.begin("b", 2, Commit, 1, 0, 1)
			s.logged("a", 0, 0)
			s.logged("b", 0, 1)
			s.logged("b", 1, 0)
			s.logged("a", 1, 1)
			s.commit("a", t0)
			s.commit("b", t0)
			for _, n := range []string{"a", "b"} {
				for p := range 2 {
					s.marked(n, p, 2, Committed)
				}
			}
			for _, r := range []*Reader{s.r, s.s} {
				r.Read(0, after, append(s.records("a", 0, 0), s.records("b", 0, 1)...))
				r.Read(1, after, append(s.records("b", 1, 0), s.records("a", 1, 1)...))
			}
		}, nil, ""},
		{"lost by one reader", func(s *fixture) {
			s.begin("a", 1, Commit, 1)
			s.logged("a", 0, 0)
			s.commit("a", t0)
			s.marked("a", 0, 1, Committed)
			s.s.Read(0, after, s.records("a", 0, 0))
		}, []Kind{Lost}, "r"},
		{"skipped before the commit is known", func(s *fixture) {
			s.begin("a", 1, CommitAndDisconnect, 1)
			s.logged("a", 0, 0)
			s.txns["a"].Committing(t0)
			s.begin("a2", 1, Commit, 1)
			s.logged("a2", 0, 3)
			s.commit("a2", t0)
			s.r.Read(0, after, s.records("a2", 0, 3))
			s.s.Read(0, after, append(s.records("a", 0, 0), s.records("a2", 0, 3)...))
			s.marked("a", 0, 4, Committed)
		}, []Kind{Lost}, "r"},
		{"acknowledged write never appears in the log", func(s *fixture) {
			s.begin("a", 1, Commit, 1)
			s.txns["a"].Acknowledged(0, 5)
			s.commit("a", t0)
		}, []Kind{LostCommit, Lost}, ""},
		{"acknowledged write missing before a later record", func(s *fixture) {
			s.begin("a", 1, NonTransactional, 1)
			s.begin("a2", 1, NonTransactional, 1)
			s.txns["a"].Committing(t0)
			s.txns["a2"].Committing(t0)
			s.log.ReadLog(0, -1, s.records("a2", 0, 1))
			s.txns["a"].Acknowledged(0, 0)
			s.r.Read(0, after, s.records("a2", 0, 1))
			s.s.Read(0, after, s.records("a2", 0, 1))
		}, []Kind{Lost}, ""},
		{"unacknowledged write never appears in the log", func(s *fixture) {
			s.begin("a", 1, Crash, 1)
			s.txns["a"].Aborting()
			s.begin("a2", 1, NonTransactional, 1)
			s.txns["a2"].Committing(t0)
		}, nil, ""},
		{"an acknowledged commit that was aborted", func(s *fixture) {
			s.begin("a", 1, Commit, 1)
			s.logged("a", 0, 0)
			s.commit("a", t0)
			s.marked("a", 0, 1, Aborted)
		}, []Kind{LostCommit}, ""},
		{"aborted records that read_uncommitted hides", func(s *fixture) {
			s.begin("a", 1, Abort, 1)
			s.txns["a"].Acknowledged(0, 0)
			s.txns["a"].Aborting()
			s.marked("a", 0, 1, Aborted)
		}, nil, ""},
		{"unacknowledged commit aborted, broker hides aborted records", func(s *fixture) {
			s.begin("a", 1, Commit, 1)
			s.txns["a"].Acknowledged(0, 0)
			s.txns["a"].Committing(t0)
			s.marked("a", 0, 1, Aborted)
		}, nil, ""},
		{"unacknowledged commit aborted, broker returns other aborted records", func(s *fixture) {
			s.begin("z", 3, Abort, 1)
			s.logged("z", 0, 0)
			s.marked("z", 0, 1, Aborted)
			s.begin("a", 1, Commit, 1)
			s.txns["a"].Acknowledged(0, 2)
			s.txns["a"].Committing(t0)
			s.marked("a", 0, 3, Aborted)
		}, []Kind{Lost}, ""},
		{"duplicate", func(s *fixture) {
			s.begin("a", 1, Commit, 1)
			s.logged("a", 0, 0)
			s.commit("a", t0)
			s.log.ReadLog(0, 'a', s.records("a", 0, 1))
			s.marked("a", 0, 2, Committed)
			both := append(s.records("a", 0, 0), s.records("a", 0, 1)...)
			s.r.Read(0, after, both)
			s.s.Read(0, after, both)
		}, []Kind{Duplicate}, ""},
		{"nonmonotonic send", func(s *fixture) {
			s.begin("a", 1, NonTransactional, 1)
			s.begin("a2", 1, NonTransactional, 1)
			s.txns["a"].Committing(t0)
			s.txns["a2"].Committing(t0)
			s.log.ReadLog(0, -1, append(s.records("a2", 0, 0), s.records("a", 0, 1)...))
		}, []Kind{Duplicate, Lost}, ""},
		{"nonmonotonic poll", func(s *fixture) {
			s.begin("a", 1, Commit, 2)
			s.logged("a", 0, 0)
			s.commit("a", t0)
			s.marked("a", 0, 2, Committed)
			s.r.Read(0, after, s.records("a", 0, 0))
			s.r.Read(0, after, s.records("a", 0, 0, 1, 2))
			s.s.Read(0, after, s.records("a", 0, 0))
		}, []Kind{Backwards}, "r"},
		{"inconsistent offsets of two readers", func(s *fixture) {
			s.begin("a", 1, NonTransactional, 1)
			s.txns["a"].Committing(t0)
			s.r.Read(0, after, s.records("a", 0, 0))
			s.s.Read(0, after, s.records("a", 0, 1))
			s.log.ReadLog(0, -1, s.records("a", 0, 0))
		}, []Kind{Moved}, "s"},
		{"acknowledged at the wrong offset", func(s *fixture) {
			s.begin("a", 1, NonTransactional, 1)
			s.txns["a"].Committing(t0)
			s.log.ReadLog(0, -1, s.records("a", 0, 4))
			s.txns["a"].Acknowledged(0, 0)
			s.r.Read(0, after, s.records("a", 0, 4))
			s.s.Read(0, after, s.records("a", 0, 4))
		}, []Kind{Moved}, ""},
		{"garbage", func(s *fixture) { s.r.Read(0, after, []Record{{0, []byte("x")}}) }, []Kind{Garbage}, "r"},
		{"a record of another run", func(s *fixture) {
			s.begin("a", 1, NonTransactional, 1)
			v := Value{Run: 8, Producer: 1, Count: 1, Partitions: 1, Sequence: 1}
			s.r.Read(0, after, []Record{{0, v.Encode(0)}})
		}, []Kind{Garbage}, "r"},
		{"a record of another partition", func(s *fixture) {
			s.begin("a", 1, NonTransactional, 1, 1)
			s.txns["a"].Committing(t0)
			s.r.Read(0, after, s.records("a", 1, 0))
		}, []Kind{Garbage}, "r"},
		{"a record that was not written yet", func(s *fixture) {
			s.begin("a", 1, NonTransactional, 1)
			s.txns["a"].Committing(t0)
			v := Value{Run: 7, Producer: 1, Count: 1, Partitions: 1, Sequence: 9}
			s.r.Read(0, after, []Record{{0, v.Encode(0)}})
		}, []Kind{Garbage}, "r"},
	} {
		t.Run(k.name, func(t *testing.T) {
			s := newFixture()
			k.run(s)
			s.end()
			found, all := s.c.Anomalies()
			require.Equal(t, k.want, Signature(found), "%v", found)
			require.GreaterOrEqual(t, all, len(found))
			if k.by != "" {
				require.Equal(t, k.by, found[0].Reader, "%v", found)
			}
			if len(k.want) > 0 {
				require.True(t, s.c.HasAnomaly(found[0].Reader))
			}
		})
	}
}

func TestHiddenRecordsAreCounted(t *testing.T) {
	s := newFixture()
	s.begin("a", 1, Abort, 3)
	s.txns["a"].Acknowledged(0, 0)
	s.txns["a"].Aborting()
	s.end()
	unchecked, hidden := s.c.Unchecked()
	require.Zero(t, unchecked)
	require.Equal(t, 3, hidden)
}

func TestStoredAnomaliesAreCapped(t *testing.T) {
	c := NewChecker(7, 1)
	r := c.NewReader("r")
	for i := range 50 {
		r.Read(0, t0, []Record{{int64(i), nil}})
	}
	found, all := c.Anomalies()
	require.Len(t, found, maxAnomalies)
	require.Equal(t, 50, all)
}

func TestLagTracksSlowestReader(t *testing.T) {
	s := newFixture()
	s.begin("a", 1, NonTransactional, 5)
	s.txns["a"].Committing(t0)
	s.txns["a"].Acknowledged(0, 0)
	require.EqualValues(t, 5, s.c.Lag())
	s.log.ReadLog(0, -1, s.records("a", 0, 0))
	s.r.Read(0, t0, s.records("a", 0, 0, 0, 2))
	s.s.Advance(0, 5)
	require.EqualValues(t, 3, s.c.Lag())
	s.r.Close()
	require.Zero(t, s.c.Lag())
}

func TestDigests(t *testing.T) {
	a, b := Digests{}, Digests{}
	for o := range int64(2500) {
		a.Add(o, []byte("x"))
		if o != 1500 {
			b.Add(o, []byte("x"))
		}
	}
	b.Add(9000, nil)
	require.Empty(t, a.Diff(a))
	require.Equal(t, []int64{1000, 9000}, a.Diff(b))
}
