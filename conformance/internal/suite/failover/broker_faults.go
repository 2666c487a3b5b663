package failover

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// longTxnTimeout is the timeout of transactions that stay open during broker
// restarts. It is below the default transaction.max.timeout.ms of 15 minutes.
const longTxnTimeout = 14 * time.Minute

// Parameters of R-03.
const (
	failoverTxns   = 10 // transactions ended during one coordinator failover
	maxIDAttempts  = 60 // transactional IDs tried to find enough with one coordinator
	maxEndTxnDelay = 1500 * time.Millisecond
)

// coordinatorMoves runs R-03. It ends transactions while their coordinator is
// being stopped, then repeats with a coordinator that is killed.
func coordinatorMoves(t *harness.T) {
	t.TolerateBrokerFaults()
	ps := t.NewPartitions(3)
	t.WaitClusterHealthy()
	var all []*trackedTxn
	for _, action := range []string{harness.ActionStop, harness.ActionKill} {
		all = append(all, endTxnsDuringFailover(t, ps, action)...)
	}
	acked := 0
	logs := map[model.Partition]*model.Log{}
	for _, p := range ps {
		t.WaitStable(p)
		logs[p] = t.WantCommitted(p, 0)
	}
	for _, txn := range all {
		if txn.outcome != model.Open {
			acked++
		}
		wantAtomic(t, txn, logs)
	}
	t.Notef("%d of %d EndTxn requests were acknowledged", acked, len(all))
}

// endTxnsDuringFailover ends several transactions while the hook applies action to
// their shared coordinator.
func endTxnsDuringFailover(t *harness.T, ps []model.Partition, action string) []*trackedTxn {
	victim, producers := producersSharingCoordinator(t, failoverTxns)
	txns := make([]*trackedTxn, len(producers))
	for i, w := range producers {
		txns[i] = newTrackedTxn(w)
		txns[i].write(ps[i%3])
		txns[i].write(ps[(i+1)%3])
	}
	var started, finished time.Time
	spans := make([]harness.Interval, len(txns))
	hookStarted := make(chan struct{})
	steps := []func(){func() {
		started = time.Now()
		close(hookStarted)
		t.DisableBroker(action, victim)
		finished = time.Now()
	}}
	for i, txn := range txns {
		commit := i%3 > 0
		delay := time.Duration(0) // half start with the hook, half after a random delay
		if i%2 > 0 {
			delay = time.Duration(t.Rand.Int64N(int64(maxEndTxnDelay)))
		}
		steps = append(steps, func() {
			<-hookStarted
			t.Sleep(delay, "a random point in the failover")
			spans[i].Start = time.Now()
			txn.end(commit)
			spans[i].End = time.Now()
		})
	}
	t.Concurrently(steps...)
	during := 0
	for _, s := range spans {
		if s.Start.Before(finished) && s.End.After(started) {
			during++
		}
	}
	t.Precondition(during > 0, "no EndTxn request was in flight while broker %d went down", victim)
	t.Notef("%d EndTxn requests were in flight during the coordinator %s", during, action)
	coordinator := producers[0].Coordinator()
	t.Precondition(coordinator != victim, "broker %d is still the coordinator for %s", coordinator, producers[0].TransactionalID)
	t.RestoreBroker(victim)
	for _, txn := range txns {
		for _, p := range txn.partitions {
			t.WaitMarker(p, txn.identity.ID, 1)
		}
	}
	return txns
}

// producersSharingCoordinator returns a broker and n producers that have it as their transaction
// coordinator.
func producersSharingCoordinator(t *harness.T, n int) (broker int32, producers []*harness.Producer) {
	byBroker := map[int32][]string{}
	for range maxIDAttempts {
		name := t.NewTransactionalID()
		broker := t.NewUninitializedProducer(name, longTxnTimeout).Coordinator()
		byBroker[broker] = append(byBroker[broker], name)
		if len(byBroker[broker]) < n {
			continue
		}
		for _, name := range byBroker[broker] {
			producers = append(producers, t.NewProducerWithID(name, longTxnTimeout))
		}
		return broker, producers
	}
	t.Inconclusivef("no broker coordinates %d of %d new transactional IDs", n, maxIDAttempts)
	return -1, nil
}

// killRounds is the number of times R-05 kills a leader.
const killRounds = 10

// killAfterAck runs R-05. It kills a leader as soon as a commit is acknowledged.
func killAfterAck(t *harness.T) {
	t.TolerateBrokerFaults()
	ps := t.NewPartitions(3)
	name := t.NewTransactionalID()
	for _, p := range ps {
		if n := len(t.AssignedReplicas(p)); n < 3 {
			t.Notef("%s has %d replicas", p, n)
			t.Skip(harness.ReasonFewBrokers, fmt.Sprintf("%s has %d replicas; the scenario needs 3", p, n))
		}
	}
	t.WaitClusterHealthy()
	var all []*trackedTxn
	for n := range killRounds {
		w := t.NewProducerWithID(name, longTxnTimeout) // the new epoch fences delayed requests
		txn := newTrackedTxn(w)
		for _, p := range ps {
			txn.write(p)
		}
		victim := t.Leader(ps[n%len(ps)])
		before := map[model.Partition]int{}
		for _, p := range ps {
			before[p] = t.CountMarkers(p, txn.identity.ID)
		}
		txn.end(true)
		t.DisableBroker(harness.ActionKill, victim)
		if txn.outcome != model.Committed {
			t.Inconclusivef("the commit of round %d was not acknowledged", n)
		}
		// If the killed broker is the coordinator and its state is not replicated,
		// the markers are written only after it restarts.
		early := t.WaitUntil(t.Scale(harness.SettleTimeout), "the commit markers", func() bool {
			return !slices.ContainsFunc(ps, func(p model.Partition) bool { return t.CountMarkers(p, txn.identity.ID) <= before[p] })
		})
		if early {
			wantTxnComplete(t, txn)
		} else {
			t.Notef("round %d: the markers were not written while broker %d was down", n, victim)
		}
		t.RestoreBroker(victim)
		for _, p := range ps {
			t.WaitMarker(p, txn.identity.ID, before[p]+1)
		}
		all = append(all, txn)
	}
	for _, txn := range all {
		wantTxnComplete(t, txn)
	}
}

