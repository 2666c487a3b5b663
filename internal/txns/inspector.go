// Package txns finds open transactions, classifies them, and ends them safely. It
// implements Consumer.Blocked and "rcc txn".
//
// It addresses each broker itself instead of using kadm, which caches metadata,
// resends markers, and discards other partitions' results after an authorization
// error.
package txns

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/contexts"
)

const (
	// minAge is how long a transaction must be open to be reported. A busy partition
	// nearly always has a younger one.
	minAge = time.Second
	// ConfirmAfter is the time between the observations of a hanging transaction.
	ConfirmAfter = 5 * time.Second
	// maxPasses limits how many successive holders of an LSO are examined.
	maxPasses = 20
)

// Inspector examines the transactions of a cluster.
type Inspector struct {
	Client *kgo.Client
	// RequestTimeout raises the limit of each request above 5 seconds.
	RequestTimeout time.Duration
	// FetchFrom, if set, returns the connection for a Fetch. The client's own may be busy with a long poll.
	FetchFrom func(broker int32) (kmsg.Requestor, error)
	// LookupBytes, if set, replaces DefaultLookupBytes.
	LookupBytes int64
	// AssumeAllIDsVisible skips the check that the client may describe every
	// transactional ID.
	AssumeAllIDsVisible bool
	// OnProgress, if set, receives the number of scanned partitions. Calls are serialized.
	OnProgress func(done, total int)
	// OnConfirm, if set, is called before the wait for ConfirmAfter.
	OnConfirm func()
	// OnFence, if set, is called when End has fenced a producer, or with the
	// error if an ACL prevents that.
	OnFence func(denied error)
}

// Blocked returns one finding for each partition whose LSO stands still or cannot
// be read. A nil scope is the whole cluster. If ctx ends, it returns the findings
// so far and the context's error.
func (in *Inspector) Blocked(ctx context.Context, scope []TopicPartition) ([]Finding, error) {
	return in.inspect(ctx, query{scope: scope, progress: in.OnProgress})
}

// BlockedAndBehind is like Blocked, but each partition's finding is followed by the
// transactions that wait behind it.
func (in *Inspector) BlockedAndBehind(ctx context.Context, scope []TopicPartition) ([]Finding, error) {
	return in.inspect(ctx, query{scope: scope, behind: true, progress: in.OnProgress})
}

// Open is like BlockedAndBehind, but also queries partitions without held-back offsets.
func (in *Inspector) Open(ctx context.Context, scope []TopicPartition) ([]Finding, error) {
	return in.inspect(ctx, query{scope: scope, all: true, progress: in.OnProgress})
}

func (in *Inspector) inspect(ctx context.Context, q query) ([]Finding, error) {
	found, err := in.observe(ctx, q)
	if err != nil {
		return nil, cmp.Or(ctx.Err(), err)
	}
	highWatermarks := make(map[TopicPartition]int64)
	for _, f := range found {
		highWatermarks[f.TopicPartition] = f.HighWatermark
	}
	var decided []Finding
	for passes := 1; err == nil && len(found) > 0; passes++ {
		ended := make(map[TopicPartition]bool)
		for _, f := range found {
			ended[f.TopicPartition] = true
		}
		if passes <= maxPasses {
			found = in.decide(ctx, found)
		}
		for _, f := range found {
			delete(ended, f.TopicPartition)
		}
		decided = append(decided, found...)
		if len(ended) == 0 {
			break
		}
		// A transaction that ended may have hidden another from the first observation.
		found, err = in.observe(ctx, query{scope: slices.Collect(maps.Keys(ended)), all: q.all, behind: q.behind})
		found = slices.DeleteFunc(found, func(f Finding) bool { return f.LastStableOffset >= highWatermarks[f.TopicPartition] })
	}
	slices.SortFunc(decided, compareFindings)
	return decided, cmp.Or(ctx.Err(), err)
}

// decide adds verdicts to new findings, and drops those that end meanwhile.
func (in *Inspector) decide(ctx context.Context, found []Finding) []Finding {
	observed := time.Now()
	found = in.recheck(ctx, found)
	young := func(f Finding) bool { return f.LastStableOffset >= 0 && (f.Verdict == Unknown || f.Age < minAge) }
	if wait := minAge - time.Since(observed); wait > 0 && slices.ContainsFunc(found, young) && contexts.Sleep(ctx, wait) {
		found = in.recheck(ctx, found)
	}
	if !slices.ContainsFunc(found, func(f Finding) bool { return f.untracked > 0 }) {
		return found
	}
	if in.OnConfirm != nil {
		in.OnConfirm()
	}
	if contexts.Sleep(ctx, max(minAge, ConfirmAfter-time.Since(observed))) {
		found = in.confirm(ctx, found)
	}
	return found
}

// confirm rechecks findings that were observed at least ConfirmAfter ago.
func (in *Inspector) confirm(ctx context.Context, found []Finding) []Finding {
	in.compareReplicas(ctx, found)
	found = in.recheck(ctx, found)
	for i := range found {
		found[i].conclude()
	}
	return found
}

// recheck classifies the findings and drops those that have ended. The leaders are
// queried last, which proves that a transaction was open while the coordinators
// responded.
func (in *Inspector) recheck(ctx context.Context, found []Finding) []Finding {
	var open []*Finding
	for i := range found {
		if found[i].ProducerID >= 0 {
			open = append(open, &found[i])
		}
	}
	if len(open) > 0 {
		e := in.gather(ctx, open)
		for _, f := range open {
			e.classify(f, time.Now())
		}
	}
	scope := partitionsOf(found, func(f Finding) bool { return f.LastStableOffset >= 0 })
	if len(scope) == 0 {
		return found
	}
	observed, err := in.observe(ctx, query{scope: scope, all: true})
	current := make(map[TopicPartition][]Finding)
	for _, f := range observed {
		current[f.TopicPartition] = append(current[f.TopicPartition], f)
	}
	kept := found[:0]
	for _, f := range found {
		switch {
		case f.LastStableOffset < 0:
		case err != nil:
			f = f.failed(err)
		case !f.update(current[f.TopicPartition]):
			continue
		}
		kept = append(kept, f)
	}
	return kept
}

// update applies a later observation of the partition, and reports whether the
// transaction may still be open.
func (f *Finding) update(current []Finding) bool {
	for _, c := range current {
		switch {
		case f.ProducerID < 0: // only the LSO identifies the transaction
			return c.LastStableOffset <= f.LastStableOffset
		case c.err != nil:
			*f = f.failed(c.err)
			return true
		case c.ProducerID == f.ProducerID && c.StartOffset == f.StartOffset:
			// An offset commit has no sequence number, and a timestamp can repeat.
			f.wrote = f.wrote || c.ProducerEpoch != f.ProducerEpoch || c.lastSequence != f.lastSequence || c.LastTimestamp != f.LastTimestamp
			if c.Leader != f.Leader {
				f.followers.onNewLeader()
			}
			f.Leader = c.Leader
			f.LastStableOffset = c.LastStableOffset
			f.HighWatermark = c.HighWatermark
			f.LastTimestamp = c.LastTimestamp
			f.lastSequence = c.lastSequence
			return true
		}
	}
	return false
}
