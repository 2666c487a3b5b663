package rcconsumer

import (
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/neighbour"
	"example.com/readcommitted/rcconsumer/internal/readahead"
)

// SeparateProcess returns an option for consumers that share the memory, logins and quotas of
// read-ahead only with each other, and not with those of parallel tests.
func SeparateProcess() kgo.Opt { return inProcess(new(neighbour.Process)) }

// SeparateProcessWithFastLogins is SeparateProcess for backlogs that would end before the
// connections have opened.
func SeparateProcessWithFastLogins() kgo.Opt {
	return inProcess(&neighbour.Process{LoginInterval: time.Millisecond})
}

func inProcess(process *neighbour.Process) kgo.Opt {
	pool := readahead.NewPool(processAheadBytes)
	return option{Opt: kgo.WithHooks(), apply: func(o *ownOptions) error {
		o.aheadPool = pool
		o.process = process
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
