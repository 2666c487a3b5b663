package segment

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	bt "example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/testseed"
)

func TestVerifyReportsHighLSOsOncePerSegment(t *testing.T) {
	f := files{}
	for _, base := range []int64{0, 100} {
		var data, entries []byte
		for offset := base; offset < base+98; offset += 2 {
			data = append(data, log(txn(1, offset, offset), bt.Abort(offset+1, 1))...)
			entries = append(entries, index(1, offset, offset+1, base+98)...)
		}
		f[fmt.Sprint(base, ".log")] = append(data, log(txn(2, base+98, base+98), bt.Commit(base+99, 2))...)
		f[fmt.Sprint(base, ".txnindex")] = entries
	}
	requireVerify(t, f.open(t), "corrupt .*48 entries .*offsets 2, 4, .* 48 transactions from offset 2 to 96; repair: .*delete 0{20}.index\n"+
		"corrupt .*from offset 102 to 196; repair: .*delete 0+100.index")

	f["100.log"] = append(f["100.log"], log(bt.Data(200, 200).Flip(-1), bt.Data(201, 201))...)
	requireVerify(t, f.open(t), "corrupt .*100.log\ncorrupt .*repair: delete no index\ncorrupt .*repair: delete no index")
}

func TestHighLSOMattersOnlyIfItHides(t *testing.T) {
	for name, tt := range map[string]struct {
		next     []byte
		entry    []byte
		start    int64
		problems string
	}{
		"committed": {log(bt.Commit(6, 1)), nil, 0, "note .*effect: none;"},
		"open":      {nil, nil, 0, "note .*hidden if it aborts"},
		"aborted":   {log(bt.Abort(6, 1)), index(1, 2, 6, 7), 0, "corrupt .*0.txnindex.*offsets 2 to 3;"},
		"trimmed":   {log(bt.Abort(6, 1)), index(1, 2, 6, 7), 3, "corrupt .*offsets 3;"},
		"deleted":   {log(bt.Abort(6, 1)), index(1, 2, 6, 7), 4, "note .*effect: none;"},
	} {
		t.Run(name, func(t *testing.T) {
			l := files{
				"0.log": log(txn(1, 0, 0), bt.Abort(1, 1), txn(1, 2, 3), txn(2, 4, 4), bt.Commit(5, 2)), "0.txnindex": index(1, 0, 1, 4),
				"6.log": tt.next, "6.txnindex": tt.entry,
			}.open(t)
			l.SetStartOffset(tt.start)
			requireVerify(t, l, tt.problems)
		})
	}
}

// A broker rebuilds an index without the segments below the log start, even if they are still on disk.
func TestIndexRebuiltAfterDeleteRecordsHidesNothing(t *testing.T) {
	l := files{
		"0.log":      log(txn(1, 0, 1)),
		"2.log":      log(txn(2, 2, 2), bt.Abort(3, 2), txn(1, 4, 4), bt.Abort(5, 1)),
		"2.txnindex": append(index(2, 2, 3, 4), index(1, 4, 5, 6)...),
	}.open(t)
	l.SetStartOffset(2)
	requireVerify(t, l, "note .*effect: none;")
}

func TestLSOBeyondATruncatedLogIsNotHarmless(t *testing.T) {
	l := files{"0.log": log(txn(1, 0, 0), bt.Abort(1, 1)), "0.txnindex": index(1, 0, 1, 1002)}.open(t)
	requireVerify(t, l, "note .*below offset 1002 will be hidden; repair: ")
}

// searchModel is a log of one record per batch, with some random LSOs in its index.
type searchModel struct {
	files   files
	bounds  []int64 // of a search, in order
	entries []IndexEntry
	data    map[int64][]int64 // the offsets of aborted records, by marker offset
}

const modelSegmentOffsets = 12

