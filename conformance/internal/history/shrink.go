package history

// Shrink searches for a smaller plan that still fails. It removes faults,
// producers, transactions and writes, in that order, and then shortens pauses.
// It returns p if no smaller plan fails. To enforce a time limit, make fails
// return false once the limit expires.
func Shrink(p Plan, fails func(Plan) bool) Plan {
	if faultFree := p.withoutFaults(); faultFree.Hash() != p.Hash() && fails(faultFree) {
		p = faultFree
	}
	producers := make([]int, 0, len(p.Producers))
	for i, a := range p.Producers {
		if len(a.Txns) > 0 {
			producers = append(producers, i)
		}
	}
	keep := reduce(len(producers), func(keep []bool) bool { return fails(p.withProducers(producers, keep)) })
	p = p.withProducers(producers, keep)
	keep = reduce(p.Transactions(), func(keep []bool) bool { return fails(p.withTransactions(keep)) })
	p = p.withTransactions(keep)
	keep = reduce(p.writes(), func(keep []bool) bool { return fails(p.withWrites(keep)) })
	p = p.withWrites(keep)
	for p.hasPauses() {
		shorter := p.withPauses(func(w *Write) { w.Pause /= 8 })
		if !fails(shorter) {
			break
		}
		p = shorter
	}
	return p
}

// FailsAtLeast returns a predicate that calls run up to n times and reports whether r
// of the runs failed. Use it for timing-dependent failures.
func FailsAtLeast(r, n int, run func(Plan) bool) func(Plan) bool {
	return func(p Plan) bool {
		failed := 0
		for i := 0; i < n && failed < r && failed+n-i >= r; i++ {
			if run(p) {
				failed++
			}
		}
		return failed >= r
	}
}

// reduce minimizes a set of n elements by delta debugging: it removes ever
// smaller chunks as long as the remainder fails.
func reduce(n int, fails func(keep []bool) bool) []bool {
	keep := make([]bool, n)
	for i := range keep {
		keep[i] = true
	}
	for size := (n + 1) / 2; size > 0 && n > 1; size /= 2 {
		for from := 0; from < n; from += size {
			try := append([]bool{}, keep...)
			removed, left := 0, 0
			for i := range try {
				if i >= from && i < from+size && try[i] {
					try[i] = false
					removed++
				} else if try[i] {
					left++
				}
			}
			if removed > 0 && left > 0 && fails(try) {
				keep = try
			}
		}
	}
	return keep
}

func (p Plan) withoutFaults() Plan {
	return p.filter(func(_ int, t Txn) (Txn, bool) {
		t.Fault = NoFault
		t.On = 0
		t.Wait = 0
		return t, true
	})
}

func (p Plan) withProducers(producers []int, keep []bool) Plan {
	out := Plan{Partitions: p.Partitions, Producers: append([]Producer{}, p.Producers...)}
	for i, at := range producers {
		if !keep[i] {
			out.Producers[at].Txns = nil // keep the other producers' indexes
		}
	}
	return out
}

func (p Plan) withTransactions(keep []bool) Plan {
	return p.filter(func(n int, t Txn) (Txn, bool) { return t, keep[n] })
}

func (p Plan) writes() (n int) {
	for _, a := range p.Producers {
		for _, t := range a.Txns {
			n += len(t.Writes)
		}
	}
	return n
}

func (p Plan) withWrites(keep []bool) Plan {
	at := 0
	return p.filter(func(_ int, t Txn) (Txn, bool) {
		var writes []Write
		for _, w := range t.Writes {
			if keep[at] {
				writes = append(writes, w)
			}
			at++
		}
		t.Writes = writes
		return t, len(writes) > 0
	})
}

func (p Plan) hasPauses() bool {
	for _, a := range p.Producers {
		for _, t := range a.Txns {
			for _, w := range t.Writes {
				if w.Pause > 0 {
					return true
				}
			}
		}
	}
	return false
}

func (p Plan) withPauses(change func(*Write)) Plan {
	return p.filter(func(_ int, t Txn) (Txn, bool) {
		writes := append([]Write{}, t.Writes...)
		for i := range writes {
			change(&writes[i])
		}
		t.Writes = writes
		return t, true
	})
}

// filter returns a plan with the transactions that pick keeps and possibly
// modifies. n is the transaction's index in the whole plan.
func (p Plan) filter(pick func(n int, t Txn) (Txn, bool)) Plan {
	out := Plan{Partitions: p.Partitions}
	n := 0
	for _, a := range p.Producers {
		b := Producer{OldProtocol: a.OldProtocol}
		for _, t := range a.Txns {
			if changed, ok := pick(n, t); ok {
				b.Txns = append(b.Txns, changed)
			}
			n++
		}
		out.Producers = append(out.Producers, b)
	}
	return out
}
