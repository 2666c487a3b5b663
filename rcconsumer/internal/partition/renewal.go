package partition

import "time"

// renewAfter is the age at which an owner repeats a commit. It is half of the shortest offsets.retention.minutes.
const renewAfter = 30 * time.Second

// renewalLocked returns the group's commit if that is due for a renewal. OffsetFetch does not show its age, so it is
// due until this assignment has committed.
func (p *State) renewalLocked() (Commit, bool) {
	g := &p.group
	switch {
	case g.stored.At.Offset < 0, time.Since(g.storedAt) < renewAfter, g.lost(), p.topicID.Suspect():
		return Commit{}, false
	case p.env.InSession && g.revoked(): // a transaction could overwrite the commit of the next owner
		return Commit{}, false
	}
	po := p.commitOfLocked(g.stored.At)
	po.Optional = true
	po.Renewal = new(g.stored.metadata)
	return po, true
}

// MayGetOutsideCommit reports whether the application has records beyond the group's commit, and has never committed one
// through the consumer. It may commit them at any moment in a transaction of another client, which a renewal could undo.
func (p *State) MayGetOutsideCommit(committed int64) bool {
	p.lockPassive()
	defer p.unlock()
	return !p.group.acknowledged && p.group.tracker.Uncommitted() && p.group.tracker.Returned().Offset > committed
}
