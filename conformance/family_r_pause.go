package conformance

import (
	"sync/atomic"
	"time"
)

// Of R-07: how long a leader stands still, and how soon everything has to go on
// after that.
const (
	standStill = 20 * time.Second
	goesOn     = time.Minute
)

// pausedLeader has producers and readers at work while a leader stands still.
func pausedLeader(t *T) {
	within := t.Scale(goesOn)
	t.TolerateBrokerFaults()
	ps := t.NewPartitions(3)
	t.WaitClusterHealthy()
	load := t.newTraffic(ps)
	var resumed time.Time
	var stop atomic.Bool
	steps := []func(){func() {
		defer stop.Store(true)
		victim := t.Leader(ps[0])
		t.Sleep(time.Second, "producers and readers at work")
		t.DisableBroker(ActionPause, victim)
		t.Sleep(standStill, "a leader that stands still")
		t.Precondition(t.Ping(victim) != nil, "broker %d answered while it was paused", victim)
		t.Notef("%d transactions ended before and while broker %d stood still", load.ended(), victim)
		t.RunHook(ActionResume, victim)
		resumed = time.Now()
		load.awaitProgress(resumed, within)
	}}
	for _, w := range load.writers {
		steps = append(steps, func() { w.work(&stop) })
	}
	for _, r := range load.readers {
		steps = append(steps, func() { r.follow(&stop) })
	}
	t.Concurrently(steps...)
	t.WaitClusterHealthy()
	load.wantSafe()
}
