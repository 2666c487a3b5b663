package history

import (
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

// runTxn simulates the nth transaction in partition 0 of a correct cluster.
func (s *fixture) runTxn(n int64, producer int, commit bool, readers ...*Reader) {
	ending := Abort
	if commit {
		ending = Commit
	}
	clear(s.txns)
	clear(s.value)
	s.begin("a", producer, ending, 2)
	s.logged("a", 0, 3*n)
	if commit {
		s.commit("a", t0)
		s.marked("a", 0, 3*n+2, Committed)
		for _, r := range readers {
			r.Read(0, t0, s.records("a", 0, 3*n))
		}
		return
	}
	s.txns["a"].Aborting()
	s.marked("a", 0, 3*n+2, Aborted)
}

func TestMemoryIsBounded(t *testing.T) {
	s := newFixture()
	random := rand.New(rand.NewPCG(1, 1))
	n := int64(0)
	run := func(count int) {
		for range count {
			s.runTxn(n, random.IntN(4), random.IntN(2) == 0, s.r, s.s)
			n++
		}
	}
	run(10_000)
	before := heap()
	run(100_000)
	require.Less(t, heap(), before+1<<20)
	s.end()
	found, _ := s.c.Anomalies()
	require.Empty(t, found)
	unchecked, _ := s.c.Unchecked()
	require.Zero(t, unchecked)
}

func heap() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// Readers never advance in the stream of a producer that only aborts, so its
// parts cannot be dropped. They must be merged, and aborted reads must still be
// detected.
func TestAbortedPartsAreMerged(t *testing.T) {
	s := newFixture()
	for n := range int64(5000) {
		s.runTxn(n, 1, false)
	}
	st := s.c.streams[streamKey{1, 0}]
	require.Less(t, len(st.parts), 2*minPruneParts)
	v := Value{Run: 7, Producer: 1, Txn: 1, Ending: Commit, Count: 1, Partitions: 1, Sequence: 17}
	s.r.Read(0, t0, []Record{{20_000, v.Encode(0)}})
	found, _ := s.c.Anomalies()
	require.Equal(t, []Kind{AbortedRead}, Signature(found))
}

// Records pruned before a slow reader reaches them are reported as unchecked,
// not as anomalies.
func TestPrunedRecordsAreUnchecked(t *testing.T) {
	s := newFixture()
	for n := range int64(3 * maxParts) {
		s.runTxn(n, 1, true, s.s)
	}
	require.LessOrEqual(t, len(s.c.streams[streamKey{1, 0}].parts), 2*maxParts)
	s.runTxn(3*maxParts, 1, true, s.r, s.s)
	unchecked, _ := s.c.Unchecked()
	require.Positive(t, unchecked)
	found, all := s.c.Anomalies()
	require.Equal(t, []Kind{Lost}, Signature(found), "retained parts are still checked")
	require.GreaterOrEqual(t, all, maxParts/2)
	s = newFixture()
	for n := range int64(3 * maxParts) {
		s.runTxn(n, 1, true, s.s)
	}
	v := Value{Run: 7, Producer: 1, Txn: 1, Ending: Commit, Count: 2, Partitions: 1, Sequence: 1}
	s.r.Read(0, t0, []Record{{0, v.Encode(0)}})
	unchecked, _ = s.c.Unchecked()
	require.Positive(t, unchecked)
	found, _ = s.c.Anomalies()
	require.Empty(t, found)
}
