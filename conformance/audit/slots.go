package audit

import (
	"context"
	"time"
)

// yieldAfter is how long a partition that has read nothing keeps its slot without a response.
const yieldAfter = time.Second

// slots enforces [Options.Parallel].
type slots chan struct{}

func (s slots) acquire() { s <- struct{}{} }
func (s slots) release() { <-s }

// retryYielding is [source.retry] for the leader's metadata or offsets. The partitions of a deleted topic
// or a dead broker would fill all slots until their timeouts, so the slot is free while the request stalls.
// A partition keeps it if it may hold data, or if the audits of its replicas share it.
func (s *source) retryYielding(ctx context.Context, name string, request func(context.Context) error) error {
	to := target{node: s.leader}
	if s.bytes > 0 || s.replica >= 0 {
		return s.retry(ctx, to, name, request)
	}
	yield := time.AfterFunc(yieldAfter, s.slots.release)
	err := s.retry(ctx, to, name, request)
	if !yield.Stop() {
		s.slots.acquire()
	}
	return err
}
