package main

import (
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// laneCount is far above the number of goroutines, so that they finish a poll at about the same time.
	laneCount = 16 * concurrency
	// retryBackoff is the first of rcworker.
	retryBackoff = 100 * time.Millisecond
)

// lanes splits a poll by key or by partition.
type lanes struct {
	byPartition bool
	seed        maphash.Seed
	records     [laneCount][]*kgo.Record
}

func newLanes(byPartition bool) *lanes {
	return &lanes{byPartition: byPartition, seed: maphash.MakeSeed()}
}

func (l *lanes) add(fetches kgo.Fetches) {
	for r := range fetches.RecordsAll() {
		lane := uint64(r.Partition)
		if !l.byPartition {
			lane = maphash.Bytes(l.seed, r.Key)
		}
		l.records[lane%laneCount] = append(l.records[lane%laneCount], r)
	}
}

// empty handles the lanes concurrently, and the records of each in order.
func (l *lanes) empty(handle func(*kgo.Record) error) {
	var taken atomic.Int64
	var running sync.WaitGroup
	for range concurrency {
		running.Go(func() {
			for i := taken.Add(1) - 1; i < laneCount; i = taken.Add(1) - 1 {
				handleInOrder(l.records[i], handle)
				clear(l.records[i])
				l.records[i] = l.records[i][:0]
			}
		})
	}
	running.Wait()
}

// handleInOrder retries in place.
func handleInOrder(records []*kgo.Record, handle func(*kgo.Record) error) {
	for _, r := range records {
		for handle(r) != nil {
			time.Sleep(retryBackoff)
		}
	}
}
