package mutant

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// outcomeMutants corrupt abortedTransactions or drop batches, depending on the
// transaction outcomes in the log.
var outcomeMutants = []Mutant{
	{
		Number: 3, Name: "aborted transaction listed until the producer's next marker", Kills: []string{"A-02", "A-03", "A-06"},
		Make: func() Damage { return onCommittedWithLog(listStaleAborts) },
	},
	{
		Number: 7, Name: "committed transaction listed as aborted", Kills: []string{"A-01", "A-02", "A-03", "A-04", "A-09"},
		Make: func() Damage {
			return onCommittedWithLog(func(f fetchPartition, batches []model.Batch, l *model.Log) {
				if c := withOutcome(batches, l, model.Committed); len(c) > 0 {
					f.list(batches[c[0]].ProducerID, batches[c[0]].Base)
				}
			})
		},
	},
	{
		Number: 14, Name: "committed batch missing in the middle of a response", Kills: []string{"A-04", "A-08", "A-09"},
		Make: func() Damage { return onCommittedWithLog(dropCommitted) },
	},
	{
		Number: 151, Name: "committed batch missing at both isolation levels", Kills: []string{"P-11"},
		Make: loseBatch,
	},
	{
		Number: 146, Name: "only transactions whose marker is in the response are listed", Kills: []string{"A-08"},
		Make: func() Damage {
			return onCommittedWithLog(func(f fetchPartition, batches []model.Batch, l *model.Log) {
				end := int64(-1)
				if n := len(batches); n > 0 {
					end = batches[n-1].Last
				}
				f.AbortedTransactions = slices.DeleteFunc(f.AbortedTransactions, func(e abortedTxn) bool {
					r := txnOf(l, e)
					return r != nil && r.Marker > end
				})
			})
		},
	},
	{
		Number: 147, Name: "fetch inside an aborted transaction lists another producer", Kills: []string{"A-09"},
		Make: func() Damage {
			return onCommittedWithLog(func(f fetchPartition, batches []model.Batch, l *model.Log) {
				c := withOutcome(batches, l, model.Committed)
				if len(withOutcome(batches, l, model.Aborted)) == 0 && len(f.AbortedTransactions) > 0 && len(c) > 0 {
					f.list(batches[c[0]].ProducerID, batches[c[0]].Base)
				}
			})
		},
	},
	{
		Number: 148, Name: "fetch inside an aborted transaction returns only the last batch", Kills: []string{"A-09"},
		Make: func() Damage {
			return onCommittedWithLog(func(f fetchPartition, batches []model.Batch, l *model.Log) {
				if len(withOutcome(batches, l, model.Aborted)) == 0 && len(f.AbortedTransactions) > 0 && len(batches) > 1 {
					f.setBatches(batches[len(batches)-1:])
				}
			})
		},
	},
	{
		Number: 149, Name: "first offset taken from the second batch", Kills: []string{"A-03", "A-04"},
		Make: func() Damage {
			return onCommittedWithLog(func(f fetchPartition, _ []model.Batch, l *model.Log) {
				for i := range f.AbortedTransactions {
					e := &f.AbortedTransactions[i]
					if r := txnOf(l, *e); r != nil && len(r.Batches) > 1 {
						e.FirstOffset = l.Batches[r.Batches[1]].Base
					}
				}
			})
		},
	},
}

// firstSeenLogs rebuilds each partition's log from Fetch responses at either
// isolation level. It keeps the first version of each batch, so it is unaffected
// by later compaction.
type firstSeenLogs map[model.Partition]*seenLog

type seenLog struct {
	batches []model.Batch // in offset order
	log     *model.Log    // built from batches on demand; nil if stale
}

// observe adds the batches that have not been seen before.
func (m firstSeenLogs) observe(p model.Partition, batches []model.Batch) {
	seen := m[p]
	if seen == nil {
		seen = new(seenLog)
		m[p] = seen
	}
	for _, b := range batches {
		k, known := slices.BinarySearchFunc(seen.batches, b.Base, func(x model.Batch, base int64) int { return cmp.Compare(x.Base, base) })
		if !known {
			seen.batches, seen.log = slices.Insert(seen.batches, k, b), nil
		}
	}
}

