package consume

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/stated"
	"example.com/readcommitted/internal/txns"
)

// --last must count the records that the consumer will return. So it passes each window to the consumer's wait, as if
// a read began there. That wait reads on beyond the window, where the search has been before. The search therefore keeps
// the batch headers of its responses, and downloads only what follows them.

// lookupTimeout is as long as the consumer waits before a hold.
const lookupTimeout = 30 * time.Second

// replay decides the windows of one partition.
type replay struct {
	// responses cover the log from the window's start up to readTo. They have no records.
	responses []markerwait.Response
	readTo    int64
	in        markerwait.Input
	entries   []stated.Outcome
	timeLeft  time.Duration // for all look-aheads together

	// For the current window:
	wait         *markerwait.Wait
	decided, end int64
	dropped      []int64 // the last offsets of aborted batches, in order
	used         int     // the leading responses that the wait has needed

	// committed returns the outcome of a batch at which the consumer would be held.
	committed func(*markerwait.Undecidable) bool
}

func (f *lastFinder) newReplay(ctx context.Context, p *leader.Partition, end int64) replay {
	r := replay{readTo: end, in: markerwait.Input{Room: math.MaxInt32 / 4}, committed: f.outcomeFinder(ctx, p)}
	r.entries = slices.DeleteFunc(slices.Clone(f.spec.stated), func(o stated.Outcome) bool { return o.Topic != p.Topic || o.Partition != p.Index })
	switch f.spec.markerMode {
	case limitedWait:
		r.timeLeft = markerwait.MaxTime
	case requireMarkers:
		r.timeLeft = math.MaxInt64 / 2
	case trustAbortedList:
		r.in.HidesMarkers = true // then only a marker in the same response overrules the list
	}
	return r
}

func (f *lastFinder) newWait() *markerwait.Wait {
	switch f.spec.markerMode {
	case requireMarkers:
		return new(markerwait.Wait)
	case trustAbortedList:
		return markerwait.NewLimited(0)
	default:
		return markerwait.NewLimited(cmp.Or(int(f.app.Config.ReplicaFetchBytes), abortset.DefaultReplicaFetchBytes))
	}
}

// begin takes a window whose read is complete, and decides as much of it as the responses allow.
func (r *replay) begin(wait *markerwait.Wait, w *window, end int64) {
	r.responses = slices.Concat(w.responses, r.responses)
	for i := range w.responses {
		r.readTo = max(r.readTo, w.responses[i].End())
	}
	r.wait = wait
	r.decided = w.start
	r.end = end
	r.dropped = r.dropped[:0]
	r.used = 0
	r.advance()
}

// pending reports whether a batch of the window waits for offsets from readTo on.
func (r *replay) pending() bool { return r.decided < r.end && r.wait.Pending() }

func (r *replay) advance() {
	for r.decided < r.end {
		offset := r.wait.FetchOffset(r.decided)
		i := slices.IndexFunc(r.responses, func(response markerwait.Response) bool { return response.End() > offset })
		if i < 0 {
			return
		}
		r.used = max(r.used, i+1)
		response := r.responses[i]
		response.Verdicts = slices.Clone(response.Verdicts) // the next window needs those of the list
		r.in.Position = r.decided
		r.take(r.wait.Apply(r.decided, &r.in, &response, r.entries))
	}
}

func (r *replay) take(res markerwait.Result) {
	r.decided = res.Next
	for _, d := range res.Decided {
		for i, verdict := range d.Verdicts {
			if h := &d.Headers[i]; verdict == abortset.Drop && h.BaseOffset < r.end {
				r.dropped = append(r.dropped, h.LastOffset)
			}
		}
	}
	if u := res.Undecidable; u != nil {
		committed := u.BaseOffset >= r.end || r.committed(u) // a batch after the window is not worth a lookup
		r.entries = append(r.entries, stated.Outcome{First: u.BaseOffset, Last: max(u.LastOffset, u.Last), ProducerID: u.ProducerID, Committed: committed})
	}
}

// finish lets the lists decide the rest of the window, because no more of the log can be read.
func (r *replay) finish() {
	for r.pending() {
		r.wait.GiveUp(r.decided)
		r.take(r.wait.Settle(r.decided, &r.in.Conditions, r.entries))
		r.advance()
	}

	// The next window probably needs what this one has needed, or what is within the limit of its wait.
	size := 0
	for i := range r.responses {
		if i >= r.used && size > markerwait.MaxBytes {
			r.responses = slices.Delete(r.responses, i, len(r.responses))
			r.readTo = r.responses[i-1].End()
			return
		}
		size += r.responses[i].Size()
	}
}

