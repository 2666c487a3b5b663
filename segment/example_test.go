package segment_test

import (
	"context"
	"fmt"
	"log"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/segment"
)

// This reads the committed records of a partition directory, such as /var/lib/kafka/orders-0.
func ExampleLog_Read() {
	// It has four transactions: committed, aborted, committed and open.
	partition, err := segment.Open("testdata/orders-0")
	if err != nil {
		log.Fatal(err)
	}
	defer partition.Close()

	// A corrupt file is not an error, so only the visitor learns of it.
	visitor := segment.Visitor{Problem: func(p segment.Problem) {
		if p.Corrupt {
			fmt.Println("corrupt:", p.File, p.Reason)
		}
	}}
	summary, err := partition.Read(context.Background(), visitor, func(r *kgo.Record) error {
		fmt.Println(r.Topic, r.Offset, string(r.Value))
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%d aborted, %d open, last stable offset %d\n", summary.Aborted, summary.Open, summary.LastStableOffset)
	// Output:
	// orders 0 paid
	// orders 4 shipped
	// 1 aborted, 1 open, last stable offset 6
}
