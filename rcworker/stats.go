package rcworker

import "time"

// Stats is the result of [Worker.Stats]. Later versions may add fields.
type Stats struct {
	// Handled counts the records for which a handler has returned nil, and Accepted those for which
	// OnFailure has. Failures counts the records of failed attempts. With Transform, these and
	// DeadLettered count a record before its transaction.
	Handled, Accepted, Failures int64
	// DeadLettered counts the records that were written to [Config.DeadLetterTopic].
	DeadLettered int64
	// Calls counts the calls of Handle, HandleBatch or Transform that have returned, with any result.
	Calls int64
	// Seconds is their total time. If it grows by about Concurrency each second, the handler is the bottleneck.
	Seconds float64

	Running    int   // handlers
	Unfinished Limit // the amount that counts against [Config.MaxUnfinished]
	// Oldest has an entry for each partition with a record that was started and is not finished. The
	// oldest comes first.
	Oldest []Pending
}

// Pending describes a record that is being handled, or waits for a retry.
type Pending struct {
	Topic     string
	Partition int32
	Offset    int64
	Age       time.Duration // since its first attempt began
	Attempts  int           // including a running one
}

type counts struct {
	handled, accepted, deadLettered, failures, calls int64
	seconds                                          float64
}

func (c *counts) addCall(took time.Duration) {
	c.calls++
	c.seconds += took.Seconds() // a Duration would overflow within months at a high Concurrency
}

func (c *counts) add(o outcome, records int) {
	switch n := int64(records); o {
	case handled, transformed:
		c.handled += n
	case accepted:
		c.accepted += n
		c.failures += n
	case deadLettered:
		c.deadLettered += n
		c.failures += n
	case retried, halved, failed:
		c.failures += n
	case stale, narrowed, cancelled:
	}
}

// Stats returns the worker's counters, and the records that have taken longest. It sends no request.
func (w *Worker) Stats() Stats {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := Stats{
		Handled: w.counts.handled, Accepted: w.counts.accepted, Failures: w.counts.failures, DeadLettered: w.counts.deadLettered,
		Calls: w.counts.calls, Seconds: w.counts.seconds, Running: w.tracker.Running(), Unfinished: Limit(w.tracker.Unfinished()),
	}
	now := w.now()
	oldest := w.tracker.Oldest()
	sortOldestFirst(oldest)
	for _, a := range oldest {
		s.Oldest = append(s.Oldest, Pending{Topic: a.Topic, Partition: a.Partition, Offset: a.Offset, Age: now - a.Since, Attempts: a.Attempts})
	}
	return s
}
