package main

import (
	"context"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
)

// assigned starts a worker for each new partition.
func (s *service) assigned(_ context.Context, cl *kgo.Client, added map[string][]int32) {
	cl.ResumeFetchPartitions(added) // the partition may still be paused from an earlier assignment
	s.mu.Lock()
	defer s.mu.Unlock()
	for topic, partitions := range added {
		for _, p := range partitions {
			tp := topicPartition{topic, p}
			w := newWorker(tp, cl, s.sink, s.queueLimit)
			s.workers[tp] = w
			go w.run() // stopped by revoked or lost
		}
	}
}

// beginSessions starts a session for each newly assigned partition and logs its
// start offset, which is the committed offset if there is one.
func (s *service) beginSessions(_ context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for topic, partitions := range offsets {
		for p, o := range partitions {
			session := s.sessions.Add(1)
			if w := s.workers[topicPartition{topic, p}]; w != nil {
				w.begin(session)
			}
			s.log.Info("begin", "topic", topic, "partition", p, "session", session, "offset", o.EpochOffset().Offset)
		}
	}
	return offsets, nil
}

// revoked waits for in-flight records and commits them.
func (s *service) revoked(ctx context.Context, cl *kgo.Client, removed map[string][]int32) {
	s.stop(removed, (*worker).finish)
	if err := cl.CommitMarkedOffsets(ctx); err != nil {
		s.log.Warn("commit on revoke failed", "error", err)
	}
	s.log.Info("revoked", "partitions", removed)
}

// lost stops the workers without committing, because other members may already
// own the partitions.
func (s *service) lost(_ context.Context, _ *kgo.Client, removed map[string][]int32) {
	s.stop(removed, (*worker).abandon)
	s.log.Warn("lost", "partitions", removed)
}

// stop stops the partitions' workers concurrently and waits for them.
func (s *service) stop(removed map[string][]int32, end func(*worker)) {
	s.mu.Lock()
	var wg sync.WaitGroup
	for topic, partitions := range removed {
		for _, p := range partitions {
			tp := topicPartition{topic, p}
			if w := s.workers[tp]; w != nil {
				delete(s.workers, tp)
				wg.Go(func() { end(w) })
			}
		}
	}
	s.mu.Unlock()
	wg.Wait()
}
