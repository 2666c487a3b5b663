package partition

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/stated"
	"example.com/readcommitted/rcconsumer/internal/cursor"
)

// Returning a batch whose marker is missing could leak aborted records, and dropping it could lose committed ones. So
// its partition is held there, until a search or an operator supplies the outcome. There are two kinds of hold:
//
//   - The log shows that the transaction has ended. The partition stops, and a poll returns an error.
//   - Under RequireMarkers, the log ends without the marker. It may still come, so the partition keeps looking, and
//     polls get no error.
//
// A program may ignore errors, so both are also logged.

const (
	kindUndecidable = "undecidable"
	// noMarkerAfter is how long the log must end without a marker for that to be a hold.
	noMarkerAfter = 2 * time.Second
	// holdReportInterval is the time between two reports of one hold.
	holdReportInterval = time.Minute
	// holdCheckInterval is the time between two checks that the held records still exist.
	holdCheckInterval = 10 * time.Second
)

// NeedsMarkers is a part of each message about a marker that may have been removed. Some brokers remove all markers by design.
const NeedsMarkers = "RequireMarkers needs a broker that keeps markers (docs/brokers.md#markers shows how to check that)"

// holdState is what a partition keeps of its holds.
type holdState struct {
	// stop is the error of the latest stop at a missing marker. That hold lasts while failures.stopped has it.
	stop error
	// checkedAt is when that stop began, or had its latest HoldCheck.
	checkedAt time.Time
	// noMarkerSince is when the latest wait without a limit first reached the end of the log.
	noMarkerSince time.Time
	// The latest report:
	reportedAt     time.Time
	reportedOffset int64
}

// NoMarker describes a batch whose marker is not in the log.
type NoMarker struct {
	Since              time.Time // zero if there is none
	Offset, ProducerID int64
}

// missingMarkerLocked returns the batch for which the latest look-ahead has found no marker.
func (p *State) missingMarkerLocked() NoMarker {
	if w := p.cursor.Wait(); w != nil {
		if head, missing := w.Missing(p.cursor.Decided()); missing {
			return NoMarker{Since: p.hold.noMarkerSince, Offset: head.BaseOffset, ProducerID: head.ProducerID}
		}
	}
	return NoMarker{}
}

// noMarkerLocked is like missingMarkerLocked, once that is a hold. A partition that is not fetched cannot tell.
func (p *State) noMarkerLocked() NoMarker {
	m := p.missingMarkerLocked()
	if m.Since.IsZero() || time.Since(m.Since) < noMarkerAfter || p.cursor.State() != cursor.Fetching || p.Paused() {
		return NoMarker{}
	}
	return m
}

// stopAtMissingMarkerLocked holds the partition after the decided batches of a scan.
func (p *State) stopAtMissingMarkerLocked(res *pass.Result) {
	anomalies := p.events.Scan.Anomalies
	if p.stopAtAnomalyLocked(res.Next, anomalies[len(anomalies)-1]) {
		p.hold.stop = p.failures.stopped.Load().Err
		p.hold.checkedAt = time.Now()
		p.reportHoldLocked()
		p.startTicksLocked()
	}
	p.cursor.ForgetOutcomes() // a seek may follow a repair
}

func (p *State) stoppedAtHoldLocked() bool {
	stop := p.hold.stop
	return stop != nil && stop == p.failures.stopped.Load().Err && !p.closed && !p.group.revoked() //nolint:errorlint // the same stop
}

// endHoldLocked fetches again from the position. An error that no poll has returned yet is dropped.
func (p *State) endHoldLocked() {
	p.failures.stopped.Reset()
	p.cursor.SeekTo(p.dropUnreadLocked())
	p.cursor.RequireValidation() // the leader may have changed during the stop
	p.events.Reroute = true
	p.events.LookupDue = true
	p.events.FetchNow = true
}

// HoldCheck asks a leader for the log start offset of a stopped partition, which gets no Fetch response that has it.
type HoldCheck struct{ Leader, LeaderEpoch int32 }

