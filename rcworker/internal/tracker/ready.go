package tracker

import (
	"cmp"
	"slices"
)

// readyQueue returns jobs in the order of polls. A job that has waited for its key thus precedes newer
// ones, so a busy key runs at its handler's pace, and still starves no other. The zero value is empty.
type readyQueue struct {
	// Jobs that were pushed in order, oldest first, linked by nextReady:
	first, last *Job
	fresh       int
	// late holds the others, newest first.
	late []*Job
}

func (q *readyQueue) len() int { return q.fresh + len(q.late) }

func (q *readyQueue) push(j *Job) {
	switch {
	case q.first == nil:
		q.first = j
	case q.last.seq < j.seq:
		q.last.nextReady = j
	default:
		i, _ := slices.BinarySearchFunc(q.late, j.seq, func(other *Job, seq uint64) int { return cmp.Compare(seq, other.seq) })
		q.late = slices.Insert(q.late, i, j)
		return
	}
	q.last = j
	q.fresh++
}

// pushAll is quickest for jobs that are in the order of polls.
func (q *readyQueue) pushAll(jobs []*Job) {
	for _, j := range slices.Backward(jobs) {
		q.push(j)
	}
}

// pop removes and returns the oldest job, or nil.
func (q *readyQueue) pop() *Job {
	if n := len(q.late); n > 0 && (q.first == nil || q.late[n-1].seq < q.first.seq) {
		j := q.late[n-1]
		q.late = slices.Delete(q.late, n-1, n)
		return j
	}
	j := q.first
	if j != nil {
		q.first = j.nextReady
		j.nextReady = nil
		q.fresh--
	}
	return j
}

// makeReadyAgain moves a partition's jobs from a list to the ready queue, and returns the others.
func (t *Tracker) makeReadyAgain(jobs []*Job, p *Partition) []*Job {
	ofPartition := func(j *Job) bool { return j.Partition == p }
	for _, j := range jobs {
		if ofPartition(j) {
			t.ready.push(j)
		}
	}
	return slices.DeleteFunc(jobs, ofPartition)
}
