package partition

import "example.com/readcommitted/rcconsumer/internal/fetchsched"

// Beside a full buffer, a fetcher looks for live partitions every few milliseconds, and for outdated end offsets as often.
// With thousands of backlogs, locking each of them for that, or for each request, would take most of the CPU time. So a
// partition notes what such a search has found, where the next one can read it without the lock. Like parking,
// that lasts until the next transition.

// finding is a set of facts that cannot change without a transition.
type finding = uint32

const (
	foundOutOfLivePlans finding = 1 << iota
	foundLive
	foundBacklog
	foundPlainBacklog
	foundWatched // the latest request has it, and its end offsets are current
)

// noteSkipLocked follows an offer that a plan has declined.
func (p *State) noteSkipLocked(snap *fetchsched.Partition) {
	if snap.Waits || snap.Stalled { // a wait for a marker also changes with the time
		return
	}
	var found finding
	if snap.OutOfLivePlans() {
		found |= foundOutOfLivePlans
	}
	if snap.Live {
		found |= foundLive
	}
	if snap.Backlog {
		found |= foundBacklog
	}
	if snap.PlainBacklog() {
		found |= foundPlainBacklog
	}
	p.found.Store(found)
}

// staysOutOf reports whether an offer would skip the partition again. It then has that offer's effect on the plan.
func (p *State) staysOutOf(plan *fetchsched.Plan) bool {
	found := p.found.Load()
	skipped := found&foundOutOfLivePlans != 0 && plan.Scope().LiveOnly() || found&foundPlainBacklog != 0 && plan.Saturated()
	if !skipped || plan.LookAhead() {
		return false
	}
	plan.SkipAgain(found&foundLive != 0)
	return true
}

func (p *State) forgetFindingsLocked() {
	if p.found.Load() != 0 { // a store would slow each poll
		p.found.Store(0)
	}
}
