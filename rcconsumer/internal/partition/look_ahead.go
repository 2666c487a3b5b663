package partition

import (
	"errors"
	"fmt"
	"os"
	"time"

	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/monitor"
)

// A look-ahead reads beyond the LSO, at read_uncommitted, for a marker. It can fail where an ordinary request would
// not: a gateway may refuse or rewrite it, a new leader or a follower can lag, and only it reaches the newest batches.
// The marker comes below the LSO in the end. So after a failure the partition goes on at read_committed, and polls
// get no error.

// lookAheadPatience is how long a batch waits at read_committed first, if transactions are short. Kafka Streams
// commits every 100 ms.
const lookAheadPatience = 200 * time.Millisecond

// patienceLocked returns markerwait.Conditions.Patience. If the LSO seldom moves, waiting for it would only add a delay.
func (p *State) patienceLocked() time.Duration {
	if p.wait.lsoMovesOften {
		return lookAheadPatience
	}
	return 0
}

// MarkerAccess says how a broker serves markers. The zero value is Apache Kafka's way.
type MarkerAccess struct {
	// Hidden is set if it does not write them as Kafka does, and so may hide or remove them by design.
	Hidden bool
	// Refusal is active while a policy forbids look-aheads.
	Refusal monitor.Streak
}

var errEmptyLookAhead = errors.New("the response has no records below the high watermark")

// lookAheadFailures describes the failed look-aheads since the last that has brought records.
type lookAheadFailures struct {
	streak  monitor.Streak
	count   int
	retryAt time.Time
}

func (p *State) markerAccessLocked() MarkerAccess {
	if p.fetcher == nil {
		return MarkerAccess{}
	}
	return p.fetcher.MarkerAccess()
}

// mayLookAheadLocked is false for a while after a failure.
func (p *State) mayLookAheadLocked(access MarkerAccess) bool {
	f := p.wait.failures
	return !access.Refusal.Active() && (f == nil || !time.Now().Before(f.retryAt))
}

// failLookAheadLocked returns the partition to read_committed.
func (p *State) failLookAheadLocked(cause error) {
	if p.wait.failures == nil {
		p.wait.failures = new(lookAheadFailures)
	}
	f, now := p.wait.failures, time.Now()
	err := fmt.Errorf("topic %s partition %d: fetch at read_uncommitted for a transaction marker: %w", p.topic, p.id, cause)
	f.streak.Fail(err, now)
	f.count++
	f.retryAt = now.Add(fetchsched.StuckBackoff(f.count))
	if errors.Is(cause, os.ErrDeadlineExceeded) {
		// The time of a request that hangs does not count, so the wait must reach its limit before the next.
		f.retryAt = now.Add(2 * markerwait.MaxTime)
	}
	if p.retry.logLimiter.Allow(err, now) {
		p.events.Err = err
	}
	p.settleLocked()
}

// lookAheadFailureLocked returns the failure that keeps a wait without a limit from its marker, if any.
func (p *State) lookAheadFailureLocked() monitor.Streak {
	switch w := p.cursor.Wait(); {
	case !w.Pending(), w.Limited(), p.cursor.ExpectsData(p.pos.LastStableOffset):
		return monitor.Streak{}
	case p.wait.failures != nil:
		return p.wait.failures.streak
	default:
		return p.markerAccessLocked().Refusal
	}
}

// handleEmptyLookAheadLocked is handleEmptyLocked for a look-ahead.
func (p *State) handleEmptyLookAheadLocked(pr *Response) (served bool) {
	switch belowEnd := pr.Target.Offset < pr.Part.HighWatermark; {
	case belowEnd && !pr.First && pr.TotalBytes > 0: // others may have filled the response
		return false
	case belowEnd && pr.Throttled: // the marker may be among the withheld records
		p.cursor.OnThrottled(pr.Received)
		p.backOffAtOffsetLocked() // the fetcher does not pace look-aheads
	case belowEnd && p.cursor.Wait().Limited():
		p.failLookAheadLocked(errEmptyLookAhead)
	default:
		p.reachEndLocked(pr)
	}
	return true
}

// FailUncommitted follows a look-ahead or a peek that has failed as a whole.
func (p *State) FailUncommitted(target *Target, err error) {
	p.lock()
	defer p.unlock()
	switch {
	case !target.looksAhead:
		p.cursor.OnPeek(-1)
		p.failures.fetch.Fail(err, time.Now()) // the other requests may succeed
	case p.cursor.Gen() == target.gen:
		p.failLookAheadLocked(err)
	}
}
