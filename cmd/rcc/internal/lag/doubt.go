package lag

import (
	"slices"

	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/pass"
)

// doubt is a tail's search for the outcome of a transaction that Kafka may have omitted from its
// list. It keeps no batches, so those of an aborted one are fetched again to be counted.
type doubt struct {
	undecided pass.Undecided
	outcomes  pass.Outcomes
	// These are the tail's results if that transaction is committed.
	next, timestamp int64
	found           bool
}

// fetchOffset returns the offset that the tail needs next.
func (t *tail) fetchOffset() int64 {
	if t.doubt == nil {
		return t.next
	}
	return t.doubt.undecided.End(t.next)
}

// scan applies a response that covers fetchOffset, and returns the end of the batches that it has read.
func (t *tail) scan(scanner *pass.Scanner, fetched *leader.Fetched, replicaFetchBytes int) (end int64) {
	listed := pass.Options{Offset: t.next, ReadUncommitted: t.uncommitted, KeepControl: true, Aborted: true}
	if t.unconfirmed {
		t.unconfirmed = false
		second := scanner.Scan(listed, fetched.RecordBatches, fetched.AbortedTransactions)
		t.found = len(second.Kept) > 0 && second.Kept[0].First() == t.next
		if t.found {
			return second.Next
		}
	}
	o := listed
	if !t.dated {
		o.Withhold = pass.Withhold{Below: t.lso, ReplicaFetchBytes: replicaFetchBytes}
	}
	if t.doubt != nil {
		o.Withhold.Outcomes = &t.doubt.outcomes
		o.Undecided = t.doubt.undecided
		t.doubt.undecided = pass.Undecided{}
	}
	result := scanner.Scan(o, fetched.RecordBatches, fetched.AbortedTransactions)
	end = max(o.FetchOffset(), result.Undecided.End(result.Next))
	if o.Undecided.Pending() && result.Next == t.next {
		t.doubt.undecided = result.Undecided
		t.err = result.Err
		if !result.Undecided.Pending() && !t.doubt.outcomes.Aborted(t.doubt.next) {
			t.acceptDoubted()
		}
		return end
	}
	t.err = t.account(result)
	if t.found && !t.dated && !t.uncommitted && lacksMarker(result.Kept, t.next) {
		// A Fetch that races with Kafka's cleaner can omit any aborted transaction from its list. A monitor
		// would keep the wrong result until the group commits again.
		t.found = false
		t.unconfirmed = true
		return end
	}
	if t.found || t.next != result.Next || t.doubt == nil && !result.Undecided.Pending() {
		return end
	}
	if t.doubt == nil {
		t.doubt = new(doubt)
	}
	t.doubt.undecided = result.Undecided
	if result.Undecided.Pending() {
		committed := *t
		listed.Offset = t.next
		_ = committed.account(scanner.Scan(listed, fetched.RecordBatches, fetched.AbortedTransactions)) // the first scan has reported any error
		t.doubt.next = committed.next
		t.doubt.timestamp = committed.timestamp
		t.doubt.found = committed.found
	}
	return end
}

// lacksMarker reports whether the kept batch at an offset is transactional, and no marker of its producer follows.
func lacksMarker(kept []pass.Kept, offset int64) bool {
	i := slices.IndexFunc(kept, func(k pass.Kept) bool { return k.Last >= offset })
	b := kept[i].Batch
	return b.IsTransactional() && !slices.ContainsFunc(kept[i:], func(k pass.Kept) bool { return k.Control && k.Batch.ProducerID() == b.ProducerID() })
}

// acceptDoubted takes the first record of the doubted transaction, if its first response had one.
func (t *tail) acceptDoubted() {
	if d := t.doubt; d.found {
		t.next = d.next
		t.timestamp = d.timestamp
		t.found = true
		t.doubt = nil
	}
}
