package history

import "math"

// Pruning thresholds, in parts per stream.
const (
	compactFrom = 32   // shorter streams are not pruned
	partsKept   = 4096 // older parts are pruned even if a reader still needs them
)

// prune drops fully checked parts and merges adjacent aborted parts. It runs
// only once the stream has doubled in length since it was last pruned.
func (c *Checker) compact(key laneKey, l *lane) {
	if len(l.parts) < l.compactAt {
		return
	}
	slowest, logged := c.behind(key)
	kept := l.parts[:0]
	for _, p := range l.parts {
		switch {
		case len(kept) == 0 && p.last <= slowest && (p.logged != Undecided || p.txn.told == dead):
			l.forgotten = p.last // every reader has received or skipped p
		case len(kept) > 0 && p.nothing(logged) && kept[len(kept)-1].nothing(logged):
			kept[len(kept)-1].extend(p)
		default:
			kept = append(kept, p)
		}
	}
	if over := len(kept) - partsKept; over > 0 {
		l.forgotten = kept[over-1].last
		kept = append(kept[:0], kept[over:]...)
	}
	clear(l.parts[len(kept):])
	l.parts = kept
	l.compactAt = max(compactFrom, 2*len(kept))
}

// progress returns the last sequence numbers of a stream seen by the slowest
// reader and by the log reader.
func (c *Checker) behind(key laneKey) (slowest, logged uint64) {
	slowest = math.MaxUint64
	for _, r := range c.readers {
		if r.gone {
			continue
		}
		slowest = min(slowest, r.last[key])
		if r.log {
			logged = r.last[key]
		}
	}
	return slowest, logged
}

// mergeable reports whether p is aborted and the log reader has passed it. The
// only remaining check is that no consumer receives its records.
func (p *part) nothing(logged uint64) bool {
	return p.last <= logged && (p.logged == Aborted || p.txn.told == dead && p.inLog == 0)
}

// merge extends the aborted part p to cover the next aborted part q.
func (p *part) extend(q *part) {
	p.last, p.batches = q.last, nil
	if q.logged == Aborted {
		p.logged = Aborted
	}
	p.txn = &Transaction{c: p.txn.c, producer: p.txn.producer, number: p.txn.number, ending: Abort, told: dead}
	p.skips, p.deliveries, p.accused = nil, nil, nil
}
