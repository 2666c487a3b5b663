package tracker

import (
	"slices"
	"time"
)

// This file slows a partition while most of its attempts fail.
//
// A job that backs off frees its handler. In an outage, the handlers would therefore fail the whole
// backlog at full speed, and use up the retries of every record. A braked partition instead runs only
// two kinds of job:
//
//   - The jobs that have a seat. There is one for each handler of the partition's share, and a job keeps
//     it until it finishes, as in a loop that retries in place.
//   - Probes, which get one attempt. They find the end of an outage without shortening a backoff, and
//     pass the jobs in the seats if those never succeed.

const (
	// brakeDebt is the debt at which the brake goes on. A success repays successCredit, so the debt grows
	// only if over two thirds of the attempts fail.
	brakeDebt     = 8
	successCredit = 2
	// timeoutDebt is for a failure that was slow, because each such attempt takes a handler from the others.
	timeoutDebt = brakeDebt / 2
	// topicOutage is the count in Tracker.brakesSinceSuccess from which a topic's other partitions begin
	// with the brake on. Each would otherwise get all idle handlers before its first failure.
	topicOutage = 2
	// probeInterval follows a probe that has failed.
	probeInterval = time.Second
	// recoveryTime is the time after a success at which the brake goes off, unless a first attempt fails.
	recoveryTime = 2 * TickInterval
)

// pass lets a job run while the brake is on.
type pass uint8

const (
	noPass pass = iota
	seat        // until the job finishes
	probe       // until its attempt ends
)

// brake belongs to a partition. The zero value is off.
type brake struct {
	on    bool
	since time.Duration // when it went on
	// debt is the recent failures, less the credit for successes. It is positive while the brake is on.
	// While that is off, retries and bad keys do not count: a few keys that always fail are no outage.
	debt int
	// releaseAt is never, unless a success has followed the latest failure of a first attempt.
	releaseAt time.Duration

	seated, probing int           // jobs with each pass
	probes          int           // that may start
	probeAt         time.Duration // when there is one more, if none is left

	// The jobs without a pass, oldest first. Both are empty while the brake is off, a seat is free or a
	// probe may start.
	fresh, retries []*Job
}

// mustHold reports whether a ready job of a partition that is not stopped needs a pass.
func (t *Tracker) mustHold(j *Job, now time.Duration) bool {
	p := j.Partition
	if len(t.brakesSinceSuccess) > 0 && !p.brake.on && t.brakesSinceSuccess[p.key.Topic] >= topicOutage {
		t.applyBrake(p, now)
	}
	return p.brake.on && j.pass == noPass
}

func (t *Tracker) applyBrake(p *Partition, now time.Duration) {
	b := &p.brake
	t.braked++
	b.on = true
	b.since = now
	b.debt = brakeDebt
	b.probes = 1
}

// seats returns each partition's share of the handlers.
func (t *Tracker) seats() int { return ceilDiv(t.cfg.Concurrency, max(1, len(t.parts))) }

func ceilDiv(a, b int) int { return (a + b - 1) / b }

// hold sets a ready job aside until it gets a pass.
func (t *Tracker) hold(j *Job) {
	b := &j.Partition.brake
	if j.Attempts == 0 {
		b.fresh = append(b.fresh, j)
	} else {
		b.retries = append(b.retries, j)
	}
	t.grantPasses(b)
}

// grantPasses gives seats to retries first, so that few jobs are failing. Probes go to fresh jobs first,
// which are likelier to succeed and have retries to spare.
func (t *Tracker) grantPasses(b *brake) {
	for len(b.fresh)+len(b.retries) > 0 {
		var j *Job
		switch {
		case b.seated < t.seats():
			j = shiftEither(&b.retries, &b.fresh)
			j.pass = seat
			b.seated++
		case b.probes > 0:
			j = shiftEither(&b.fresh, &b.retries)
			j.pass = probe
			b.probes--
			b.probing++
		default:
			return
		}
		t.ready.push(j)
	}
}

// shiftEither removes and returns the first job of preferred, or else of other.
func shiftEither(preferred, other *[]*Job) *Job {
	if len(*preferred) > 0 {
		return shift(preferred)
	}
	return shift(other)
}

func shift(jobs *[]*Job) *Job {
	j := (*jobs)[0]
	(*jobs)[0] = nil
	*jobs = (*jobs)[1:]
	return j
}

// offerSeat gives a free seat to a job that has failed, so that fresh ones do not join it once the
// brake goes on.
func (t *Tracker) offerSeat(j *Job) {
	if b := &j.Partition.brake; j.pass == noPass && b.seated < t.seats() {
		j.pass = seat
		b.seated++
	}
}

// vacate passes on the seat of a finished job.
func (t *Tracker) vacate(j *Job) {
	switch b := &j.Partition.brake; {
	case j.pass != seat:
	case j.successor != nil && j.successor.IsPart():
		j.successor.pass = seat
	default:
		b.seated--
		t.grantPasses(b)
	}
}

// updateBrake follows an attempt of j.
func (t *Tracker) updateBrake(j *Job, result Result, now time.Duration) {
	p := j.Partition
	b := &p.brake
	if j.pass == probe {
		j.pass = noPass
		b.probing--
		// Many failing partitions together send at most a probe for each handler.
		b.probeAt = now + probeInterval*time.Duration(max(1, t.braked/t.cfg.Concurrency))
		if result == Rejected { // it has shown nothing
			b.probes++
		}
	}
	switch {
	case result == Succeeded:
		b.recordSuccess(now)
	case result == Failed && !p.Stopped():
		t.recordFailure(j, now)
	}
	if b.debt == 0 {
		t.releaseBrake(p)
	}
	t.grantPasses(b)
}

func (b *brake) recordSuccess(now time.Duration) {
	b.debt = max(0, b.debt-successCredit)
	if b.on {
		b.probes += 2 // one occasional failure must not end the recovery
		b.releaseAt = min(b.releaseAt, now+recoveryTime)
	}
}

func (t *Tracker) recordFailure(j *Job, now time.Duration) {
	p := j.Partition
	b := &p.brake
	first := j.OwnAttempts() == 1 && !j.badKey
	if first {
		b.releaseAt = never
	}
	switch {
	case b.on:
		b.debt = min(b.debt+1, brakeDebt)
	case !first:
	case t.isTimeout(j, now):
		t.addDebt(p, timeoutDebt, brakeDebt, now)
	default: // quick failures overtake successes, so a few say little while many attempts are running
		t.addDebt(p, 1, max(brakeDebt, p.running/2), now)
	}
}

// addDebt turns the brake on if the debt reaches limit.
func (t *Tracker) addDebt(p *Partition, debt, limit int, now time.Duration) {
	p.brake.debt += debt
	if p.brake.debt >= limit {
		t.applyBrake(p, now)
		t.brakesSinceSuccess[p.key.Topic]++
	}
}

func (t *Tracker) tickBrake(p *Partition, now time.Duration) {
	b := &p.brake
	switch {
	case !b.on:
	case now >= b.releaseAt:
		t.releaseBrake(p)
	default:
		if b.probes+b.probing == 0 && now >= b.probeAt {
			b.probes = 1
		}
		t.grantPasses(b) // there are more seats after a revocation
	}
}

// releaseBrake turns the brake off. Jobs keep their passes.
func (t *Tracker) releaseBrake(p *Partition) {
	b := &p.brake
	if b.on {
		t.braked--
	}
	t.ready.pushAll(slices.Concat(b.retries, b.fresh))
	*b = brake{seated: b.seated, probing: b.probing}
}
