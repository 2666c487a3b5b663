package recipes

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// Cache holds the latest value of each key of a compacted topic. The zero value is empty, and safe for concurrent use.
type Cache struct {
	mu     sync.RWMutex
	values map[string]string // strings are copies, and so keep no Fetch response in memory
	ready  atomic.Bool
}

// Run loads the cache, and then keeps it current until ctx is done or an error occurs. The consumer must have no group.
func (c *Cache) Run(ctx context.Context, consumer *rcconsumer.Consumer) error {
	for r, err := range consumer.RecordsToEnd(ctx) {
		if err != nil {
			return err
		}
		c.apply(r)
	}
	c.ready.Store(true)
	defer c.ready.Store(false)
	for r, err := range consumer.Records(ctx) {
		if err == nil {
			c.apply(r)
		} else if rcconsumer.NeedsAction(err) || errors.As(err, new(*kgo.ErrDataLoss)) {
			return err
		}
	}
	return ctx.Err()
}

func (c *Cache) apply(r *kgo.Record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r.Value == nil { // a tombstone
		delete(c.values, string(r.Key))
		return
	}
	if c.values == nil {
		c.values = make(map[string]string)
	}
	c.values[string(r.Key)] = string(r.Value)
}

// Ready reports whether the cache has every transaction that had committed before Run, and Run is still following the topic.
func (c *Cache) Ready() bool { return c.ready.Load() }

// Get returns the value of a key.
func (c *Cache) Get(key string) (value string, found bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	value, found = c.values[key]
	return value, found
}
