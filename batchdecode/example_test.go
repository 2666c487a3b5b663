package batchdecode_test

import (
	"errors"
	"fmt"
	"log"
	"os"

	"example.com/readcommitted/batchdecode"
)

// This example decodes the records field of a Fetch response whose last batch is
// truncated.
func Example() {
	fetched, err := os.ReadFile("testdata/fetched.bin")
	if err != nil {
		log.Fatal(err)
	}

	for {
		batch, rest, err := batchdecode.Next(fetched)
		if errors.Is(err, batchdecode.ErrTruncated) {
			return // the next fetch returns this batch in full
		}
		if err != nil {
			fmt.Println(err)
			return
		}
		fetched = rest

		if batch.IsControl() {
			switch c, ok, err := batch.Control(nil, 0); {
			case err != nil:
				fmt.Println(err)
				return
			case ok:
				fmt.Printf("%d: %v by producer %d\n", batch.LastOffset(), c.Type, batch.ProducerID())
			default:
				fmt.Printf("%d: a marker that compaction has emptied\n", batch.LastOffset())
			}
			continue
		}
		records, err := batch.Records(nil, 0)
		if err != nil {
			fmt.Println(err)
			return
		}
		var r batchdecode.Record
		for records.Next(&r) {
			fmt.Printf("%d: %s = %s\n", r.Offset, r.Key, r.Value)
		}
		if err := records.Err(); err != nil {
			fmt.Println(err)
			return
		}
	}

	// Output:
	// 40: k40 = value of 40
	// 41: k41 = value of 41
	// 42: commit by producer 7
	// 43: a marker that compaction has emptied
}

// An Error identifies the batch, field and byte position, so the caller can
// report the problem.
func ExampleError() {
	fetched, err := os.ReadFile("testdata/fetched.bin")
	if err != nil {
		log.Fatal(err)
	}
	fetched[70] ^= 1 // a bit of the first record

	_, _, err = batchdecode.Next(fetched)
	if e, ok := errors.AsType[*batchdecode.Error](err); ok {
		fmt.Println(e)
		fmt.Println("corrupt:", errors.Is(err, batchdecode.ErrCorrupt))
	}

	// Output:
	// batch 40-41: crc at byte 17: corrupt data: stored 8ac17a44, computed d0f8516b
	// corrupt: true
}
