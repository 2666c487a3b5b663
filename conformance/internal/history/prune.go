package history

import "math"

// Pruning thresholds, in parts per stream.
const (
	minPruneParts = 32   // shorter streams are not pruned
	maxParts      = 4096 // older parts are pruned even if a reader still needs them
)

// prune drops fully checked parts and merges adjacent aborted parts. It runs
// only once the stream has doubled in length since it was last pruned.
func (c *Checker) prune(key streamKey, st *stream) {
	if len(st.parts) < st.pruneAt {
		return
	}
	slowest, logged := c.progress(key)
	kept := st.parts[:0]
	for _, p := range st.parts {
		switch {
		case len(kept) == 0 && p.last <= slowest && p.decided():
			st.pruned = p.last // every reader has received or skipped p
		case len(kept) > 0 && p.mergeable(logged) && kept[len(kept)-1].mergeable(logged):
			kept[len(kept)-1].merge(p)
		default:
			kept = append(kept, p)
		}
	}
	if over := len(kept) - maxParts; over > 0 {
		st.pruned = kept[over-1].last
		kept = append(kept[:0], kept[over:]...)
	}
	clear(st.parts[len(kept):])
	st.parts = kept
	st.pruneAt = max(minPruneParts, 2*len(kept))
}

// progress returns the last sequence numbers of a stream seen by the slowest
// reader and by the log reader.
func (c *Checker) progress(key streamKey) (slowest, logged uint64) {
	slowest = math.MaxUint64
	for _, r := range c.readers {
		if r.closed {
			continue
		}
		slowest = min(slowest, r.last[key])
		if r.isLog {
			logged = r.last[key]
		}
	}
	return slowest, logged
}

// decided reports whether the outcome of p is known, or can only be an abort.
func (p *part) decided() bool { return p.outcome != Undecided || p.txn.state == aborting }

// mergeable reports whether p is aborted and the log reader has passed it. The
// only remaining check is that no consumer receives its records.
func (p *part) mergeable(logged uint64) bool {
	neverWritten := p.txn.state == aborting && p.inLog == 0
	return p.last <= logged && (p.outcome == Aborted || neverWritten)
}

// merge extends the aborted part p to cover the next aborted part q.
func (p *part) merge(q *part) {
	p.last = q.last
	p.batches = nil
	if q.outcome == Aborted {
		p.outcome = Aborted
	}
	p.txn = &Transaction{c: p.txn.c, producer: p.txn.producer, number: p.txn.number, ending: Abort, state: aborting}
	p.skips = nil
	p.deliveries = nil
	p.reported = nil
}
