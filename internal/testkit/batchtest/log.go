package batchtest

import "github.com/twmb/franz-go/pkg/kmsg"

// Entry is an element of a log: a [Batch], a [Message] or [Raw] bytes.
type Entry interface {
	Bytes() []byte
	sent() []Record // records as a consumer must decode them
	end() int64     // offset after the entry, or -1 if unknown
	isCorrupt() bool
}

// Raw is an Entry of literal bytes.
type Raw []byte

// Bytes returns r.
func (r Raw) Bytes() []byte { return r }

func (r Raw) sent() []Record  { return nil }
func (r Raw) end() int64      { return -1 }
func (r Raw) isCorrupt() bool { return true }

// Log is the part of a partition that one Fetch response carries.
type Log []Entry

// Bytes encodes l as the records field of a Fetch response.
func (l Log) Bytes() []byte {
	var raw []byte
	for _, e := range l {
		raw = append(raw, e.Bytes()...)
	}
	return raw
}

// End returns the log end offset, or 0 for an empty log.
func (l Log) End() int64 {
	var end int64
	for _, e := range l {
		end = max(end, e.end())
	}
	return end
}

// Partition returns a successful Fetch response partition that contains l, with
// the high watermark and LSO at the log end. list holds the aborted transactions
// in wire order; nil means null.
func (l Log) Partition(
	list []kmsg.FetchResponseTopicPartitionAbortedTransaction,
) *kmsg.FetchResponseTopicPartition {
	p := kmsg.NewFetchResponseTopicPartition()
	p.HighWatermark = l.End()
	p.LastStableOffset = p.HighWatermark
	p.LogStartOffset = 0
	p.AbortedTransactions = list
	p.RecordBatches = l.Bytes()
	return &p
}

// Aborted builds a list of aborted transactions from pairs of producer ID and
// first offset, in wire order. With no arguments the list is empty, not null.
func Aborted(pairs ...int64) []kmsg.FetchResponseTopicPartitionAbortedTransaction {
	list := make([]kmsg.FetchResponseTopicPartitionAbortedTransaction, 0, len(pairs)/2)
	for i := 0; i+1 < len(pairs); i += 2 {
		e := kmsg.NewFetchResponseTopicPartitionAbortedTransaction()
		e.ProducerID = pairs[i]
		e.FirstOffset = pairs[i+1]
		list = append(list, e)
	}
	return list
}