func newSearchModel(r *rand.Rand) *searchModel {
	m := &searchModel{files: files{}, data: map[int64][]int64{}}
	open := map[int64][]int64{}
	for offset := range int64(3 * modelSegmentOffsets) {
		relative := offset % modelSegmentOffsets
		name := fmt.Sprint(offset - relative)
		add := func(suffix string, raw []byte) { m.files[name+suffix] = append(m.files[name+suffix], raw...) }
		if relative == 0 {
			m.bounds = append(m.bounds, offset)
		} else if relative == modelSegmentOffsets-1 || r.IntN(4) == 0 {
			m.bounds = append(m.bounds, offset)
			add(".index", binary.BigEndian.AppendUint64(nil, uint64(relative)<<32|uint64(len(m.files[name+".log"]))))
		}
		producer := r.Int64N(2)
		data := open[producer]
		delete(open, producer)
		switch {
		case data == nil || r.IntN(3) == 0:
			open[producer] = append(data, offset)
			add(".log", log(txn(producer, offset, offset)))
		case r.IntN(2) == 0:
			add(".log", log(bt.Commit(offset, producer)))
		default:
			e := IndexEntry{ProducerID: producer, FirstOffset: data[0], LastOffset: offset, LastStableOffset: offset + 1}
			if other := open[1-producer]; other != nil {
				e.LastStableOffset = other[0]
			}
			e.LastStableOffset += max(0, r.Int64N(20)-10)
			m.entries = append(m.entries, e)
			m.data[offset] = data
			add(".log", log(bt.Abort(offset, producer)))
			add(".txnindex", e.AppendTo(nil))
		}
	}
	m.bounds = append(m.bounds, 3*modelSegmentOffsets)
	return m
}

// leaks fetches each aborted record alone, and reports by offset whether a search stops before its entry.
func (m *searchModel) leaks() map[int64]bool {
	leaks := map[int64]bool{}
	for i, own := range m.entries {
		for _, offset := range m.data[own.LastOffset] {
			above, _ := slices.BinarySearch(m.bounds, offset+1)
			stops := func(e IndexEntry) bool {
				return e.LastOffset >= offset-offset%modelSegmentOffsets && e.LastStableOffset >= m.bounds[above]
			}
			leaks[offset] = slices.ContainsFunc(m.entries[:i], stops)
		}
	}
	return leaks
}

func TestVerifyAgreesWithModelOfSearch(t *testing.T) {
	results := map[bool]int{}
	seed := testseed.Add(t, 0)
	for i := range uint64(300) {
		m := newSearchModel(rand.New(rand.NewPCG(seed, i)))
		l := m.files.open(t)
		corrupt := false
		leaks := m.leaks()
		var hidden []HiddenRange
		producers := map[int64]int64{} // by offset
		_, err := l.Verify(t.Context(), Visitor{
			Problem: func(p Problem) {
				corrupt = corrupt || p.Corrupt
				if p.Index != nil {
					hidden = append(hidden, p.Index.Hidden...)
				}
			},
			Batch: func(b *Batch, _ *Transaction) error {
				producers[b.FirstOffset] = b.ProducerID()
				if leak, aborted := leaks[b.FirstOffset]; aborted {
					e, err := l.ListedEntry(b.ProducerID(), b.LastOffset(), b.Position+int64(len(b.Bytes())))
					require.NoError(t, err)
					require.Equal(t, leak, e == nil, "log %d, offset %d", i, b.FirstOffset)
				}
				return nil
			},
		})
		l.Close()
		require.NoError(t, err)
		require.Equal(t, slices.Contains(slices.Collect(maps.Values(leaks)), true), corrupt, "log %d", i)
		for offset, leak := range leaks {
			covers := func(h HiddenRange) bool {
				return h.ProducerID == producers[offset] && h.FirstOffset <= offset && offset <= h.LastOffset
			}
			require.Equal(t, leak, slices.ContainsFunc(hidden, covers), "log %d, offset %d", i, offset)
		}
		results[corrupt]++
	}
	require.Greater(t, min(results[true], results[false]), 50, results)
}
