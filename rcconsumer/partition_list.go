package rcconsumer

import "slices"

// partitionList is a set of partitions in insertion order. Its methods take amortized
// constant time, so that moving or closing all partitions is linear. The zero value is
// empty. It is not safe for concurrent use.
type partitionList struct {
	order []*partition
	// member has an entry for each partition in order. It is false for one that was
	// removed.
	member  map[*partition]bool
	members int
}

func (l *partitionList) Len() int { return l.members }

func (l *partitionList) Contains(p *partition) bool { return l.member[p] }

// Add inserts a partition and reports whether it was missing. One that was removed
// recently may get its old place.
func (l *partitionList) Add(p *partition) bool {
	member, listed := l.member[p]
	if member {
		return false
	}
	if !listed {
		l.order = append(l.order, p)
	}
	if l.member == nil {
		l.member = make(map[*partition]bool)
	}
	l.member[p] = true
	l.members++
	return true
}

func (l *partitionList) Remove(p *partition) {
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
func (l *partitionList) Pop() *partition {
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
func (l *partitionList) All() []*partition {
	if l.members < len(l.order) {
		l.compact()
	}
	return l.order
}

func (l *partitionList) compact() {
	l.order = slices.DeleteFunc(l.order, func(p *partition) bool {
		removed := !l.member[p]
		if removed {
			delete(l.member, p)
		}
		return removed
	})
}
