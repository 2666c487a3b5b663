package abortset_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/testkit/testseed"
)

// The oracles are brute-force reference implementations that compare each batch
// with all others.

// oracleAborted reports whether the list marks batch i as aborted. A transactional
// batch is aborted if an entry for its producer starts at or below its last
// offset, and the producer has no abort marker between that entry (inclusive)
// and the batch. first is the lowest first offset of those entries.
func oracleAborted(batches []abortset.Batch, list []abortset.AbortedTransaction, i int) (first int64, aborted bool) {
	b := batches[i]
	if b.Kind != abortset.Transactional || b.ProducerID < 0 {
		return -1, false
	}
	for _, t := range list {
		if t.ProducerID != b.ProducerID || t.FirstOffset > b.LastOffset {
			continue
		}
		ended := slices.ContainsFunc(batches[:i], func(m abortset.Batch) bool {
			return m.Kind == abortset.Abort && m.ProducerID == b.ProducerID && t.FirstOffset <= m.LastOffset
		})
		if !ended && (!aborted || t.FirstOffset < first) {
			first = t.FirstOffset
			aborted = true
		}
	}
	if !aborted {
		first = -1
	}
	return first, aborted
}

// oracleMarker returns the index of the marker that provably ends the
// transaction of batch i, or -1.
func oracleMarker(batches []abortset.Batch, i int) int {
	b := batches[i]
	if b.Kind != abortset.Transactional || b.ProducerID < 0 {
		return -1
	}
	for j := i + 1; j < len(batches); j++ {
		m := batches[j]
		if m.BaseOffset != batches[j-1].LastOffset+1 {
			return -1
		}
		if m.ProducerID != b.ProducerID {
			continue
		}
		switch m.Kind {
		case abortset.Commit, abortset.Abort:
			return j
		case abortset.EmptyControl:
			return -1
		default: // not a marker
		}
	}
	return -1
}

func oracleSet(batches []abortset.Batch, list []abortset.AbortedTransaction) []abortset.Verdict {
	verdicts := make([]abortset.Verdict, len(batches))
	for i, b := range batches {
		_, aborted := oracleAborted(batches, list, i)
		verdicts[i] = oracleVerdict(b, aborted)
	}
	return verdicts
}

func oracleResponse(batches []abortset.Batch, list []abortset.AbortedTransaction) ([]abortset.Verdict, []abortset.Anomaly) {
	verdicts := make([]abortset.Verdict, len(batches))
	anomalies := oracleDuplicates(batches, list)
	reported := map[int]bool{} // keyed by marker index, which identifies the transaction
	for i, b := range batches {
		first, aborted := oracleAborted(batches, list, i)
		if m := oracleMarker(batches, i); m >= 0 {
			byMarker := batches[m].Kind == abortset.Abort
			if byMarker != aborted && !reported[m] {
				reported[m] = true
				kind := abortset.Missing
				if aborted {
					kind = abortset.Contradicted
				}
				anomalies = append(anomalies, abortset.Anomaly{Kind: kind, ProducerID: b.ProducerID, Offset: b.BaseOffset, FirstOffset: first, Batch: i})
			}
			aborted = byMarker
		}
		verdicts[i] = oracleVerdict(b, aborted)
	}
	return verdicts, anomalies
}

func oracleVerdict(b abortset.Batch, aborted bool) abortset.Verdict {
	switch {
	case b.Kind != abortset.Plain && b.Kind != abortset.Transactional:
		return abortset.Control
	case aborted:
		return abortset.Drop
	}
	return abortset.Deliver
}

// oracleDuplicates reports repeated entries that start at or below the last
// offset of the response and whose producer has transactional data or a marker
// in it.
func oracleDuplicates(batches []abortset.Batch, list []abortset.AbortedTransaction) []abortset.Anomaly {
	var anomalies []abortset.Anomaly
	for i, t := range list {
		repeated := slices.Contains(list[:i], t)
		hasProducer := slices.ContainsFunc(batches, func(b abortset.Batch) bool {
			return b.ProducerID == t.ProducerID && b.ProducerID >= 0 && b.Kind != abortset.Plain && b.Kind != abortset.OtherControl
		})
		reached := slices.ContainsFunc(batches, func(b abortset.Batch) bool { return t.FirstOffset <= b.LastOffset })
		a := abortset.Anomaly{Kind: abortset.Duplicate, ProducerID: t.ProducerID, Offset: t.FirstOffset, FirstOffset: t.FirstOffset, Batch: -1}
		if repeated && hasProducer && reached && !slices.Contains(anomalies, a) {
			anomalies = append(anomalies, a)
		}
	}
	return anomalies
}