// lookAhead reads on for the windows that wait. Like the consumer, it reads at read_committed first, because only
// those responses have lists.
func (f *lastFinder) lookAhead(ctx context.Context, searches []*backwardSearch) {
	for _, isolation := range []int8{broker.ReadCommitted, broker.ReadUncommitted} {
		var cursors []*leader.Cursor
		var readers []*backwardSearch
		var timeout time.Duration
		for _, s := range searches {
			if cur := s.beginLookAhead(ctx, isolation); cur != nil {
				cursors = append(cursors, cur)
				readers = append(readers, s)
				timeout = max(timeout, s.replay.timeLeft)
			}
		}

		readCtx, cancel := context.WithTimeout(ctx, timeout)
		f.leaders.Read(readCtx, isolation, cursors)
		cancel()
		for i, s := range readers {
			if f.spec.markerMode == requireMarkers {
				s.partition.Err = cursors[i].Err
			} else if cursors[i].Err != nil { // the lists decide, also in the later windows, which would only wait again
				s.replay.timeLeft = 0
			}
		}
	}
}

// beginLookAhead returns a read that ends with the wait, or nil if none is needed.
func (s *backwardSearch) beginLookAhead(ctx context.Context, isolation int8) *leader.Cursor {
	r, f := &s.replay, s.finder
	end := r.in.HighWatermark
	if isolation == broker.ReadCommitted {
		end = r.in.LastStableOffset
	}
	reads := func() bool { return r.pending() && r.timeLeft > 0 }
	if !reads() || s.partition.Err != nil || r.readTo >= end || (r.wait.Limited() && !f.keepsMarkers(ctx, s.partition.Leader)) {
		return nil
	}

	// The copy keeps a failure from ending the search.
	cur := &leader.Cursor{Partition: new(*s.partition), Next: r.readTo, End: end, Size: minWindowBytes}
	deadline := time.Now().Add(r.timeLeft)
	cur.Consume = func(fetched *leader.Fetched) error {
		response, err := pass.Headers(cur.Next, fetched.RecordBatches, fetched.AbortedTransactions)
		if len(response.Headers) > 0 {
			r.responses = append(r.responses, response)
			r.readTo = response.End()
			r.advance()
		}
		r.timeLeft = time.Until(deadline)
		cur.Next = r.readTo
		if !reads() {
			cur.End = cur.Next
			return nil
		}
		cur.Grow()
		return err
	}
	return cur
}

// keepsMarkers asks each broker once. Like the consumer, it takes one that does not respond for Apache Kafka.
func (f *lastFinder) keepsMarkers(ctx context.Context, node int32) bool {
	if keeps, known := f.keepingMarkers[node]; known {
		return keeps
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	client := f.leaders.Kgo
	resp, err := broker.RequestVersions(ctx, client, client.Broker(int(node)))
	if f.keepingMarkers == nil {
		f.keepingMarkers = make(map[int32]bool)
	}
	f.keepingMarkers[node] = err != nil || broker.KeepsMarkers(resp)
	return f.keepingMarkers[node]
}

// outcomeFinder returns replay.committed. Without a proof the records count, and the consumer reports its hold there.
// The process keeps each result, so the consumer does not read the history again.
func (f *lastFinder) outcomeFinder(ctx context.Context, p *leader.Partition) func(*markerwait.Undecidable) bool {
	results := make(map[txns.Unmarked]bool)
	return func(batch *markerwait.Undecidable) bool {
		if !batch.NeverWritten {
			return true
		}
		u := txns.Unmarked{TopicPartition: txns.TopicPartition{Topic: p.Topic, Partition: p.Index}, ProducerID: batch.ProducerID, ProducerEpoch: batch.ProducerEpoch}
		if _, known := results[u]; !known {
			ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
			defer cancel()
			inspector := txns.Inspector{Client: f.leaders.Kgo, RequestTimeout: f.app.Config.RequestTimeout}
			result, err := inspector.Outcome(ctx, u, batch.BaseOffset)
			results[u] = err != nil || result.Doubt != "" || result.Committed
		}
		return results[u]
	}
}
