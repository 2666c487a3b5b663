package mutant

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// lsoMutants mishandle the last stable offset (LSO) or the high watermark.
var bounds = slices.Concat(wrongBounds, undecided, waiting, listing)

// wrongLSOMutants report a wrong LSO or high watermark.
var wrongBounds = []Mutant{
	{
		Number: 9, Name: "LSO one too high", Kills: []string{"L-01", "L-06"},
		Make: func() Damage {
			return onCommitted(func(f fetched) {
				if f.LastStableOffset < f.HighWatermark {
					f.LastStableOffset++
				}
			})
		},
	},
	{
		Number: 10, Name: "LSO is the high watermark", Kills: []string{"L-01", "L-02", "L-03"},
		Make: func() Damage { return onCommitted(func(f fetched) { f.LastStableOffset = f.HighWatermark }) },
	},
	{
		Number: 11, Name: "LSO frozen at the first transaction", Kills: []string{"L-02", "L-04"}, Slow: 0.2,
		Make: func() Damage {
			return misplaced(func(l *model.Log) int64 {
				if len(l.Runs) > 0 {
					return l.Runs[0].First
				}
				return l.End
			})
		},
	},
	{
		Number: 12, Name: "LSO above the high watermark", Kills: []string{"L-01", "L-02"},
		Make: func() Damage {
			return onCommitted(func(f fetched) {
				if f.LastStableOffset == f.HighWatermark {
					f.LastStableOffset++
				}
			})
		},
	},
	{
		Number: 38, Name: "LSO at the newest open transaction", Kills: []string{"L-02"},
		Make: func() Damage { return misplaced(newestOpen) },
	},
	{
		Number: 45, Name: "LSO and high watermark decrease", Kills: []string{"L-11"},
		Make: staleBounds,
	},
	{
		Number: 121, Name: "LSO advances only when no transaction is open", Kills: []string{"L-02", "L-14", "L-15"}, Slow: 0.2,
		Make: func() Damage { return misplaced(sinceNothingWasOpen) },
	},
	{
		Number: 129, Name: "LSO is the high watermark in 1 of 10 responses", Kills: []string{"L-11"},
		Make: func() Damage {
			answers := 0
			return misplaced(func(l *model.Log) int64 {
				if answers++; answers%10 == 0 {
					return l.End
				}
				return l.LSO()
			})
		},
	},
}

// newestOpen returns the first offset of the newest open transaction, or l.End.
func newestOpen(l *model.Log) int64 {
	for _, r := range slices.Backward(l.Runs) {
		if r.Fate == model.Open {
			return r.First
		}
	}
	return l.End
}

// overlapStart returns the first offset of the chain of overlapping transactions
// that is still open, or l.End.
func sinceNothingWasOpen(l *model.Log) int64 {
	open, begin := map[int64]bool{}, int64(0)
	for i := range l.Batches {
		switch b := &l.Batches[i]; {
		case b.Control():
			delete(open, b.ProducerID)
		case b.Transactional():
			if len(open) == 0 {
				begin = b.Base
			}
			open[b.ProducerID] = true
		}
	}
	if len(open) == 0 {
		return l.End
	}
	return begin
}

// overrideLSO makes Fetch and ListOffsets responses consistent with the LSO that
// the function computes.
func misplaced(lso func(*model.Log) int64) Damage {
	d := onCommittedCall(func(c *Call, f fetched) {
		s := sourceOf(c, f)
		l := s.log(f.HighWatermark)
		f.move(l, lso(l))
	})
	fetch := d.Response
	d.Keys = append(d.Keys, kmsg.ListOffsets)
	d.Response = func(c *Call) {
		if _, ok := c.Request.(*kmsg.FetchRequest); ok {
			fetch(c)
			return
		}
		eachListed(c, func(p listed) {
			s := byName(c, p.topic, p.Partition)
			got := s.read(model.ReadUncommitted, 0)
			if got == nil || p.timestamp != -1 {
				return
			}
			p.Offset = lso(s.log(got.HighWatermark))
		})
	}
	return d
}

// setLSO sets the LSO and adjusts the batches and aborted transactions to match.
func (f fetched) move(l *model.Log, lso int64) {
	batches := f.batches()
	end := f.fetchOffset
	if n := len(batches); n > 0 {
		end = batches[n-1].Last + 1
	}
	if end >= f.LastStableOffset {
		for i := l.At(max(end, f.fetchOffset)); i < len(l.Batches) && l.Batches[i].Base < lso; i++ {
			batches = append(batches, l.Batches[i])
		}
	}
	batches = slices.DeleteFunc(batches, func(b model.Batch) bool { return b.Last >= lso })
	f.put(batches)
	f.LastStableOffset = lso
	f.AbortedTransactions = []kmsg.FetchResponseTopicPartitionAbortedTransaction{}
	for _, e := range l.Needed(f.fetchOffset, lso) {
		f.addEntry(e)
	}
}

func (f fetched) addEntry(e model.Entry) {
	a := kmsg.NewFetchResponseTopicPartitionAbortedTransaction()
	a.ProducerID, a.FirstOffset = e.ProducerID, e.FirstOffset
	f.AbortedTransactions = append(f.AbortedTransactions, a)
}

// staleEndOffsets gives every fifth response the LSO and high watermark of an
// earlier response, as a stale cache would.
func staleBounds() Damage {
	type line struct {
		p         model.Partition
		committed bool
	}
	type pair struct{ lso, high int64 }
	seen := map[line][]pair{}
	return onFetch(func(f fetched) {
		at := line{f.partition, f.committed}
		seen[at] = append(seen[at], pair{f.LastStableOffset, f.HighWatermark})
		if n := len(seen[at]); n%5 == 0 {
			old := seen[at][n-5]
			f.LastStableOffset, f.HighWatermark = old.lso, old.high
		}
	})
}