// Parameters of R-07: how long the leader is paused, and how long producers and
// consumers may take to recover.
const (
	pauseDuration   = 20 * time.Second
	recoveryTimeout = time.Minute
)

// pausedLeader runs R-07. It pauses a leader while producers and consumers are
// running.
func pausedLeader(t *harness.T) {
	within := t.Scale(recoveryTimeout)
	t.TolerateBrokerFaults()
	ps := t.NewPartitions(3)
	t.WaitClusterHealthy()
	load := newTraffic(t, ps)
	var resumed time.Time
	var stop atomic.Bool
	steps := []func(){func() {
		defer stop.Store(true)
		victim := t.Leader(ps[0])
		t.Sleep(time.Second, "producers and consumers to start")
		t.DisableBroker(harness.ActionPause, victim)
		t.Sleep(pauseDuration, "the end of the leader pause")
		t.Precondition(t.Ping(victim) != nil, "broker %d responded while it was paused", victim)
		t.Notef("%d transactions ended before broker %d was resumed", load.ended(), victim)
		t.RunHook(harness.ActionResume, victim)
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

// restartWhileOpen runs R-04. It restarts every broker while two transactions
// are open.
func restartWhileOpen(t *harness.T) {
	t.TolerateBrokerFaults()
	ps := t.NewPartitions(3)
	var txns []*trackedTxn
	first := map[model.Partition]int64{}
	for _, p := range ps {
		t.WriteNonTransactional(p, 1)
	}
	for range 2 {
		txn := newTrackedTxn(t.NewProducerWithID(t.NewTransactionalID(), longTxnTimeout))
		for _, p := range ps {
			at := txn.write(p)
			if _, known := first[p]; !known {
				first[p] = at
			}
		}
		txns = append(txns, txn)
	}
	for _, p := range ps {
		t.WriteNonTransactional(p, 1)
		t.WantEventualLSO(p, first[p])
	}
	t.WaitClusterHealthy()
	available := len(t.Features().Brokers) > 2 && !slices.ContainsFunc(ps, func(p model.Partition) bool { return len(t.AssignedReplicas(p)) < 2 })
	for _, broker := range t.Features().Brokers {
		t.DisableBroker(harness.ActionStop, broker)
		wantStillOpen(t, txns, first, available)
		t.RestoreBroker(broker)
		wantStillOpen(t, txns, first, true)
	}
	for i, txn := range txns {
		txn.write(ps[0])
		txn.end(i == 0)
		for _, p := range ps {
			t.WaitMarker(p, txn.identity.ID, 1)
		}
	}
	for _, p := range ps {
		t.WaitStable(p)
	}
	for _, txn := range txns {
		wantTxnComplete(t, txn)
	}
}

// wantStillOpen asserts that the open transactions still hold back the LSO of
// their partitions. It does nothing if available is false, which means that no
// broker can take over from the stopped one.
func wantStillOpen(t *harness.T, txns []*trackedTxn, first map[model.Partition]int64, available bool) {
	if !available {
		return
	}
	for p, at := range first {
		t.WantEventualLSO(p, at)
		a := t.FetchCommitted(p, 0)
		t.WantOpenTxnsHidden(a)
		t.ExpectAs(harness.Must, a.End() <= at, p, at, fmt.Sprintf("%s: no batches at or after offset %d, where an open transaction starts", a.DescribeRequest(), at),
			fmt.Sprintf("batches up to %d", a.End()))
	}
	for _, txn := range txns {
		age := time.Since(txn.TxnStart)
		t.Precondition(age < txn.TxnTimeout, "a transaction was open for %v, exceeding its timeout of %v", age.Round(time.Second), txn.TxnTimeout)
	}
}

// restartEmptyOpen runs R-08. It restarts the partition leader and the
// coordinators of two open transactions that have no records.
func restartEmptyOpen(t *harness.T) {
	t.TolerateBrokerFaults()
	p := t.NewPartition()
	used, unused := t.NewProducerWithID(t.NewTransactionalID(), longTxnTimeout), t.NewProducerWithID(t.NewTransactionalID(), longTxnTimeout)
	used.AddPartitions(p)
	unused.AddPartitions(p)
	t.WaitClusterHealthy()
	brokers := []int32{t.Leader(p), used.Coordinator(), unused.Coordinator()}
	slices.Sort(brokers)
	for _, broker := range slices.Compact(brokers) {
		t.DisableBroker(harness.ActionStop, broker)
		t.RestoreBroker(broker)
	}
	at := used.Write(p, 1)
	id := used.ID
	used.EndTxn(true)
	t.WaitMarker(p, id, 1)
	unused.EndTxn(false)
	t.WaitMarker(p, unused.ID, 1)
	t.Expect(t.TryWaitStable(p), p, -1, "LSO equal to the high watermark when no transaction is open", fmt.Sprintf("LSO %d, HW %d", t.LSO(p), t.HighWatermark(p)))
	t.WantDelivered(p, 0, at)
	last := t.NewProducer()
	end := last.Write(p, 1)
	last.Commit()
	t.WantLSOAtHighWatermark(p)
	t.WantDelivered(p, 0, at, end)
}
