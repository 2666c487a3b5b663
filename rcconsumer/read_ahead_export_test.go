package rcconsumer

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/readahead"
)

// SeparateProcess returns an option for consumers that share their read-ahead memory only with
// each other, and not with those of parallel tests.
func SeparateProcess() kgo.Opt {
	pool := readahead.NewPool(processAheadBytes)
	return option{Opt: kgo.WithHooks(), apply: func(o *ownOptions) error {
		o.aheadPool = pool
		return nil
	}}
}

// TinyPrefetch is PrefetchBytes with responses of n bytes, for small logs.
func TinyPrefetch(n int64) kgo.Opt {
	return option{Opt: kgo.WithHooks(), apply: func(o *ownOptions) error {
		o.prefetchBytes = 1
		o.prefetchFloor = n
		return nil
	}}
}
