package main

import (
	"context"
	"log"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
)

type topicPartition struct {
	topic     string
	partition int32
}

// splitter routes records to one worker per assigned partition.
type splitter struct {
	style   string
	mu      sync.Mutex
	workers map[topicPartition]*worker
}

func (s *splitter) assigned(_ context.Context, client *kgo.Client, partitions map[string][]int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for topic, ids := range partitions {
		for _, id := range ids {
			w := newWorker(client, s.style)
			s.workers[topicPartition{topic, id}] = w
			go w.run()
		}
	}
}

// revoked waits for the workers to drain and commits their offsets.
func (s *splitter) revoked(ctx context.Context, client *kgo.Client, partitions map[string][]int32) {
	s.stop(partitions)
	var err error
	switch s.style {
	case "auto":
		err = client.CommitUncommittedOffsets(ctx)
	case "marks":
		err = client.CommitMarkedOffsets(ctx)
	}
	if err != nil {
		log.Fatalf("commit on revoke: %v", err)
	}
}

func (s *splitter) lost(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
	s.stop(partitions)
}

func (s *splitter) stop(partitions map[string][]int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for topic, ids := range partitions {
		for _, id := range ids {
			w := s.workers[topicPartition{topic, id}]
			delete(s.workers, topicPartition{topic, id})
			close(w.records)
			<-w.done
		}
	}
}

// dispatch sends a partition's records to its worker, blocking while the queue
// is full. It skips empty partitions, which polls use to carry errors.
func (s *splitter) dispatch(p kgo.FetchTopicPartition) {
	if len(p.Records) == 0 {
		return
	}
	s.mu.Lock()
	w := s.workers[topicPartition{p.Topic, p.Partition}]
	s.mu.Unlock()
	w.records <- p.Records
}
