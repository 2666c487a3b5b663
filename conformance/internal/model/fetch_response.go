package model

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// NewFetchObservation converts one partition of a Fetch response. The caller
// sets the fields that describe the request.
func NewFetchObservation(p Partition, rp *kmsg.FetchResponseTopicPartition) *FetchObservation {
	v := &FetchObservation{
		Partition: p, ErrorCode: rp.ErrorCode,
		LogStartOffset: rp.LogStartOffset, LastStableOffset: rp.LastStableOffset, HighWatermark: rp.HighWatermark,
		AbortedTxnsNull: rp.AbortedTransactions == nil,
	}
	for _, a := range rp.AbortedTransactions {
		v.AbortedTxns = append(v.AbortedTxns, AbortedTxn{ProducerID: a.ProducerID, FirstOffset: a.FirstOffset})
	}
	v.Batches, v.PartialBytes, v.ParseErr = Parse(rp.RecordBatches)
	return v
}

// FindPartition returns a partition of a single-topic Fetch response, or nil if
// it is missing.
func FindPartition(resp *kmsg.FetchResponse, index int32) *kmsg.FetchResponseTopicPartition {
	for i := range resp.Topics {
		for k := range resp.Topics[i].Partitions {
			if rp := &resp.Topics[i].Partitions[k]; rp.Partition == index {
				return rp
			}
		}
	}
	return nil
}

// ComparePartitions orders partitions by topic, then by index.
func ComparePartitions(a, b Partition) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Index, b.Index))
}
