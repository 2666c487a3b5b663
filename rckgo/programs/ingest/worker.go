package main

import (
	"context"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
)

// fetchControl is the subset of the client that a worker uses.
type fetchControl interface {
	PauseFetchPartitions(map[string][]int32) map[string][]int32
	ResumeFetchPartitions(map[string][]int32)
	MarkCommitRecords(...*kgo.Record)
}

// worker moves one partition's records from its queue to the sink in offset
// order.
type worker struct {
	tp       topicPartition
	client   fetchControl
	sink     *sink
	limit    int           // queue length at which the partition is paused
	wake     chan struct{} // signalled by enqueue
	ctx      context.Context
	cancel   context.CancelFunc
	done     chan struct{}  // closed when run returns
	inFlight sync.WaitGroup // records submitted to the sink
	acks     acks

	mu      sync.Mutex
	queue   []*kgo.Record
	paused  bool
	session int64
	seq     int64 // records taken from the queue since the assignment
}

func newWorker(tp topicPartition, client fetchControl, dest *sink, limit int) *worker {
	w := &worker{
		tp: tp, client: client, sink: dest, limit: limit,
		wake: make(chan struct{}, 1), done: make(chan struct{}),
		acks: acks{mark: func(r *kgo.Record) { client.MarkCommitRecords(r) }},
	}
	w.ctx, w.cancel = context.WithCancel(context.Background())
	return w
}

// begin starts a new session; see service.beginSessions.
func (w *worker) begin(session int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.session = session
	w.seq = 0
}

// enqueue adds records without blocking and pauses the partition if the queue is
// full. The queue can exceed its limit by one poll.
func (w *worker) enqueue(records []*kgo.Record) (paused bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.queue = append(w.queue, records...)
	if len(w.queue) >= w.limit && !w.paused {
		w.paused = true
		paused = true
		w.client.PauseFetchPartitions(w.tp.set())
	}
	select {
	case w.wake <- struct{}{}:
	default:
	}
	return paused
}

// dequeue returns the next record, or nil if the queue is empty. It resumes the
// partition once the queue is half empty.
func (w *worker) dequeue() (r *kgo.Record, session, seq int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.queue) == 0 {
		return nil, 0, 0
	}
	r = w.queue[0]
	w.queue = w.queue[1:]
	if w.paused && len(w.queue) <= w.limit/2 {
		w.paused = false
		w.client.ResumeFetchPartitions(w.tp.set())
	}
	w.seq++
	return r, w.session, w.seq
}

// run processes the queue until the worker is stopped.
func (w *worker) run() {
	defer close(w.done)
	for w.ctx.Err() == nil {
		r, session, seq := w.dequeue()
		if r == nil {
			select {
			case <-w.wake:
			case <-w.ctx.Done():
			}
			continue
		}
		w.submit(r, session, seq)
	}
}

// submit blocks until the sink accepts r or the worker is stopped.
func (w *worker) submit(r *kgo.Record, session, seq int64) {
	number := w.acks.track(r)
	w.inFlight.Add(1)
	taken := w.sink.put(w.ctx, laneOf(r), delivery{lineOf(r, session, seq), func(written bool) {
		if written {
			w.acks.ack(number)
		}
		w.inFlight.Done()
	}})
	if !taken { // the worker is stopping, and r stays unacknowledged
		w.inFlight.Done()
	}
}

// finish stops the worker and waits until in-flight records are written and
// marked. Queued records are dropped; the partition's next owner consumes them.
func (w *worker) finish() {
	w.cancel()
	<-w.done
	w.inFlight.Wait()
}

// abandon stops the worker without marking further records.
func (w *worker) abandon() {
	w.acks.close()
	w.finish()
}
