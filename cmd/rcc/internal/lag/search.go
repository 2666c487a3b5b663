package lag

import (
	"cmp"
	"slices"

	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/pass"
)

const (
	minFetchBytes = 4 << 10 // the first batches usually decide
	maxTailBytes  = 32 << 20
)

// search reads one partition for all its groups. A request can name a partition only
// once, so it reads from the lowest offset that a group still needs, and each response
// serves every group whose offset it covers.
type search struct {
	leader.Cursor
	tails []*tail // unfinished
	// waitingSince is the earliest of the tails.
	waitingSince      int
	replicaFetchBytes int
}

// newSearch copies p, whose offsets stay valid if the read fails.
func newSearch(p *leader.Partition, end int64) *search {
	s := &search{Cursor: leader.Cursor{Partition: new(*p), Next: end, End: end, Size: minFetchBytes}}
	s.Consume = s.consume
	return s
}

func (s *search) add(t *tail) {
	s.tails = append(s.tails, t)
	s.Next = min(s.Next, t.fetchOffset())
}

// takeTurns sets waitingSince. If the budget is short and some tails have waited since an earlier
// collection, it leaves out the others. One long search would otherwise starve those above it.
func (s *search) takeTurns(short bool) {
	s.waitingSince = slices.MinFunc(s.tails, func(a, b *tail) int { return cmp.Compare(a.waitingSince, b.waitingSince) }).waitingSince
	current := s.tails[0].usedIn
	if !short || s.waitingSince == current {
		return
	}
	all := s.tails
	s.tails = nil
	s.Next = s.End
	for _, t := range all {
		if t.waitingSince < current {
			s.add(t)
		}
	}
}

func (s *search) consume(fetched *leader.Fetched) error {
	var scanner pass.Scanner
	slices.SortFunc(s.tails, func(a, b *tail) int { return cmp.Compare(a.fetchOffset(), b.fetchOffset()) })
	var unfinished []*tail
	covered, long := s.Next+1, false
	for i, t := range s.tails {
		from := t.fetchOffset()
		if from >= covered {
			unfinished = append(unfinished, s.tails[i:]...)
			break
		}
		t.served()
		t.bytes += int64(len(fetched.RecordBatches))
		covered = max(covered, t.scan(&scanner, fetched, s.replicaFetchBytes))
		s.Rewound = s.Rewound || t.unconfirmed || !t.found && t.fetchOffset() < from
		if t.err == nil && !t.found && t.next < t.end && t.bytes < maxTailBytes {
			unfinished = append(unfinished, t)
			long = long || i == 0 && !t.unconfirmed
		}
	}
	if long {
		s.Grow()
	}
	s.tails = nil
	s.Next = s.End
	for _, t := range unfinished {
		s.add(t)
	}
	return nil
}

// finish ends the tails that the read left undecided.
func (s *search) finish() {
	for _, t := range s.tails {
		t.err = s.Err
		if !s.EmptyTail {
			continue
		}
		t.served()
		t.unconfirmed = false
		if t.doubt != nil && t.doubt.undecided.Pending() { // no marker is left, so the list decides
			t.doubt.undecided = t.doubt.undecided.TrustList()
			t.acceptDoubted()
		} else {
			t.next = s.End
		}
	}
}
