package mutant

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// abortedListMutants corrupt abortedTransactions. Those defined inline depend
// only on the current response.
var abortedListMutants = slices.Concat([]Mutant{
	{
		Number: 1, Name: "no aborted transactions", Kills: []string{"A-01", "A-02"},
		Make: func() Damage { return onCommitted(func(f fetchPartition) { f.AbortedTransactions = nil }) },
	},
	{
		Number: 2, Name: "first aborted transaction missing", Kills: []string{"A-01", "A-03", "A-04"},
		Make: func() Damage {
			return onAbortedList(func(list []abortedTxn) []abortedTxn { return list[1:] })
		},
	},
	{
		Number: 4, Name: "aborted transaction listed twice", Kills: []string{"A-01", "A-02", "A-05"},
		Make: func() Damage {
			return onAbortedList(func(list []abortedTxn) []abortedTxn { return append(list, list[len(list)-1]) })
		},
	},
	{
		Number: 5, Name: "aborted transactions in reverse order", Kills: []string{"A-05"},
		Make: func() Damage {
			return onAbortedList(func(list []abortedTxn) []abortedTxn {
				slices.Reverse(list)
				return list
			})
		},
	},
	{
		Number: 6, Name: "first offsets one too high", Kills: []string{"A-01", "A-03", "A-07"},
		Make: func() Damage { return shiftFirstOffsets(+1) },
	},
	{
		Number: 22, Name: "no aborted transactions in responses with over 64 batches", Kills: []string{"A-04", "A-07"},
		Make: func() Damage {
			return onCommitted(func(f fetchPartition) {
				if len(f.batches()) > 64 {
					f.AbortedTransactions = nil
				}
			})
		},
	},
	{
		Number: 141, Name: "last aborted transaction missing", Kills: []string{"A-01", "A-03", "A-04"},
		Make: func() Damage {
			return onAbortedList(func(list []abortedTxn) []abortedTxn { return list[:len(list)-1] })
		},
	},
	{
		Number: 142, Name: "first offsets one too low", Kills: []string{"A-01", "A-03"},
		Make: func() Damage { return shiftFirstOffsets(-1) },
	},
	{
		Number: 143, Name: "only one aborted transaction per producer", Kills: []string{"A-03", "A-07"},
		Make: func() Damage {
			return onAbortedList(func(list []abortedTxn) []abortedTxn {
				seen := map[int64]bool{}
				return slices.DeleteFunc(list, func(e abortedTxn) bool {
					again := seen[e.ProducerID]
					seen[e.ProducerID] = true
					return again
				})
			})
		},
	},
	{
		Number: 144, Name: "at most 300 aborted transactions", Kills: []string{"A-07"},
		Make: func() Damage {
			return onAbortedList(func(list []abortedTxn) []abortedTxn { return list[:min(len(list), 300)] })
		},
	},
	{
		Number: 145, Name: "only transactions that start in the response are listed", Kills: []string{"A-08"},
		Make: func() Damage {
			return onCommitted(func(f fetchPartition) {
				batches := f.batches()
				f.AbortedTransactions = slices.DeleteFunc(f.AbortedTransactions, func(e abortedTxn) bool {
					return len(batches) == 0 || e.FirstOffset < batches[0].Base
				})
			})
		},
	},
	{
		Number: 153, Name: "no aborted transactions when MaxBytes truncates the response", Kills: []string{"A-08"},
		Make: func() Damage {
			return onCommitted(func(f fetchPartition) {
				batches := f.batches()
				if n := len(batches); n > 0 && batches[n-1].Last+1 < f.LastStableOffset && f.limitedByMaxBytes {
					f.AbortedTransactions = nil
				}
			})
		},
	},
}, outcomeMutants, abortRaceMutants)

type abortedTxn = kmsg.FetchResponseTopicPartitionAbortedTransaction

// onAbortedList mutates non-empty abortedTransactions in read_committed
// responses.
func onAbortedList(mutate func([]abortedTxn) []abortedTxn) Damage {
	return onCommitted(func(f fetchPartition) {
		if len(f.AbortedTransactions) > 0 {
			f.AbortedTransactions = mutate(f.AbortedTransactions)
		}
	})
}

func shiftFirstOffsets(by int64) Damage {
	return onAbortedList(func(list []abortedTxn) []abortedTxn {
		for i := range list {
			list[i].FirstOffset += by
		}
		return list
	})
}