// log returns the log of the batches seen so far.
func (m firstSeenLogs) log(p model.Partition) *model.Log {
	seen := m[p]
	if seen.log == nil {
		end := int64(0)
		if n := len(seen.batches); n > 0 {
			end = seen.batches[n-1].Last + 1
		}
		seen.log = model.NewLog(p, 0, end, seen.batches)
	}
	return seen.log
}

// onCommittedWithLog is like onCommitted but also passes the log seen so far. It
// relies on the checker reading the partition at read_uncommitted first.
func onCommittedWithLog(mutate func(fetchPartition, []model.Batch, *model.Log)) Damage {
	seen := firstSeenLogs{}
	return onFetch(func(f fetchPartition) {
		batches := f.batches()
		seen.observe(f.partition, batches)
		if f.readCommitted {
			mutate(f, batches, seen.log(f.partition))
		}
	})
}

func (f fetchPartition) list(producerID, first int64) {
	e := kmsg.NewFetchResponseTopicPartitionAbortedTransaction()
	e.ProducerID, e.FirstOffset = producerID, first
	f.AbortedTransactions = append(f.AbortedTransactions, e)
}

// listStaleAborts keeps listing a transaction aborted before the fetch offset
// until the fetch offset passes the producer's next marker.
func listStaleAborts(f fetchPartition, _ []model.Batch, l *model.Log) {
	for _, r := range l.Runs {
		if r.Fate != model.Aborted || r.Marker >= f.fetchOffset {
			continue
		}
		ended := slices.ContainsFunc(l.Markers(r.ProducerID), func(m int) bool {
			return r.Marker < l.Batches[m].Base && l.Batches[m].Base < f.fetchOffset
		})
		if !ended {
			f.list(r.ProducerID, r.First)
		}
	}
}

// dropCommitted removes one committed batch from the middle of the response.
func dropCommitted(f fetchPartition, batches []model.Batch, l *model.Log) {
	c := slices.DeleteFunc(withOutcome(batches, l, model.Committed), func(i int) bool { return i == 0 || i == len(batches)-1 })
	if len(c) > 0 {
		i := c[len(c)/2]
		f.setBatches(slices.Delete(slices.Clone(batches), i, i+1))
	}
}

// loseBatch hides each partition's first committed batch after offset 2, unless
// it is the only batch in the response.
func loseBatch() Damage {
	seen, lost := firstSeenLogs{}, map[model.Partition]int64{}
	return onFetch(func(f fetchPartition) {
		batches := f.batches()
		seen.observe(f.partition, batches)
		l := seen.log(f.partition)
		if _, chosen := lost[f.partition]; !chosen {
			for i := l.At(3); i < len(l.Batches) && !chosen; i++ {
				if chosen = l.Fate(i) == model.Committed; chosen {
					lost[f.partition] = l.Batches[i].Base
				}
			}
		}
		at := slices.IndexFunc(batches, func(b model.Batch) bool {
			base, chosen := lost[f.partition]
			return chosen && b.Base == base
		})
		if at >= 0 && len(batches) > 1 {
			f.setBatches(slices.Delete(slices.Clone(batches), at, at+1))
		}
	})
}

// withOutcome returns the indexes of the batches with the given outcome.
func withOutcome(batches []model.Batch, l *model.Log, outcome model.Fate) (out []int) {
	for i := range batches {
		if at, ok := l.Find(batches[i].Base); ok && l.Fate(at) == outcome {
			out = append(out, i)
		}
	}
	return out
}

// txnOf returns the transaction that e refers to, or nil.
func txnOf(l *model.Log, e abortedTxn) *model.Run {
	at, ok := l.Find(e.FirstOffset)
	if !ok {
		return nil
	}
	return l.Run(at)
}
