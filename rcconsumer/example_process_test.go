package rcconsumer_test

import (
	"fmt"
	"log"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// A client that sends its own Fetch requests returns no aborted record, although this broker omits a
// transaction from the small responses. A quota that allows less than ReplicaFetchBytes in its window
// defeats the loop.
func ExampleProcessFetchPartition_omittedTransaction() {
	fetch, end := newCaughtUpReplica()
	o := rcconsumer.PassOptions{Topic: "orders", ReplicaFetchBytes: rcconsumer.DefaultReplicaFetchBytes}
	for o.Offset < end {
		limit := int32(16 << 10)
		if o.FetchedAlone { // the request has no other partition, and this is its MaxBytes too
			limit = o.ReplicaFetchBytes
		}
		response := fetch(o.Offset, limit)
		fetched, next, _ := rcconsumer.ProcessFetchPartition(o, response)
		if fetched.Err != nil {
			log.Fatal(fetched.Err)
		}
		for _, r := range fetched.Records {
			fmt.Println("offset", r.Offset)
		}
		o.FetchedAlone = next == o.Offset && len(response.RecordBatches) > 0
		o.Offset = next
	}
	// Output:
	// offset 0
	// offset 9
}

// newCaughtUpReplica returns the Fetch of a log with two aborted transactions, and its end offset.
func newCaughtUpReplica() (fetch func(offset int64, maxBytes int32) *kmsg.FetchResponseTopicPartition, end int64) {
	var r batchtest.Replica
	r.WriteTxn(7, true, 1, 1, 100)
	r.WriteTxn(7, false, 1, 1, 100)
	r.WriteTxn(7, false, 4, 1, 10_000)
	r.WriteTxn(8, true, 1, 1, 100)
	r.Replicate(func() int { return 1 << 20 })
	return func(offset int64, maxBytes int32) *kmsg.FetchResponseTopicPartition {
		response, _ := r.Fetch(offset, int(maxBytes), true)
		return response
	}, r.End()
}
