package segment

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// maxHiddenRanges limits the ranges of offsets that the text of a problem lists.
const maxHiddenRanges = 5

// wrongEntries sums up the entries of one .txnindex that differ from the log, but
// still filter their own transactions correctly.
//
// A broker searches the index for the aborted transactions below an upper bound, and stops
// after the first entry whose LSO reaches that bound. An LSO that is too high therefore
// hides the later entries of transactions that begin below it.
//
// Source: LocalLog.addAbortedTransactions, TransactionIndex.collectAbortedTxns.
type wrongEntries struct {
	segment *logSegment
	limit   int64 // of the segment's offsets; a search from there on does not read its index

	count   int
	example *Problem // the first entry that hides a transaction, or else the first one

	// highest is the entry so far with the highest LSO that is too high. It stops the searches
	// whose upper bound is at most reach, which is at most limit.
	highest           *Problem
	highestLSO, reach int64

	hidden      int           // aborted transactions
	ranges      []string      // of the first maxHiddenRanges
	all         []HiddenRange // only for Verify, so that a read needs no memory for them
	first, last int64         // of all hidden offsets
	mayHide     bool          // a transaction without an outcome begins below reach
	beyondEnd   bool          // reach is above the log end offset, as after a truncation
}

// addWrongEntry counts an entry of the current segment. lso is the recomputed one.
func (c *indexCheck) addWrongEntry(e IndexEntry, p *Problem, lso int64) {
	if len(c.wrong) == 0 || c.wrong[len(c.wrong)-1].segment != c.segment {
		c.wrong = append(c.wrong, &wrongEntries{segment: c.segment, limit: c.limit, example: p})
	}
	w := c.wrong[len(c.wrong)-1]
	w.count++
	if e.LastStableOffset > max(lso, w.highestLSO) {
		w.highest = p
		w.highestLSO = e.LastStableOffset
		w.reach = min(w.limit, c.scan.searchBound(e.LastStableOffset))
	}
}

// checkHidden takes a transaction before its own entry is added.
func (c *indexCheck) checkHidden(t *Transaction) {
	if t.Outcome == Committed || t.Records == 0 {
		return
	}
	first := max(t.firstSeen, c.scan.StartOffset)
	for _, w := range slices.Backward(c.wrong) {
		switch {
		case first >= w.limit:
			return
		case first >= w.reach:
		case t.Outcome == Aborted:
			last := min(t.LastOffset, w.reach-1)
			w.hide(first, last)
			if c.strict {
				w.all = append(w.all, HiddenRange{t.ProducerID, first, last})
			}
		default:
			w.mayHide = true
		}
	}
}

func (w *wrongEntries) hide(first, last int64) {
	if w.hidden == 0 {
		w.example = w.highest
		w.first = first
	}
	w.hidden++
	w.first = min(w.first, first)
	w.last = max(w.last, last)
	switch {
	case len(w.ranges) == maxHiddenRanges:
	case first == last:
		w.ranges = append(w.ranges, fmt.Sprint(first))
	default:
		w.ranges = append(w.ranges, fmt.Sprintf("%d to %d", first, last))
	}
}

// finish reports one problem for each segment. That waits for the end of the log, because
// a hidden transaction can end in any later segment.
func (c *indexCheck) finish() {
	if c == nil {
		return
	}
	for _, w := range c.wrong {
		p := *w.example
		if w.count > 1 {
			p.Reason = fmt.Sprintf("%d entries are wrong; for example, %s", w.count, p.Reason)
		}
		w.beyondEnd = w.reach > c.scan.reader.next
		p.Corrupt = w.hidden > 0
		p.Effect = w.effect()
		if p.Corrupt || w.beyondEnd {
			p.Repair = w.repair(c.scan.lostBatches)
		}
		p.Index.Hidden = w.all
		if !p.Corrupt && !w.beyondEnd && !w.mayHide {
			p.Index = nil
		}
		c.report(&p)
	}
}

func (w *wrongEntries) effect() string {
	switch {
	case w.hidden == 0 && w.beyondEnd:
		return fmt.Sprintf("none so far, but new aborted transactions below offset %d will be hidden", w.reach)
	case w.hidden == 0 && w.mayHide:
		return "none so far, but a transaction without a marker will be hidden if it aborts; verify again when it has ended"
	case w.hidden == 0:
		return "none; no aborted transaction is hidden"
	}
	offsets := strings.Join(w.ranges, ", ")
	if w.hidden > len(w.ranges) {
		offsets += fmt.Sprintf(" and others, in %d transactions from offset %d to %d", w.hidden, w.first, w.last)
	}
	return "later entries are hidden, so consumers may receive aborted records at offsets " + offsets
}

// repair relies on the broker, which rebuilds all indexes of a segment that has no .index.
func (w *wrongEntries) repair(lostBatches bool) string {
	const page = "; see docs/kafka-faults.md#omitted-transactions"
	if lostBatches {
		return "delete no index: this log has corrupt or unreadable batches, and a broker that rebuilds an index cuts the segment at such a batch" + page
	}
	stem, _, _ := strings.Cut(filepath.Base(w.segment.log.path), ".")
	return "on one replica at a time, stop the broker cleanly, delete " + stem + ".index, and start it; never delete the .txnindex alone" + page
}
