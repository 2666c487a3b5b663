package rcconsumer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// want is how a partition finds the offset to fetch from.
type want struct {
	spec offsetSpec // where to start

	// outOfRange: a broker said that from is not in the log.
	outOfRange  bool
	from        int64
	consumed    time.Time // timestamp of the last record read in front of from; zero if none
	startOption bool      // from is the exact offset of a start option, and was never in range
	tries       int       // how often from turned out to be in the log after all

	// diverged: the leader knows nothing of epoch, that of the record in front
	// of from. That from lies within the bounds of its log means nothing then.
	diverged bool
	epoch    int32

	anew bool // the topic was created again; from is where its predecessor was left
}

// outOfRangeLocked stops fetching until the bounds of the log are known. What
// is buffered was read before and stays.
func (p *partition) outOfRangeLocked() {
	tries := 0
	if p.want.outOfRange && p.want.from == p.fetchOffset {
		tries = p.want.tries + 1
	}
	p.gen++
	p.phase = awaiting
	p.want = want{outOfRange: true, from: p.fetchOffset, consumed: p.readUpToLocked(), tries: tries}
	_, exact := p.start.exact()
	p.want.startOption = exact && !p.start.stored && !p.everFetched
	p.parked = time.Time{}
}

// readUpToLocked is the timestamp of the last record in front of the fetch
// offset, handed out or waiting; zero if nothing was read.
func (p *partition) readUpToLocked() time.Time {
	for _, q := range slices.Backward(p.queue) {
		if n := len(q.kept); n > 0 {
			return time.UnixMilli(q.kept[n-1].Batch.MaxTimestamp())
		}
		if n := len(q.decoded.records); n > 0 {
			return q.decoded.records[n-1].Timestamp
		}
	}
	return p.lastTime
}

// resetter finds fetch offsets, on a goroutine that lives as long as the
// consumer and one more for each leader that is being asked: a silent broker
// must hold up nobody else.
type resetter struct {
	c    *Consumer
	wake chan struct{} // capacity 1
}

func newResetter(c *Consumer) *resetter {
	return &resetter{c: c, wake: make(chan struct{}, 1)}
}

func (r *resetter) poke() {
	signal(r.wake)
}

func (r *resetter) run(ctx context.Context) {
	for ctx.Err() == nil {
		now := time.Now()
		jobs, next := r.due(now)
		for leader, led := range jobs {
			r.c.spawn(func(ctx context.Context) { r.resolve(ctx, leader, led) })
		}
		doubted, sooner := r.unvalidated(now)
		for leader, led := range doubted {
			r.c.spawn(func(ctx context.Context) { r.validate(ctx, leader, led) })
		}
		for leader, checks := range r.dueTailChecks() {
			r.c.spawn(func(ctx context.Context) { r.c.checkTails(ctx, leader, checks) })
		}
		sleep(ctx, min(next, sooner), r.wake)
	}
}

// job is one partition whose offset is being found.
type job struct {
	p           *partition
	gen         uint64
	want        want
	epoch       int32 // leader epoch of the last batch scanned
	leaderEpoch int32
	answers     [queries]listed
}

// due returns what can be asked now, by leader, and when there may be more.
func (r *resetter) due(now time.Time) (jobs map[int32][]*job, next time.Duration) {
	next = time.Hour
	jobs = make(map[int32][]*job)
	for _, p := range r.c.allPartitions() {
		p.mu.Lock()
		switch {
		case p.phase != awaiting || p.leader == noLeader || p.listing == p.leader:
		case p.parked.After(now):
			next = min(next, p.parked.Sub(now))
		default:
			if left := r.c.listing.left(p.leader, now); left > 0 {
				next = min(next, left)
				break
			}
			p.listing = p.leader
			jobs[p.leader] = append(jobs[p.leader], &job{p: p, gen: p.gen, want: p.want, epoch: p.fetchEpoch, leaderEpoch: p.leaderEpoch})
		}
		p.mu.Unlock()
	}
	return jobs, next
}

// resolve sends one ListOffsets request per kind of query. A job is applied as
// soon as it is complete, so a slow search by timestamp delays no other job.
func (r *resetter) resolve(ctx context.Context, leader int32, jobs []*job) {
	for q := range queries {
		r.c.list(ctx, leader, q, jobs)
		if ctx.Err() != nil {
			return
		}
		jobs = slices.DeleteFunc(jobs, func(j *job) bool {
			done := !j.asksAfter(&r.c.cfg, q)
			if done {
				r.apply(leader, j)
			}
			return done
		})
		r.poke() // for failed and outdated jobs
	}
}

// apply moves the partition, unless something newer has moved it meanwhile.
func (r *resetter) apply(leader int32, j *job) {
	p := j.p
	var n notices
	p.mu.Lock()
	if p.listing == leader {
		p.listing = noLeader
	}
	if p.gen == j.gen && p.phase == awaiting {
		p.resolvedLocked(j, &n)
	}
	n.ready = p.deliverableLocked()
	p.mu.Unlock()
	r.c.tell(p, &n)
	r.c.fetchNow(p)
}

// errNoCommittedOffset ends the reading of a partition that was to start at
// kgo.Offset.AtCommitted where there is none, as in kgo, until SetOffsets.
var errNoCommittedOffset = errors.New("partition has no prior committed offset")

// resolvedLocked acts on the answers of a job.
func (p *partition) resolvedLocked(j *job, n *notices) {
	if err := j.err(); err != nil {
		p.listFailedLocked(err, n)
		return
	}
	p.ails.list.ended()
	if spec := j.want.spec; !j.want.outOfRange && spec.at == atCommitted && !spec.byTime {
		err := fmt.Errorf("topic %s partition %d: %w", p.topic, p.id, errNoCommittedOffset)
		p.stopLocked(err)
		p.handOutLocked(err, n)
		return
	}
	if !j.want.outOfRange {
		to := j.place(j.want.spec)
		p.trouble.streak = 0
		p.seekLocked(to.offset, to.epoch)
		p.progress.begin(p.positionOffsetLocked())
		n.moved = true
		if j.want.anew {
			n.reset = &reset{from: j.want.from, to: to.offset}
		}
		return
	}
	p.resolveRangeLocked(j, n)
}
