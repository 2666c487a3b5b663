package partition

import "slices"

// List is a set of partitions in insertion order. Its methods take amortized
// constant time, so that moving or closing all partitions is linear. The zero value is
// empty. It is not safe for concurrent use.
type List struct {
	order []*State
	// member has an entry for each partition in order. It is false for one that was
	// removed.
	member  map[*State]bool
	members int
}

// Len returns the number of partitions.
func (l *List) Len() int { return l.members }

func (l *List) contains(p *State) bool { return l.member[p] }

// Add inserts a partition and reports whether it was missing. One that was removed
// recently may get its old place.
func (l *List) Add(p *State) bool {
	member, listed := l.member[p]
	if member {
		return false
	}
	if !listed {
		l.order = append(l.order, p)
	}
	if l.member == nil {
		l.member = make(map[*State]bool)
	}
	l.member[p] = true
	l.members++
	return true
}

// Remove removes a partition if it is in the list.
func (l *List) Remove(p *State) {
	if !l.member[p] {
		return
	}
	l.member[p] = false
	l.members--
	if l.members <= len(l.order)/2 {
		l.compact()
	}
}

// Pop removes and returns the first partition, or nil.
func (l *List) Pop() *State {
	for len(l.order) > 0 {
		p := l.order[0]
		member := l.member[p]
		l.order[0] = nil
		l.order = l.order[1:]
		delete(l.member, p)
		if member {
			l.members--
			return p
		}
	}
	return nil
}

// All returns the partitions. The caller may reorder them.
func (l *List) All() []*State {
	if l.members < len(l.order) {
		l.compact()
	}
	return l.order
}

func (l *List) compact() {
	l.order = slices.DeleteFunc(l.order, func(p *State) bool {
		removed := !l.member[p]
		if removed {
			delete(l.member, p)
		}
		return removed
	})
}
