package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// service runs one client and a worker per assigned partition.
type service struct {
	config
	log    *slog.Logger
	client *kgo.Client
	sink   *sink

	sessions atomic.Int64 // last session ID; each assignment of a partition is one session
	pauses   atomic.Int64

	mu      sync.Mutex
	workers map[topicPartition]*worker
}

type topicPartition struct {
	topic     string
	partition int32
}

func (tp topicPartition) set() map[string][]int32 {
	return map[string][]int32{tp.topic: {tp.partition}}
}

func newService(c config, out io.Writer, log *slog.Logger) (*service, error) {
	s := &service{config: c, log: log, workers: map[topicPartition]*worker{}, sink: newSink(out, c.lanes, c.delay)}
	var err error
	s.client, err = kgo.NewClient(
		kgo.SeedBrokers(splitList(c.brokers)...),
		kgo.ClientID("ingest"),
		kgo.ConsumeTopics(splitList(c.topics)...),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.ConsumerGroup(c.group),
		kgo.SessionTimeout(c.sessionTimeout),
		kgo.RebalanceTimeout(c.rebalanceTimeout),
		kgo.HeartbeatInterval(min(3*time.Second, c.sessionTimeout/5)),
		kgo.AutoCommitMarks(),
		kgo.AutoCommitInterval(c.commitInterval),
		// A rebalance must not stop a worker between a poll and its dispatch.
		kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(s.assigned),
		kgo.OnPartitionsRevoked(s.revoked),
		kgo.OnPartitionsLost(s.lost),
		kgo.AdjustFetchOffsetsFn(s.beginSessions),
	)
	return s, err
}

// run ingests records until ctx is done or the sink fails.
func (s *service) run(ctx context.Context) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	s.sink.start(fail)
	total := s.pollUntil(ctx)
	// Leaving the group revokes all partitions, which writes, marks and commits
	// the in-flight records.
	s.client.CloseAllowingRebalance()
	s.sink.close()
	if err := s.sink.failure(); err != nil {
		return err
	}
	s.log.Info("stopped", "polled", total, "pauses", s.pauses.Load())
	return nil
}

// pollUntil dispatches records until ctx is done and returns their number.
func (s *service) pollUntil(ctx context.Context) (total int) {
	wait := backoff{initial: 100 * time.Millisecond, limit: 5 * time.Second}
	for {
		fetches := s.client.PollRecords(ctx, s.maxPollRecords)
		if ctx.Err() != nil || fetches.IsClientClosed() {
			return total // this poll's records are unmarked, so the next owner consumes them
		}
		failed := s.logErrors(fetches)
		fetches.EachPartition(s.dispatch)
		total += fetches.NumRecords()
		s.client.AllowRebalance()
		switch {
		case !fetches.Empty():
			wait.reset()
		case failed:
			wait.sleep(ctx)
		}
	}
}

// logErrors logs the errors of a poll. The client retries automatically.
func (s *service) logErrors(fetches kgo.Fetches) (failed bool) {
	fetches.EachError(func(topic string, partition int32, err error) {
		failed = true
		var loss *kgo.ErrDataLoss
		var session *kgo.ErrGroupSession
		switch {
		case errors.As(err, &loss):
			s.log.Error("records were lost", "topic", topic, "partition", partition, "error", err)
		case errors.As(err, &session):
			s.log.Warn("group session failed; rejoining", "error", err)
		default:
			s.log.Error("fetch", "topic", topic, "partition", partition, "error", err)
		}
	})
	return failed
}

// dispatch queues a partition's records for its worker without blocking.
func (s *service) dispatch(p kgo.FetchTopicPartition) {
	if len(p.Records) == 0 {
		return
	}
	tp := topicPartition{p.Topic, p.Partition}
	s.mu.Lock()
	w := s.workers[tp]
	s.mu.Unlock()
	if w == nil { // the records stay unmarked, so they are not lost
		s.log.Error("records without an assignment", "topic", tp.topic, "partition", tp.partition, "offset", p.Records[0].Offset)
		return
	}
	if w.enqueue(p.Records) {
		s.pauses.Add(1)
	}
}

// backoff delays the next poll after a poll that returned only errors.
type backoff struct{ initial, limit, next time.Duration }

func (b *backoff) reset() { b.next = 0 }

func (b *backoff) sleep(ctx context.Context) {
	b.next = min(max(2*b.next, b.initial), b.limit)
	select {
	case <-ctx.Done():
	case <-time.After(b.next):
	}
}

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
