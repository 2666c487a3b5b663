package tracker

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

const callTimeout = 5 * time.Second

// driver drives a tracker step by step, on a clock that only pass moves.
type driver struct {
	*Tracker
	t       *testing.T
	now     time.Duration
	offsets map[*Partition]int64
}

// newDriver has learned that a job takes 50 ms.
func newDriver(t *testing.T, cfg Config) *driver {
	cfg.BatchSize = max(1, cfg.BatchSize)
	cfg.MaxKeyQueue = 10 * time.Second
	if cfg.MaxUnfinished == (Amount{}) {
		cfg.MaxUnfinished = Amount{1 << 15, 64 << 20}
	}
	if cfg.MaxUncommitted == (Amount{}) {
		cfg.MaxUncommitted = Amount{1 << 18, 512 << 20}
	}
	d := &driver{Tracker: New(cfg), t: t, offsets: make(map[*Partition]int64)}
	for range 100 {
		d.jobTime.Add(50*time.Millisecond, 0)
	}
	return d
}

func (d *driver) topic(name string, partitions int32) (all []*Partition) {
	for id := range partitions {
		all = append(all, d.Assign(Key{name, id}))
	}
	return all
}

func (d *driver) addKeys(p *Partition, keys ...string) {
	var records []*kgo.Record
	for _, key := range keys {
		records = append(records, &kgo.Record{Topic: p.key.Topic, Offset: d.offsets[p], Key: []byte(key)})
		d.offsets[p]++
	}
	d.Add(p, records, nil, d.now)
}

// add adds records with keys of their own.
func (d *driver) add(p *Partition, n int) {
	for range n {
		d.addKeys(p, fmt.Sprint(d.offsets[p]))
	}
}

// start starts up to n calls of one job each.
func (d *driver) start(n int) (jobs []*Job) {
	for len(jobs) < n {
		call := d.Start(nil, d.now)
		if len(call) == 0 {
			break
		}
		jobs = append(jobs, call[0])
	}
	return jobs
}

func (d *driver) startAll() []*Job { return d.start(1 << 20) }

func (d *driver) pass(duration time.Duration) {
	for end := d.now + duration; d.now < end; {
		d.now += TickInterval
		d.Tick(d.now)
	}
}

// fail lets the jobs back off.
func (d *driver) fail(jobs []*Job) []*Job {
	for _, j := range jobs {
		d.BackOff([]*Job{j}, Failed, d.now, time.Second)
	}
	return jobs
}

func (d *driver) timeOut(jobs []*Job) []*Job {
	d.pass(callTimeout)
	return d.fail(jobs)
}

func (d *driver) finish(jobs []*Job, result Result) {
	for _, j := range jobs {
		d.Finish(j, result, d.now)
	}
}

func offsetsOf(jobs []*Job) (offsets []int64) {
	for _, j := range jobs {
		offsets = append(offsets, j.Offset)
	}
	return offsets
}

func partitionsOf(jobs []*Job) (ids []int32) {
	for _, j := range jobs {
		ids = append(ids, j.Partition.key.Partition)
	}
	return ids
}

func (d *driver) requireStarts(offsets ...int64) []*Job {
	d.t.Helper()
	jobs := d.startAll()
	require.Equal(d.t, offsets, slices.Sorted(slices.Values(offsetsOf(jobs))))
	return jobs
}
