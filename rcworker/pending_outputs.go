package rcworker

import (
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker/internal/tracker"
)

// pendingOutputs counts, for each output partition, the records of the current transaction that its leader
// has not acknowledged.
type pendingOutputs struct {
	mu     sync.Mutex
	counts map[tracker.Key]int
}

// OnProduceRecordPartitioned implements kgo.HookProduceRecordPartitioned.
func (p *pendingOutputs) OnProduceRecordPartitioned(r *kgo.Record, _ int32) { p.add(r, 1) }

func (p *pendingOutputs) acknowledge(r *kgo.Record) { p.add(r, -1) }

func (p *pendingOutputs) add(r *kgo.Record, n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.counts[tracker.Key{Topic: r.Topic, Partition: r.Partition}] += n
}

// reset precedes each transaction.
func (p *pendingOutputs) reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.counts = make(map[tracker.Key]int)
}

// advice names the brokers that a transaction waits for.
func (p *pendingOutputs) advice() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var names []string
	for k, n := range p.counts {
		if n > 0 {
			names = append(names, fmt.Sprintf("%s/%d", k.Topic, k.Partition))
		}
	}
	if len(names) == 0 {
		return "check the transaction coordinator and the output topics' leaders"
	}
	slices.Sort(names)
	return "check the leader and the produce quota of " + listFirst(names)
}
