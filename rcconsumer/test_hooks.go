package rcconsumer

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/neighbour"
	"example.com/readcommitted/rcconsumer/internal/partition"
	"example.com/readcommitted/rcconsumer/internal/readahead"
	"example.com/readcommitted/rcconsumer/internal/testhook"
)

// The tests of other packages need these hooks, and cannot see a _test.go file of this one. A build
// tag would break a plain "go test", and exported functions would join the API. In a user's program,
// init only sets a few variables that nothing reads.
func init() {
	testhook.FetchOffset = func(c testhook.Consumer, topic string, id int32) int64 {
		if p := c.(*Consumer).partition(topic, id); p != nil {
			return p.Health().Offset
		}
		return -1
	}
	testhook.HoldsRanges = func(c testhook.Consumer) bool {
		pool := c.(*Consumer).cfg.aheadPool
		if !pool.Acquire(processAheadBytes) {
			return true
		}
		pool.Release(processAheadBytes)
		return false
	}
	testhook.WithheldBytes = func(c testhook.Consumer) int64 {
		return c.(*Consumer).cfg.bufferBytes - c.(*Consumer).budget.Limit()
	}
	testhook.Evict = func(c testhook.Consumer, topic string, id int32) { c.(*Consumer).partition(topic, id).Evict() }
	testhook.TopicsWithHistory = func(c testhook.Consumer) int {
		return max(c.(*Consumer).origins.Len(), len(c.(*Consumer).groupTopics.names()))
	}
	testhook.Parked = func(c testhook.Consumer) (n int) {
		consumer := c.(*Consumer)
		consumer.mu.Lock()
		defer consumer.mu.Unlock()
		for _, f := range consumer.fetchers {
			f.mu.Lock()
			n += f.parts.Len() - f.active.Len()
			f.mu.Unlock()
		}
		return n
	}
	testhook.IgnorePositions = func(c testhook.Consumer) {
		c.(*Consumer).pacing.positionWasRead.Store(false)
		c.(*Consumer).pacing.expectsPositionRead()
	}
	testhook.Work = func(c testhook.Consumer) (sum partition.Work) {
		for _, p := range c.(*Consumer).allPartitions() {
			p.AddWorkTo(&sum)
		}
		sum.Plans = c.(*Consumer).plans.Load()
		return sum
	}
	testhook.InProcess = func(process *neighbour.Process) kgo.Opt {
		pool := readahead.NewPool(processAheadBytes)
		return option{Opt: kgo.WithHooks(), apply: func(o *ownOptions) error {
			o.aheadPool = pool
			o.process = process
			return nil
		}}
	}
	testhook.SeparateWaitPool = func() kgo.Opt {
		pool := fetchbuf.NewWaitPool(processWaitBytes)
		return option{Opt: kgo.WithHooks(), apply: func(o *ownOptions) error {
			o.processWaitPool = pool
			return nil
		}}
	}
	testhook.TinyPrefetch = func(n int64) kgo.Opt {
		return option{Opt: kgo.WithHooks(), apply: func(o *ownOptions) error {
			o.prefetchBytes = 1
			o.prefetchFloor = n
			return nil
		}}
	}
}
