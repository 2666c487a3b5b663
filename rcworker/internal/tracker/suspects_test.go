package tracker

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// addSuspects adds jobs whose keys have timed out. They back off.
func (d *driver) addSuspects(p *Partition, n int) []*Job {
	d.add(p, n)
	jobs := d.startAll()
	d.pass(callTimeout)
	for _, j := range jobs {
		d.BackOff([]*Job{j}, KeyFailed, d.now, time.Second)
	}
	return jobs
}

// inherit gives an empty partition jobs that its previous owner has left.
func (d *driver) inherit(p *Partition, n int) {
	d.add(p, n)
	for p.fresh.len() > 0 {
		j := p.fresh.pop()
		j.inherited = true
		d.push(j)
	}
}

// withSuspects has a running suspect, and 99 that wait for the pace. That opens every 2.5 s.
func withSuspects(t *testing.T) (d *driver, p *Partition, running []*Job) {
	d = newDriver(t, Config{Concurrency: 4})
	p = d.topic("a", 1)[0]
	d.Retry(d.addSuspects(p, 100))
	return d, p, d.requireStarts(0)
}

func TestTickOpensThePaceBesideARunningCall(t *testing.T) {
	d, _, _ := withSuspects(t)
	require.False(t, d.Runnable())
	d.pass(callTimeout / 2)
	require.True(t, d.Runnable())
}

func TestSuspectThatSucceedsLeavesItsTurnToTheNext(t *testing.T) {
	d, _, running := withSuspects(t)
	for offset := range int64(8) {
		d.pass(TickInterval)
		d.finish(running, Succeeded)
		require.True(t, d.Runnable())
		running = d.requireStarts(offset + 1)
	}
	d.pass(TickInterval)
	d.requireStarts(9) // they have not delayed the next turn
}

func TestHoldAllStopsASpareTurn(t *testing.T) {
	d, _, running := withSuspects(t)
	d.finish(running, Succeeded)
	d.HoldAll(true)
	d.requireStarts()
	d.HoldAll(false)
	d.requireStarts(1)
}

func TestSpareTurnsDoNotPileUp(t *testing.T) {
	d, _, running := withSuspects(t)
	for range 20 {
		d.pass(callTimeout / 2)
		d.finish(running, Succeeded)
		running = d.start(1)
	}
	require.Less(t, len(d.startAll()), 4)
}

func TestSpareTurnsShareTheStartsWithOtherJobs(t *testing.T) {
	d, p, running := withSuspects(t)
	d.add(p, 100)
	for range 100 {
		d.finish(running, Succeeded)
		running = d.start(1)
	}
	require.InDelta(t, 50, len(p.suspects), 15)
}

func TestUntriedInheritedJobsGetHalfOfTheTurnsAmongManyRetries(t *testing.T) {
	d := newDriver(t, Config{Concurrency: 2})
	ps := d.topic("a", 20)
	var retries []*Job
	for _, p := range ps[1:] {
		retries = slices.Concat(retries, d.addSuspects(p, 10))
	}
	d.Retry(retries)
	d.inherit(ps[0], 100)
	for range 100 {
		d.start(1)
		d.pass(callTimeout)
	}
	require.InDelta(t, 50, len(ps[0].suspects), 15)
}

func TestInheritedJobsOfABrakedPartitionStartInItsWindowAtOnce(t *testing.T) {
	d := newDriver(t, Config{Concurrency: 2})
	p := d.topic("a", 1)[0]
	d.inherit(p, 10)
	p.brake.Apply()
	d.requireStarts(0, 1)
}
