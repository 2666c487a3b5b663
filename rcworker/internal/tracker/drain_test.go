package tracker

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDrainEndsOnceItsDescriptionFits(t *testing.T) {
	d, p := newIsolatingDriver(t, Config{Concurrency: 64})
	d.LowerMetadataLimit(180) // about 20 keys
	d.add(p, 40)
	jobs := d.startAll()
	d.finish(jobs[39:], Succeeded)
	d.Requeue(jobs[:1])
	d.Stop(p, time.Minute)

	d.finish(jobs[1:39], Succeeded)
	require.True(t, p.Drained())
}

func TestDrainStartsNoAbandonedRetry(t *testing.T) {
	d, p := newIsolatingDriver(t, Config{Concurrency: 64})
	d.LowerMetadataLimit(1)
	d.add(p, 2)
	jobs := d.startAll()
	d.finish(jobs[1:], Succeeded)
	for range persistentFailures - 1 {
		d.Retry(d.fail(jobs[:1]))
		d.requireStarts(0)
	}
	d.Retry(d.fail(jobs[:1]))

	d.Stop(p, time.Minute)
	d.requireStarts()
}

func TestDrainReachesAFailedJob(t *testing.T) {
	d := newDriver(t, Config{Concurrency: 2})
	p := d.topic("a", 1)[0]
	d.add(p, 2)
	jobs := d.startAll()
	d.Requeue(jobs[:1])
	d.Fail(jobs[1])

	d.Stop(p, never)
	d.requireStarts(0)
}

func TestDrainFinishesABatchWithAGivenUpRecord(t *testing.T) {
	d := newDriver(t, Config{Concurrency: 1, BatchSize: 2, Order: ByPartition})
	p := d.topic("a", 1)[0]
	d.add(p, 2)
	jobs := d.startAll()
	jobs[0].GiveUp(1)
	d.Continue(jobs, d.now)

	d.Stop(p, never)
	require.False(t, p.Drained(), "the next owner would give the record up again")
}

func TestDrainDoesNotWaitForARemovedPartition(t *testing.T) {
	d := newDriver(t, Config{Concurrency: 1})
	p := d.topic("a", 1)[0]
	d.add(p, 1)
	d.startAll()
	d.Stop(p, never)

	d.Remove(p)
	require.True(t, p.Drained())
}
