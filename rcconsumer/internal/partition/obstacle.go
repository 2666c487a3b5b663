package partition

import (
	"time"

	"example.com/readcommitted/rcconsumer/internal/cursor"
	"example.com/readcommitted/rcconsumer/internal/waitroom"
)

// obstacle is the reason why a partition may not be fetched. A partition without one is offered to each request of its
// broker, or to read-ahead. Package fetchsched then decides when that request goes, and applies backoffs and the back pressure.
type obstacle uint8

const (
	noObstacle obstacle = iota

	// These two are the partition's own.
	noValidOffset // it is stopped, or its offset needs a lookup or a check
	pausedByUser

	// These three are for the sake of other partitions' waits for markers.
	awaitsTurn   // other waits have the room
	awaitsMemory // its turn is due, but polls or an earlier wait must first free the room for its next response
	notBegun     // it has had no records yet, and a wait needs the whole link for a starving application
)

func (o obstacle) isOwn() bool { return o == noValidOffset || o == pausedByUser }

func (o obstacle) isForOthers() bool { return o != noObstacle && !o.isOwn() }

// obstacleLocked says whether the partition may be fetched, and why not.
func (p *State) obstacleLocked(now time.Time) obstacle {
	turn := &p.wait.turn
	switch {
	case !p.hasValidOffsetLocked():
		return noValidOffset
	case p.Paused() && !p.isBriefPauseLocked(now):
		return pausedByUser

	case !turn.queued:
		// Hundreds of backlogs that have yet to begin would take the link from the one wait that is to end. A partition
		// that has been at its end is no such backlog: the application has sought back, and expects those records.
		if p.env.Starving.Load() && p.stats.FetchedBytes == 0 && !turn.wasAtEnd && !p.liveLocked() {
			return notBegun
		}
		return noObstacle
	case turn.grant.Turn, p.demandLocked() == waitroom.None: // in the second case, the wait has ended since the grant
		return noObstacle
	case p.failures.fetch.Active(), p.fetcherFailsLocked():
		// A failing partition claims no turn, and only a request can end its failure.
		return noObstacle
	case turn.grant.Postponed:
		return awaitsMemory
	default:
		return awaitsTurn
	}
}

func (p *State) hasValidOffsetLocked() bool {
	// In a truncated or recreated log, a Fetch at the old offset may succeed, and skip the new records below it.
	return p.cursor.State() == cursor.Fetching && !p.mustValidateLocked() && !p.topicID.BlocksFetch()
}

// briefPause is how long a paused partition stays in requests. A program that pauses around each call of
// its handler would otherwise leave no time to fetch.
const briefPause = 500 * time.Millisecond

// isBriefPauseLocked reports whether a paused partition is still fetched. Paused records must not be evicted to fetch
// others that are paused. So a backlog needs ample memory, and after an eviction a live partition does too.
func (p *State) isBriefPauseLocked(now time.Time) bool {
	return now.Sub(p.pausedAt) < briefPause && ((p.liveLocked() && p.env.Limits.Share() == 0) || p.env.Budget.Ample())
}
