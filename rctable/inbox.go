package rctable

import (
	"context"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
)

// do runs a task on the follower. If it fails because ctx has ended, the task may still run.
func (t *Table[V]) do(ctx context.Context, task func() error) error {
	result := make(chan error, 1)
	if t.ctx.Err() == nil { // nothing empties the inbox of a closed table
		t.inbox.post(func() { result <- task() })
	}
	select {
	case err := <-result:
		return err
	case <-t.stopped:
		return kgo.ErrClientClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// inbox passes tasks to the follower. The zero value has none.
type inbox struct {
	mu        sync.Mutex
	tasks     []func()
	interrupt context.CancelFunc // nil before the first call of untilNextTask
}

func (in *inbox) post(task func()) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.tasks = append(in.tasks, task)
	if in.interrupt != nil {
		in.interrupt()
	}
}

// untilNextTask returns a context that ends once a task is waiting, or at the next take.
func (in *inbox) untilNextTask(parent context.Context) (ctx context.Context) {
	in.mu.Lock()
	defer in.mu.Unlock()
	ctx, in.interrupt = context.WithCancel(parent)
	if len(in.tasks) > 0 {
		in.interrupt()
	}
	return ctx
}

func (in *inbox) take() []func() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.interrupt()
	tasks := in.tasks
	in.tasks = nil
	return tasks
}
