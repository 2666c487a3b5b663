package rcpostgres

// sizer chooses the number of records in a partition's next transaction. The zero value takes all.
type sizer struct {
	// suspects is the number of next records among which one has failed, or 0. If named is set, that is the last of them.
	suspects int
	named    bool
	// limit follows timeouts and deadlocks, or is 0.
	limit int
}

func (s *sizer) next(available int) int {
	n := available
	switch {
	case s.named:
		// The records before the named one are probably good, so one transaction replaces a search.
		n = min(n, s.suspects-1)
	case s.suspects > 0:
		n = min(n, s.suspects/2)
	}
	if s.limit > 0 {
		n = min(n, s.limit)
	}
	return max(1, n)
}

// failedAmong records that one of the next n records has failed.
func (s *sizer) failedAmong(n int) {
	s.suspects = n
	s.named = false
}

// failedAt records that Apply has named a record. It gets a transaction of its own, in case it has failed only beside the others.
func (s *sizer) failedAt(index int) {
	s.suspects = index + 1
	s.named = true
}

// overloaded records that n records may never fit one transaction.
func (s *sizer) overloaded(n int) { s.limit = max(1, n/2) }

// passed records that n records are stored. quick is set if twice as many would have been far from the timeout.
func (s *sizer) passed(n int, quick bool) {
	s.suspects = max(0, s.suspects-n)
	s.named = s.named && s.suspects > 0
	if quick && n >= s.limit {
		// Otherwise one timeout would slow the partition for good. A batch below the limit is no evidence for a larger
		// one.
		s.limit *= 2
	}
}
