package partition

import (
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/stated"
)

// The coordinator usually knows how a transaction has ended whose marker it never wrote. So before a hold, the owner
// searches its history. Meanwhile the partition only backs off: polls get no error, and a loop that reads to the end
// does not give up. A result is an entry like those of an operator, and the batch is then fetched again.

// SearchPatience is how long a search delays the hold. It goes on afterwards, and can end the hold.
const SearchPatience = 30 * time.Second

var errSearchIsSlow = fmt.Errorf("its lookup has not ended within %v, and goes on", SearchPatience)

// Search is the lookup of one transaction. The partition's lock guards its private field.
type Search struct {
	markerwait.Undecidable
	Since   time.Time
	failure error // of the latest attempt
}

// searches holds those of a partition. The zero value has had none.
type searches struct {
	open  *Search // the latest, until it has an outcome
	found []stated.Outcome
}

// delaysHold reports whether the partition must wait for the search, in place of a hold.
func (s *Search) delaysHold() bool { return s.failure == nil && time.Since(s.Since) < SearchPatience }

// awaitSearchLocked begins the search for a batch if necessary, and reports whether the partition backs off for it.
func (p *State) awaitSearchLocked(u *markerwait.Undecidable) bool {
	if !u.NeverWritten {
		return false
	}
	s := p.searches.open
	if s == nil || s.Batch != u.Batch {
		s = &Search{Undecidable: *u, Since: time.Now()}
		p.searches.open = s
		p.events.Search = s
	}
	if !s.delaysHold() {
		return false
	}
	p.cursor.BackOff(s.Since.Add(SearchPatience))
	return true
}

// awaitedSearchLocked describes the batch at which the partition waits for a search.
func (p *State) awaitedSearchLocked() NoMarker {
	s := p.searches.open
	if s == nil || !s.delaysHold() || !p.cursor.BackoffUntil().Equal(s.Since.Add(SearchPatience)) { // a seek ends the backoff
		return NoMarker{}
	}
	return NoMarker{Since: s.Since, Offset: s.BaseOffset, ProducerID: s.ProducerID}
}

// Needs reports whether a search is still of use. If not, the next read of its batch begins another.
func (p *State) Needs(s *Search) bool {
	p.lockPassive()
	defer p.unlock()
	if p.searches.open == s && (p.closed || p.cursor.Decided() > s.Last) {
		p.searches.open = nil
	}
	return p.searches.open == s
}

// FailSearch applies an attempt without an outcome, which lets the hold begin.
func (p *State) FailSearch(s *Search, failure error) {
	p.lock()
	defer p.unlock()
	if p.searches.open == s {
		p.endBackoffLocked()
		s.failure = failure
	}
}

// EndSearch applies the outcome.
func (p *State) EndSearch(s *Search, committed bool) {
	p.lock()
	defer p.unlock()
	if p.searches.open != s || p.closed {
		return
	}
	p.endBackoffLocked()
	entry := stated.Outcome{Topic: p.topic, Partition: p.id, First: s.BaseOffset, Last: s.Last, ProducerID: s.ProducerID, Committed: committed}
	p.searches.open = nil
	p.searches.found = append(p.searches.found, entry)
	p.events.Found = &entry
	p.env.Totals.addFound(p.topic)
	if p.stoppedAtHoldLocked() {
		p.endHoldLocked()
	}
}

func (p *State) endBackoffLocked() {
	if !p.awaitedSearchLocked().Since.IsZero() {
		p.cursor.BackOff(time.Time{})
		p.events.FetchNow = true
	}
}

// entriesLocked returns the outcomes that an operator has stated, after those of searches that can still apply.
func (p *State) entriesLocked() []stated.Outcome {
	var found []stated.Outcome
	for _, entry := range p.searches.found {
		if entry.Last >= p.cursor.Decided() {
			found = append(found, entry)
		}
	}
	if len(found) == 0 {
		return p.env.Stated[p.Key()]
	}
	return append(found, p.env.Stated[p.Key()]...)
}

// onlyStated removes the outcomes of searches from a list.
func (s *searches) onlyStated(entries []stated.Outcome) []stated.Outcome {
	return slices.DeleteFunc(entries, func(entry stated.Outcome) bool { return slices.Contains(s.found, entry) })
}
