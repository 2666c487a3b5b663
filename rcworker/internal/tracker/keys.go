package tracker

import "time"

// This file orders the jobs of a key.
//
// A partition's jobs enter the queues of their keys in the order of polls. If one finds its queue full,
// all later ones wait too, because a handover would have to finish that queue once a later job has started.

// keyQueue holds unfinished jobs, linked by successor. Only the first may run; it may be an orphan.
type keyQueue struct {
	last *Job
	jobs int
}

const (
	// initialKeyQueue is the most jobs in a queue before any has finished.
	initialKeyQueue = 16
	jobTimeSamples  = 16
)

// enqueue adds a waiting job to the queue of its key, unless that is full.
func (t *Tracker) enqueue(j *Job) bool {
	if t.cfg.Order == Unordered {
		t.makeReady(j)
		return true
	}
	queues := j.Partition.queues
	switch q := queues[j.key]; {
	case q.jobs == 0:
		queues[j.key] = keyQueue{last: j, jobs: 1}
		t.makeReady(j)
	case time.Duration(q.jobs)*t.jobTime < t.cfg.MaxKeyQueue:
		q.last.successor = j
		queues[j.key] = keyQueue{last: j, jobs: q.jobs + 1}
	default:
		return false
	}
	return true
}

// releaseKey takes j, which has ended, from its queue in p.
func (t *Tracker) releaseKey(p *Partition, j *Job) {
	if j.successor == nil {
		delete(p.queues, j.key)
	} else {
		q := p.queues[j.key]
		q.jobs--
		p.queues[j.key] = q
		t.makeReady(j.successor)
	}
	for p.unqueued != nil && t.enqueue(p.unqueued) {
		p.unqueued = p.unqueued.next
	}
}

func (t *Tracker) makeReady(j *Job) {
	j.Partition.waiting -= j.size.Records
	j.state = ready
	t.ready.push(j)
}