func (p *State) requestHoldCheckLocked() {
	if p.stoppedAtHoldLocked() && p.leader != NoLeader && time.Since(p.hold.checkedAt) >= holdCheckInterval {
		p.hold.checkedAt = time.Now()
		p.events.HoldCheck = &HoldCheck{p.leader, p.leaderEpoch}
	}
}

// ApplyHoldCheck ends a hold whose records are gone. The next Fetch is then out of range, which reports the loss.
func (p *State) ApplyHoldCheck(logStart int64) {
	p.lock()
	defer p.unlock()
	// The buffered records before the hold could not be fetched again.
	if at, _ := p.cursor.Limit(); p.stoppedAtHoldLocked() && at <= p.pos.Next && at < logStart {
		p.endHoldLocked()
	}
}

// holdLocked returns the error of the current hold, or nil, and the position that it will not pass.
func (p *State) holdLocked() (at int64, err error) {
	if p.closed || p.group.revoked() {
		return 0, nil
	}
	if p.stoppedAtHoldLocked() {
		at, _ = p.cursor.Limit()
		return at, p.hold.stop
	}

	m := p.noMarkerLocked()
	if m.Since.IsZero() {
		return 0, nil
	}
	u := markerwait.Undecidable{Reason: "the log ends without that marker, although the batch is below the last stable offset"}
	u.BaseOffset = m.Offset
	u.ProducerID = m.ProducerID
	return p.cursor.Decided(), p.env.Errors.Anomaly(p.undecidableAnomalyLocked(&u, p.sourceLocked()))
}

// reachedHoldLocked returns the error of a hold before which polls have returned all records, or nil.
func (p *State) reachedHoldLocked() error {
	if at, err := p.holdLocked(); p.pos.Next >= at {
		return err
	}
	return nil
}

// reportHoldLocked sets Events.Hold if that is due. It returns false if there is no hold, and none can begin without
// a response.
func (p *State) reportHoldLocked() (again bool) {
	at, err := p.holdLocked()
	if err == nil {
		return !p.closed && !p.missingMarkerLocked().Since.IsZero()
	}
	if at != p.hold.reportedOffset || time.Since(p.hold.reportedAt) >= holdReportInterval {
		p.hold.reportedOffset = at
		p.hold.reportedAt = time.Now()
		p.events.Hold = p.withLatestFailureLocked(err)
		p.events.Moved = true // a loop that reads to the end must look at the position again
	}
	return true
}

// withLatestFailureLocked adds why a search has failed, if that has changed since the hold began.
func (p *State) withLatestFailureLocked(hold error) error {
	if s := p.searches.open; s != nil && s.failure != nil && !strings.Contains(hold.Error(), s.failure.Error()) {
		return fmt.Errorf("%w; the latest lookup: %s", hold, s.failure.Error())
	}
	return hold
}

// undecidableAnomalyLocked describes a hold, with its likely cause and the way past it.
func (p *State) undecidableAnomalyLocked(u *markerwait.Undecidable, broker int32) Anomaly {
	// A marker that was removed has left a gap, and another replica may still have it.
	cause := fmt.Sprintf("the replica on broker %d may have lost the marker, so first run \"rcc check audit %s --replicas\", "+
		"and repair it if another is intact; %s; otherwise", broker, p.topic, NeedsMarkers)
	if u.NeverWritten {
		cause = fmt.Sprintf("the usual causes are an unclean leader election, and on Kafka 4.3.0 to 4.4.0 a restart of the partition's only replica (KAFKA-20734); "+
			"this consumer could not find the outcome (%v), so", cmp.Or(p.searches.open.failure, errSearchIsSlow))
	}
	trust := "TrustAbortedList"
	if p.env.RequireMarkers {
		trust += " in place of RequireMarkers"
	}
	detail := fmt.Sprintf("%s; %s run \"rcc count %s/%d\" to find the outcome, and restart with it in %s (docs/kafka-faults.md#get-past-it); "+
		"on a test cluster, %s skips this check", u.Reason, cause, p.topic, p.id, stated.Variable, trust)
	return Anomaly{Kind: kindUndecidable, Topic: p.topic, Partition: p.id, Offset: u.BaseOffset, ProducerID: u.ProducerID, Detail: detail}
}
