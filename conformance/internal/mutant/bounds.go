package mutant

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// lsoMutants mishandle the last stable offset (LSO) or the high watermark.
var lsoMutants = slices.Concat(wrongLSOMutants, visibilityMutants, longPollMutants, listOffsetsMutants)

// wrongLSOMutants report a wrong LSO or high watermark.
var wrongLSOMutants = []Mutant{
	{
		Number: 9, Name: "LSO one too high", Kills: []string{"L-01", "L-06"},
		Make: func() Damage {
			return onCommitted(func(f fetchPartition) {
				if f.LastStableOffset < f.HighWatermark {
					f.LastStableOffset++
				}
			})
		},
	},
	{
		Number: 10, Name: "LSO is the high watermark", Kills: []string{"L-01", "L-02", "L-03"},
		Make: func() Damage { return onCommitted(func(f fetchPartition) { f.LastStableOffset = f.HighWatermark }) },
	},
	{
		Number: 11, Name: "LSO frozen at the first transaction", Kills: []string{"L-02", "L-04"}, Slow: 0.2,
		Make: func() Damage {
			return overrideLSO(func(l *model.Log) int64 {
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
			return onCommitted(func(f fetchPartition) {
				if f.LastStableOffset == f.HighWatermark {
					f.LastStableOffset++
				}
			})
		},
	},
	{
		Number: 38, Name: "LSO at the newest open transaction", Kills: []string{"L-02"},
		Make: func() Damage { return overrideLSO(newestOpen) },
	},
	{
		Number: 45, Name: "LSO and high watermark decrease", Kills: []string{"L-11"},
		Make: staleEndOffsets,
	},
	{
		Number: 121, Name: "LSO advances only when no transaction is open", Kills: []string{"L-02", "L-14", "L-15"}, Slow: 0.2,
		Make: func() Damage { return overrideLSO(overlapStart) },
	},
	{
		Number: 129, Name: "LSO is the high watermark in 1 of 10 responses", Kills: []string{"L-11"},
		Make: func() Damage {
			responses := 0
			return overrideLSO(func(l *model.Log) int64 {
				if responses++; responses%10 == 0 {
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
func overlapStart(l *model.Log) int64 {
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
func overrideLSO(lso func(*model.Log) int64) Damage {
	fault := onCommittedCall(func(c *Call, f fetchPartition) {
		s := upstreamOf(c, f)
		l := s.log(f.HighWatermark)
		f.setLSO(l, lso(l))
	})
	fetch := fault.Response
	fault.Keys = append(fault.Keys, kmsg.ListOffsets)
	fault.Response = func(c *Call) {
		if _, ok := c.Request.(*kmsg.FetchRequest); ok {
			fetch(c)
			return
		}
		eachListedOffset(c, func(p listedOffset) {
			s := upstreamByName(c, p.topic, p.Partition)
			got := s.read(model.ReadUncommitted, 0)
			if got == nil || p.timestamp != -1 {
				return
			}
			p.Offset = lso(s.log(got.HighWatermark))
		})
	}
	return fault
}

// setLSO sets the LSO and adjusts the batches and aborted transactions to match.
func (f fetchPartition) setLSO(l *model.Log, lso int64) {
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
	f.setBatches(batches)
	f.LastStableOffset = lso
	f.AbortedTransactions = []kmsg.FetchResponseTopicPartitionAbortedTransaction{}
	for _, e := range l.Needed(f.fetchOffset, lso) {
		f.addAborted(e)
	}
}

func (f fetchPartition) addAborted(e model.Entry) {
	a := kmsg.NewFetchResponseTopicPartitionAbortedTransaction()
	a.ProducerID, a.FirstOffset = e.ProducerID, e.FirstOffset
	f.AbortedTransactions = append(f.AbortedTransactions, a)
}

// staleEndOffsets gives every fifth response the LSO and high watermark of an
// earlier response, as a stale cache would.
func staleEndOffsets() Damage {
	type key struct {
		p         model.Partition
		committed bool
	}
	type pair struct{ lso, high int64 }
	seen := map[key][]pair{}
	return onFetch(func(f fetchPartition) {
		at := key{f.partition, f.readCommitted}
		seen[at] = append(seen[at], pair{f.LastStableOffset, f.HighWatermark})
		if n := len(seen[at]); n%5 == 0 {
			old := seen[at][n-5]
			f.LastStableOffset, f.HighWatermark = old.lso, old.high
		}
	})
}
