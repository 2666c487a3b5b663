// Package inspect implements rcc explain, count and timeline, which classify the
// batches of a live partition or a partition directory.
package inspect

import (
	"context"
	"errors"
	"time"

	"example.com/readcommitted/segment"
)

// source is a live partition or a directory.
type source interface {
	info() origin
	// scan passes at least the batches from an offset on to v. The summary covers the
	// whole log if from is 0.
	scan(ctx context.Context, from int64, v segment.Visitor) (segment.Summary, error)
	// offsetAt returns the first offset with a timestamp at or after when, or -1.
	offsetAt(ctx context.Context, when time.Time) (int64, error)
	// recordAt is like offsetAt, but finds only a plain or committed record.
	recordAt(ctx context.Context, when time.Time) (int64, error)
	// listedFrom returns the first offset with which a read_committed response that ends at an
	// aborted batch lists its transaction, or notListed. An error means that it cannot tell.
	listedFrom(ctx context.Context, batch *header) (int64, error)
	// transactionalIDs returns the IDs that it can find, by producer ID.
	transactionalIDs(ctx context.Context, producerIDs []int64) map[int64]string
}

// origin is what is known about a source before a scan.
type origin struct {
	topic     string
	partition int32
	start     int64
	live      bool
	lso, hw   int64        // only if live
	log       *segment.Log // unless live
}

// errDone stops a scan that has found its result.
var errDone = errors.New("done")
