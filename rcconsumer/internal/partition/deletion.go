package partition

// The topics of a pattern come and go, and a name may return. That loses nothing if the old topic was
// finished, and the new one is read from its start. This file has a partition's evidence for that.

// ReadsReturningTopics reports whether the subscription is a pattern that reads all of a recreated topic.
func (c *Config) ReadsReturningTopics() bool {
	return c.Regex && !c.ResetPolicy.NoReset && c.Restart.IsLogStart()
}

// Progress says how much of a partition the application has had, by the last known end offsets.
type Progress uint8

const (
	// NotStarted means that the position or the end offset is unknown.
	NotStarted Progress = iota
	// Unread means that polls have not reached the end offset.
	Unread
	// InDoubt means that they have, but that records may be unhandled all the same.
	InDoubt
	// Finished means that nothing is left.
	Finished
)

// Remainder describes what the deletion of the topic takes from a partition.
type Remainder struct {
	Position     Position
	Progress     Progress
	TopicMissing bool // in the latest Metadata response
}

// EndedCleanly reports whether the consumer has seen the deletion of a finished partition. If it sees only
// a new ID, it may have been cut off meanwhile, or have moved to another cluster.
func (r Remainder) EndedCleanly() bool { return r.TopicMissing && r.Progress == Finished }

// ObserveMissingTopic records that a Metadata response does not know the topic.
func (p *State) ObserveMissingTopic() {
	p.lockPassive()
	defer p.unlock()
	p.topicMissing = true
}

// Remainder is also valid for a revoked partition.
func (p *State) Remainder() Remainder {
	p.lockPassive()
	defer p.unlock()
	return p.remainderLocked()
}

func (p *State) remainderLocked() Remainder {
	r := Remainder{Position: p.positionLocked(), TopicMissing: p.topicMissing}
	switch {
	case r.Position.Next < 0 || r.Position.end() < 0:
		r.Progress = NotStarted
	case r.Position.ReadableLag() > 0:
		r.Progress = Unread
	case p.group.lost(): // the member may have been cut off, so its end offsets are old
		r.Progress = InDoubt
	case p.mayDropPolledLocked():
		r.Progress = InDoubt
	default:
		r.Progress = Finished
	}
	return r
}

// mayDropPolledLocked reports whether the application may leave returned records to the partition's next
// owner. A worker drops its unmarked records at a revocation, and a session aborts.
func (p *State) mayDropPolledLocked() bool {
	if !p.env.CommitsMarks && !p.env.InSession {
		return false
	}
	acknowledged := max(p.pos.Committed, p.polled.first)
	if mark, ok := p.group.tracker.Mark(); ok && !p.env.InSession {
		acknowledged = max(acknowledged, mark.Offset)
	}
	return acknowledged < p.polled.end
}
