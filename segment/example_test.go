package segment_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/segment"
)

// This reads the committed records of a partition directory, such as /var/lib/kafka/orders-0.
func ExampleLog_Read() {
	dir, remove := sampleDirectory()
	defer remove()

	partition, err := segment.Open(dir)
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

// sampleDirectory writes a partition with four transactions: committed, aborted, committed and open.
func sampleDirectory() (dir string, remove func()) {
	const producer = 7
	order := func(offset int64, value string) batchtest.Batch {
		return batchtest.Data(offset, offset).Txn(producer).With(batchtest.Record{Offset: offset, Value: []byte(value)})
	}
	batches := batchtest.Log{
		order(0, "paid"), batchtest.Commit(1, producer),
		order(2, "cancelled"), batchtest.Abort(3, producer),
		order(4, "shipped"), batchtest.Commit(5, producer),
		order(6, "returned"),
	}

	root, err := os.MkdirTemp("", "kafka-logs")
	if err != nil {
		log.Fatal(err)
	}
	dir = filepath.Join(root, "orders-0")
	if err := os.Mkdir(dir, 0o700); err != nil {
		log.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "00000000000000000000.log"), batches.Bytes(), 0o600); err != nil {
		log.Fatal(err)
	}
	return dir, func() { _ = os.RemoveAll(root) }
}
