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
	// servedIn is the collection since which one of the tails has waited for its turn.
	servedIn int
}

// newSearch copies p, whose offsets stay valid if the read fails.
func newSearch(p *leader.Partition) *search {
	s := &search{Cursor: leader.Cursor{Partition: new(*p), Next: p.LSO, End: p.LSO, Size: minFetchBytes}}
	s.Consume = s.consume
	return s
}

func (s *search) add(t *tail) {
	s.tails = append(s.tails, t)
	s.Next = min(s.Next, t.next)
}

// takeTurns sets servedIn. If the budget is short, it also leaves out the tails that the previous
// collection has served, unless that is all. One long search would otherwise starve those above it.
func (s *search) takeTurns(short bool) {
	s.servedIn = slices.MinFunc(s.tails, func(a, b *tail) int { return cmp.Compare(a.servedIn, b.servedIn) }).servedIn
	previous := s.tails[0].usedIn - 1
	if !short || s.servedIn == previous {
		return
	}
	all := s.tails
	s.tails = nil
	s.Next = s.End
	for _, t := range all {
		if t.servedIn < previous {
			s.add(t)
		}
	}
}

func (s *search) consume(fetched *leader.Fetched) error {
	var scanner pass.Scanner
	slices.SortFunc(s.tails, func(a, b *tail) int { return cmp.Compare(a.next, b.next) })
	var unfinished []*tail
	covered, long := s.Next+1, false
	for i, t := range s.tails {
		if t.next >= covered {
			unfinished = append(unfinished, s.tails[i:]...)
			break
		}
		result := scanner.Scan(pass.Options{Offset: t.next, KeepControl: true, Aborted: true}, fetched.RecordBatches, fetched.AbortedTransactions)
		covered = max(covered, result.Next)
		t.servedIn = t.usedIn
		t.bytes += int64(len(fetched.RecordBatches))
		t.err = t.account(result)
		if t.err == nil && !t.found && t.next < t.end && t.bytes < maxTailBytes {
			unfinished = append(unfinished, t)
			long = long || i == 0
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
		if s.CompactedTail {
			t.next = s.End
			t.servedIn = t.usedIn
		}
		t.err = s.Err
	}
}
