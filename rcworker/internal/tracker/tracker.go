// Package tracker is the bookkeeping of a worker. It decides which record a handler gets next, how far
// a partition may be committed, and how much to poll. It does no I/O, reads no clock and takes no lock.
//
// The caller adds polled records with [Tracker.Add], and takes jobs with [Tracker.Start]. It ends each
// attempt with [Tracker.Finish], [Tracker.BackOff] or [Tracker.Fail].
//
// Only the order of polls counts. Offsets have gaps, and go back after a truncation.
package tracker

import (
	"hash/maphash"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Order says which jobs of a partition must not overlap or overtake each other.
type Order uint8

// The orders.
const (
	ByKey Order = iota // not for batches
	ByPartition
	Unordered
)

// Config holds the limits. All are positive.
type Config struct {
	Order                         Order
	Concurrency, BatchSize        int
	MaxUnfinished, MaxUncommitted Amount
	// MaxKeyQueue is how long the jobs of one key may be expected to take. A handover must wait for them.
	MaxKeyQueue time.Duration
}

// Key identifies a partition.
type Key struct {
	Topic     string
	Partition int32
}

// Tracker is not safe for concurrent use.
type Tracker struct {
	cfg   Config
	seed  maphash.Seed
	parts map[Key]*Partition
	// orphans holds the running jobs of removed partitions. They still block their keys, in case the
	// partition is assigned again.
	orphans map[Key][]*Job

	seq   uint64 // of the latest job
	ready readyQueue
	free  *Job // finished jobs for reuse, linked by next

	running int // jobs, including orphans
	// These three are sums over parts.
	unstarted        int64 // records before their first attempt
	unfinished, held Amount
	// acknowledged is the finished records that a mark covers, until Committed.
	acknowledged Amount
	// recordBytes is the mean size in the latest Add, or 0 before the first.
	recordBytes int64
	// jobTime is the moving average of first attempts that have succeeded.
	jobTime time.Duration

	marked []*Partition        // those whose mark TakeMarks has yet to return
	paused map[*Partition]bool // has no false entry
}

// Partition is one assignment of a partition.
type Partition struct {
	key Key
	// first and last delimit the unfinished jobs, in the order of polls.
	first, last *Job
	// unqueued is the first job that is in no key's queue, or nil. No later one is in a queue.
	unqueued *Job
	queues   map[uint64]keyQueue // by key; none is empty
	// No job above limit starts. It only falls, and is noLimit until the partition is stopped.
	limit   uint64
	removed bool

	running    int   // jobs
	unstarted  int64 // records before their first attempt
	waiting    int64 // those of them in the state waiting
	unfinished Amount
	// held adds the finished records that follow an unfinished one.
	held Amount

	mark    mark // it precedes first
	hasMark bool // the partition is in Tracker.marked
}

const noLimit = math.MaxUint64

// Key returns the partition's name.
func (p *Partition) Key() Key { return p.key }

// Stopped reports whether Stop, Abort, Fail or Remove has limited the partition's jobs.
func (p *Partition) Stopped() bool { return p.limit != noLimit }

// Drained reports whether no job of a stopped partition is running or will start.
func (p *Partition) Drained() bool {
	return p.removed || p.running == 0 && (p.first == nil || p.first.seq > p.limit)
}

// mark is the part of a record that a commit needs. The consumer recognizes the record's log by the
// address of topic, so that must be the record's own string.
type mark struct {
	topic  string
	offset int64
	epoch  int32
}

type jobState uint8

const (
	waiting jobState = iota // for an earlier job of its key, or to be queued
	ready                   // in Tracker.ready, unless the partition's limit excludes it
	running
	backingOff
	failed
)

// Job is a record, or a batch of consecutive ones. It is invalid after Finish.
type Job struct {
	// The caller may read these while the job is running:
	Records   []*kgo.Record
	Partition *Partition
	Offset    int64         // of the first record, which a handler may change
	Attempts  int           // including the current one
	StartedAt time.Duration // of the first attempt, on the caller's clock

	seq   uint64 // its place in the order of polls, from 1
	state jobState
	key   uint64 // a hash; keys that collide merely share an order
	size  Amount

	prev, next *Job // among the partition's unfinished jobs
	successor  *Job // the next job of its key
	nextReady  *Job

	// The finished records between this job and next need only these two:
	mark          mark // the last of them, or else the job's own last record
	finishedAfter Amount

	single [1]*kgo.Record // backs Records
}

// New returns a tracker without partitions.
func New(cfg Config) *Tracker {
	return &Tracker{
		cfg: cfg, seed: maphash.MakeSeed(), jobTime: cfg.MaxKeyQueue / initialKeyQueue,
		parts: make(map[Key]*Partition), orphans: make(map[Key][]*Job), paused: make(map[*Partition]bool),
	}
}

// Assign returns the partition, which it adds if necessary.
func (t *Tracker) Assign(k Key) *Partition {
	if p := t.parts[k]; p != nil {
		return p
	}
	p := &Partition{key: k, queues: make(map[uint64]keyQueue), limit: noLimit}
	for _, j := range t.orphans[k] {
		p.queues[j.key] = keyQueue{last: j, jobs: 1}
	}
	t.parts[k] = p
	return p
}

// Partition returns an assigned partition, or nil.
func (t *Tracker) Partition(k Key) *Partition { return t.parts[k] }

// Partitions returns the assigned partitions.
func (t *Tracker) Partitions() []*Partition { return slices.Collect(maps.Values(t.parts)) }

// Add appends polled records to an assigned partition.
func (t *Tracker) Add(p *Partition, records []*kgo.Record) {
	var added Amount
	for _, r := range records {
		size := sizeOf(r)
		added.add(size)
		j := p.last
		if j == nil || !t.extends(j, r) {
			j = t.appendJob(p, r)
		}
		j.Records = append(j.Records, r)
		j.size.add(size)
		j.mark = mark{r.Topic, r.Offset, r.LeaderEpoch}
		if j.state == waiting {
			p.waiting++
		}
	}
	p.unstarted += added.Records
	t.unstarted += added.Records
	p.unfinished.add(added)
	t.unfinished.add(added)
	p.held.add(added)
	t.held.add(added)
	if added.Records > 0 {
		t.recordBytes = added.Bytes/added.Records + 1
	}
}

// extends reports whether r can join the batch j, which is its partition's last job.
func (t *Tracker) extends(j *Job, r *kgo.Record) bool {
	return len(j.Records) < t.cfg.BatchSize && j.Attempts == 0 && j.finishedAfter.Records == 0 && r.Offset > j.mark.offset
}

// appendJob adds an empty job that is to begin with r.
func (t *Tracker) appendJob(p *Partition, r *kgo.Record) *Job {
	j := t.free
	if j == nil {
		j = new(Job)
	}
	t.free = j.next
	t.seq++
	*j = Job{Partition: p, Offset: r.Offset, seq: t.seq, prev: p.last}
	if t.cfg.BatchSize == 1 { // a batch handler may keep its slice
		j.Records = j.single[:0]
	}
	if p.last == nil {
		p.first = j
	} else {
		p.last.next = j
	}
	p.last = j

	if t.cfg.Order == ByKey {
		j.key = maphash.Bytes(t.seed, r.Key)
	}
	if p.unqueued == nil && !t.enqueue(j) {
		p.unqueued = j
	}
	return j
}

// Runnable reports whether Start may return a job.
func (t *Tracker) Runnable() bool { return t.ready.len() > 0 }

// Start returns the oldest job that may run, or nil. now is on any monotonic clock.
func (t *Tracker) Start(now time.Duration) *Job {
	j := t.ready.pop()
	for j != nil && j.seq > j.Partition.limit {
		j = t.ready.pop()
	}
	if j == nil {
		return nil
	}
	p := j.Partition
	j.state = running
	p.running++
	t.running++
	j.Attempts++
	if j.Attempts == 1 {
		j.StartedAt = now
		p.unstarted -= j.size.Records
		t.unstarted -= j.size.Records
	}
	return j
}

// Finish records that a running job has succeeded.
func (t *Tracker) Finish(j *Job, now time.Duration) {
	if !t.endAttempt(j) {
		return
	}
	if j.Attempts == 1 {
		t.jobTime += (min(now-j.StartedAt, t.cfg.MaxKeyQueue) - t.jobTime) / jobTimeSamples
	}
	p := j.Partition
	t.releaseKey(p, j)
	p.unfinished.sub(j.size)
	t.unfinished.sub(j.size)

	finished := j.size
	finished.add(j.finishedAfter)
	if j.prev != nil {
		j.prev.mark = j.mark
		j.prev.finishedAfter.add(finished)
		j.prev.next = j.next
	} else {
		t.acknowledge(p, j.mark, finished)
		p.first = j.next
	}
	if j.next != nil {
		j.next.prev = j.prev
	} else {
		p.last = j.prev
	}
	*j = Job{next: t.free}
	t.free = j
}

// acknowledge moves the mark over records that no unfinished one precedes.
func (t *Tracker) acknowledge(p *Partition, m mark, records Amount) {
	p.held.sub(records)
	t.held.sub(records)
	t.acknowledged.add(records)
	p.mark = m
	if !p.hasMark {
		p.hasMark = true
		t.marked = append(t.marked, p)
	}
}

// BackOff records that a running job has failed, and will run again after Retry. Its key waits meanwhile.
func (t *Tracker) BackOff(j *Job) {
	if !t.endAttempt(j) {
		return
	}
	j.state = backingOff
	if j.Partition.Stopped() {
		t.Stop(j.Partition)
	}
}

// Retry ends the backoff of a job.
func (t *Tracker) Retry(j *Job) {
	if j.state == backingOff {
		j.state = ready
		t.ready.push(j)
	}
}

// Fail records that a running job has failed for good. No commit can pass it, so its partition starts
// no later job.
func (t *Tracker) Fail(j *Job) {
	if !t.endAttempt(j) {
		return
	}
	j.state = failed
	j.Partition.limit = min(j.Partition.limit, j.seq-1)
}

// endAttempt returns false for an orphan, which it disposes of.
func (t *Tracker) endAttempt(j *Job) bool {
	t.running--
	p := j.Partition
	if !p.removed {
		p.running--
		return true
	}
	t.orphans[p.key] = slices.DeleteFunc(t.orphans[p.key], func(other *Job) bool { return other == j })
	if len(t.orphans[p.key]) == 0 {
		delete(t.orphans, p.key)
	}
	if current := t.parts[p.key]; current != nil {
		t.releaseKey(current, j)
	}
	return false
}

// Stop lets a partition finish only the jobs up to its last running or finished one. One commit then
// covers exactly the handled records.
func (*Tracker) Stop(p *Partition) {
	j := p.last
	for j != nil && j.state != running && j.finishedAfter.Records == 0 {
		j = j.prev
	}
	if j == nil {
		p.limit = 0
	} else {
		p.limit = min(p.limit, j.seq)
	}
}

// Abort lets a partition start no further job.
func (*Tracker) Abort(p *Partition) { p.limit = 0 }

// Remove forgets a partition, including a mark that was not taken. It reports whether the caller must
// resume the partition. A second call does nothing.
func (t *Tracker) Remove(p *Partition) (wasPaused bool) {
	if p.removed {
		return false
	}
	p.removed = true
	p.limit = 0
	delete(t.parts, p.key)
	t.unstarted -= p.unstarted
	t.unfinished.sub(p.unfinished)
	t.held.sub(p.held)
	for j := p.first; j != nil; j = j.next {
		if j.state == running {
			t.orphans[p.key] = append(t.orphans[p.key], j)
		}
	}
	for _, j := range t.orphans[p.key] {
		j.successor = nil
	}
	wasPaused = t.paused[p]
	delete(t.paused, p)
	return wasPaused
}

// TakeMarks returns, for each partition that has advanced since the previous call, the last record up
// to which all are finished. The records have only the fields that identify them.
func (t *Tracker) TakeMarks() (marks []*kgo.Record) {
	for _, p := range t.marked {
		p.hasMark = false
		if !p.removed {
			marks = append(marks, &kgo.Record{Topic: p.mark.topic, Partition: p.key.Partition, Offset: p.mark.offset, LeaderEpoch: p.mark.epoch})
		}
	}
	t.marked = nil
	return marks
}

// Attempt describes a job that has started and not finished.
type Attempt struct {
	Key
	Offset    int64
	Attempts  int
	StartedAt time.Duration
}

// Oldest returns, for each partition that has any, the unfinished job that was started first.
func (t *Tracker) Oldest() []Attempt {
	oldest := make(map[Key]Attempt)
	visit := func(j *Job) {
		k := j.Partition.key
		if other, ok := oldest[k]; j.Attempts > 0 && (!ok || j.StartedAt < other.StartedAt) {
			oldest[k] = Attempt{Key: k, Offset: j.Offset, Attempts: j.Attempts, StartedAt: j.StartedAt}
		}
	}
	for _, jobs := range t.orphans {
		for _, j := range jobs {
			visit(j)
		}
	}
	for _, p := range t.parts {
		for j := p.first; j != nil; j = j.next {
			visit(j)
		}
	}
	return slices.Collect(maps.Values(oldest))
}