// decodeFuzzInput decodes fuzz input into batches in offset order and a list of aborted
// transactions. The format is a batch count, two bytes per batch, then two bytes
// per entry.
func decodeFuzzInput(data []byte) ([]abortset.Batch, []abortset.AbortedTransaction) {
	if len(data) == 0 {
		return nil, nil
	}
	n := min(int(data[0]), len(data[1:])/2)
	data = data[1:]
	var batches []abortset.Batch
	next := int64(0)
	for ; n > 0; n-- {
		kind, shape := data[0], data[1]
		data = data[2:]
		base := next + int64(shape&3)*int64(shape>>2&1)*int64(shape>>5&1) // usually no gap
		b := abortset.Batch{
			BaseOffset: base,
			LastOffset: base + int64(shape>>3&3),
			ProducerID: int64(kind>>3&3) - 1,
			Kind:       abortset.Kind(kind&7) % (abortset.OtherControl + 1),
		}
		next = b.LastOffset + 1
		batches = append(batches, b)
	}
	var list []abortset.AbortedTransaction
	for ; len(data) >= 2; data = data[2:] {
		list = append(list, abortset.AbortedTransaction{ProducerID: int64(data[0]&3) - 1, FirstOffset: int64(data[1]&63) - 4})
	}
	return batches, list
}

func addSeeds(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte{2, 17, 8, 19, 0, 2, 4})                       // aborted
	f.Add([]byte{3, 17, 0, 18, 0, 17, 5, 2, 4, 2, 4})          // committed, gap, duplicate entry
	f.Add([]byte{4, 17, 0, 25, 16, 20, 0, 19, 0, 3, 5, 2, 12}) // empty control batch, two producers
	f.Add(slices.Repeat([]byte{25}, 90))
}

func FuzzSetMatchesOracle(f *testing.F) {
	addSeeds(f)
	f.Fuzz(func(t *testing.T, data []byte) {
		batches, list := decodeFuzzInput(data)
		var s abortset.Set
		want := oracleSet(batches, list)
		require.Equal(t, want, setVerdicts(&s, batches, list))
		require.Equal(t, want, setVerdicts(&s, batches, list), "second use")
		slices.Reverse(list)
		require.Equal(t, want, setVerdicts(&s, batches, list), "list reversed")
	})
}

func FuzzResponseMatchesOracle(f *testing.F) {
	addSeeds(f)
	f.Fuzz(func(t *testing.T, data []byte) {
		batches, list := decodeFuzzInput(data)
		wantVerdicts, wantAnomalies := oracleResponse(batches, list)
		var r abortset.Response
		for range 2 { // the second iteration tests reuse
			verdicts, anomalies := r.Judge(batches, list)
			require.Len(t, verdicts, len(batches))
			require.ElementsMatch(t, wantAnomalies, anomalies)
			if len(batches) > 0 {
				require.Equal(t, wantVerdicts, verdicts)
			}
			slices.Reverse(list)
			slices.Reverse(batches)
			r.Judge(batches, list) // out-of-order input must not panic
			slices.Reverse(batches)
		}
	})
}

// The random inputs include offset gaps, empty control batches, multi-offset
// batches and arbitrary lists.
func TestRandomInputsMatchOracle(t *testing.T) {
	random := rand.New(rand.NewPCG(testseed.Add(t, 1), 2))
	var s abortset.Set
	var r abortset.Response
	seen := map[abortset.AnomalyKind]int{}
	for range 20_000 {
		data := make([]byte, 1+random.IntN(60))
		for i := range data {
			data[i] = byte(random.Uint32())
		}
		data[0] %= 30
		batches, list := decodeFuzzInput(data)
		wantVerdicts, wantAnomalies := oracleResponse(batches, list)
		verdicts, anomalies := r.Judge(batches, list)
		require.Equal(t, wantVerdicts, append([]abortset.Verdict{}, verdicts...), "%v %v", batches, list)
		require.ElementsMatch(t, wantAnomalies, anomalies, "%v %v", batches, list)
		require.Equal(t, oracleSet(batches, list), setVerdicts(&s, batches, list), "%v %v", batches, list)
		for _, a := range anomalies {
			seen[a.Kind]++
		}
	}
	for _, kind := range []abortset.AnomalyKind{abortset.Missing, abortset.Contradicted, abortset.Duplicate} {
		require.Greater(t, seen[kind], 300, "the random inputs produced too few %v anomalies", kind)
	}
}
