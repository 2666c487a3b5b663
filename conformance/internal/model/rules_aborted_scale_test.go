package model

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/testseed"
)

// logBuilder builds a log from batch headers, without record data.
type logBuilder struct {
	batches []Batch
	next    int64
}

func (s *logBuilder) add(b Batch, n int64) {
	b.Base = s.next
	b.Last = s.next + n - 1
	b.Count = int32(n)
	s.next += n
	s.batches = append(s.batches, b)
}

func (s *logBuilder) data(producerID, n int64) {
	s.add(Batch{ProducerID: producerID, Attributes: transactionalBit}, n)
}

func (s *logBuilder) plain(n int64) { s.add(Batch{ProducerID: -1}, n) }

func (s *logBuilder) end(producerID int64, kind Kind) {
	s.add(Batch{ProducerID: producerID, Kind: kind, Attributes: transactionalBit | controlBit}, 1)
}

func (s *logBuilder) log() *Log { return NewLog(Partition{"t", 0}, 0, s.next, s.batches) }

// randomLog returns a log of completed transactions from four producers.
func randomLog(r *rand.Rand, steps int) *Log {
	var s logBuilder
	for range steps {
		switch id := r.Int64N(4); r.IntN(6) {
		case 0:
			s.plain(1)
		case 1:
			s.end(id, CommitMarker)
		case 2:
			s.end(id, AbortMarker)
		default:
			s.data(id, 1+r.Int64N(3))
		}
	}
	for id := range int64(4) {
		s.end(id, AbortMarker)
	}
	return s.log()
}

// naiveRequiredAborts is a linear-scan reference for Log.RequiredAborts.
func naiveRequiredAborts(l *Log, from, to int64) (out []AbortedTxn) {
	for _, r := range l.Transactions {
		inside := slices.ContainsFunc(r.Batches, func(i int) bool { return l.Batches[i].Last >= from && l.Batches[i].Base < to })
		if r.Outcome == Aborted && r.Marker >= from && inside {
			out = append(out, AbortedTxn{r.ProducerID, r.First})
		}
	}
	return out
}

// naiveCovered is a linear-scan reference for covered.
func naiveCovered(list []AbortedTxn, l *Log, i int) bool {
	before := int64(-1)
	for k := range i {
		if b := &l.Batches[k]; b.Kind == AbortMarker && b.ProducerID == l.Batches[i].ProducerID {
			before = b.Base
		}
	}
	return slices.ContainsFunc(list, func(e AbortedTxn) bool {
		return e.ProducerID == l.Batches[i].ProducerID && before < e.FirstOffset && e.FirstOffset <= l.Batches[i].Last
	})
}

func TestAbortedRulesMatchNaiveReference(t *testing.T) {
	for _, seed := range testseed.Series(t, 200) {
		r := rand.New(rand.NewPCG(seed, 0))
		l := randomLog(r, 60)
		from := r.Int64N(l.End)
		to := from + 1 + r.Int64N(l.End-from)
		require.Equal(t, naiveRequiredAborts(l, from, to), l.RequiredAborts(from, to), "[%d, %d) of %s", from, to, l)

		var shown []Batch
		for _, b := range l.Batches {
			if b.Last >= from && b.Base < to {
				shown = append(shown, b)
			}
		}
		require.ElementsMatch(t, l.RequiredAborts(from, to), l.RequiredAbortsFor(&FetchObservation{FetchOffset: from, Batches: shown}))

		list := slices.DeleteFunc(l.AllowedAborts(0), func(AbortedTxn) bool { return r.IntN(3) == 0 })
		r.Shuffle(len(list), func(i, k int) { list[i], list[k] = list[k], list[i] })
		v := &FetchObservation{Isolation: ReadCommitted, AbortedTxns: list, Batches: l.Batches}
		var want []int64
		for i := range l.Batches {
			if l.Outcome(i) == Aborted && !naiveCovered(list, l, i) {
				want = append(want, l.Batches[i].Base)
			}
		}
		var got []int64
		for _, b := range CheckCompleteList(v, l) {
			got = append(got, b.Offset)
		}
		require.Equal(t, want, got, "log %s, aborted transactions %s", l, FormatAbortedTxns(list))
	}
}

// A range between two batches of a transaction does not require an entry.
func TestRequiredAbortsSkipsGaps(t *testing.T) {
	var s logBuilder
	s.data(7, 1) // 0
	s.plain(4)   // 1..4
	s.data(7, 1) // 5
	s.end(7, AbortMarker)
	l := s.log()
	entry := []AbortedTxn{{7, 0}}
	require.Equal(t, entry, l.RequiredAborts(0, 1))
	require.Empty(t, l.RequiredAborts(1, 5))
	require.Equal(t, entry, l.RequiredAborts(3, 6))
	require.Empty(t, l.RequiredAborts(6, 7))
	require.Empty(t, l.RequiredAbortsFor(&FetchObservation{Batches: l.Batches[1:2]}))
	require.Equal(t, entry, l.AllowedAborts(6))
	require.Empty(t, l.AllowedAborts(7))
}

func TestFormatAbortedTxnsTruncates(t *testing.T) {
	require.Equal(t, "[{pid 1, first 2}]", FormatAbortedTxns([]AbortedTxn{{1, 2}}))
	require.Contains(t, FormatAbortedTxns(make([]AbortedTxn, 20)), "{pid 0, first 0} and 4 more]")
}

// abortedLog returns a log of n single-record aborted transactions from one
// producer.
func abortedLog(n int) *Log {
	var s logBuilder
	for range n {
		s.data(7, 1)
		s.end(7, AbortMarker)
	}
	return s.log()
}

// Checking a list 8 times as long must take less than 32 times as long, whether
// its entries are valid or not.
func TestAbortedRulesAreSubquadratic(t *testing.T) {
	measure := func(n int) time.Duration {
		l := abortedLog(n)
		right := l.AllowedAborts(0)
		wrong := slices.Clone(right)
		for i := range wrong {
			wrong[i].FirstOffset++
		}
		begin := time.Now()
		for _, list := range [][]AbortedTxn{right, wrong, nil} {
			v := &FetchObservation{Isolation: ReadCommitted, AbortedTxns: list, Batches: l.Batches}
			for _, rule := range []func(*FetchObservation, *Log) []Violation{CheckCompleteList, CheckCorrectList, withoutLog(CheckUniqueEntries), CheckJavaClientResult} {
				rule(v, l)
			}
		}
		return time.Since(begin)
	}
	few, many := time.Hour, time.Hour
	for round := 0; round < 3 || many >= 32*few && round < 20; round++ { // retry on a loaded machine
		few = min(few, measure(500))
		many = min(many, measure(4000))
	}
	require.Less(t, many, 32*few, "500 entries take %v", few)
}

func BenchmarkAbortedRules(b *testing.B) {
	for _, n := range []int{1000, 8000} {
		l := abortedLog(n)
		v := &FetchObservation{Isolation: ReadCommitted, AbortedTxns: l.AllowedAborts(0), Batches: l.Batches}
		for _, rule := range Rules {
			if rule.Name == "U3" || rule.Name == "U4" || rule.Name == "U5" || rule.Name == "U13" {
				b.Run(fmt.Sprintf("rule=%s/entries=%d", rule.Name, n), func(b *testing.B) {
					for b.Loop() {
						rule.Check(v, l)
					}
				})
			}
		}
	}
}
