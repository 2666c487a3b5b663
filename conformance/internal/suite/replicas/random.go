package replicas

import (
	"time"

	"example.com/readcommitted/conformance/internal/harness"
)

// Parameters of N-10. A turn is a run of one producer's transactions.
const (
	randomProducers = 3
	maxTurnTxns     = 6
	stoppingTurns   = 3
	stoppedTurns    = 16
	startingTurns   = 6
	// startingPause spreads the last turns over the start of the broker.
	startingPause = 2 * time.Second
)

// randomCatchUp runs N-10. The seed fixes the log, but not the offsets at which the replica leaves
// and returns.
func randomCatchUp(t *harness.T) {
	t.TolerateBrokerFaults()
	t.AllowLateRequests()
	l := newLog(t)
	producers := l.NewProducers(randomProducers)
	t.WaitClusterHealthy()
	replicas := t.Replicas(l.Partition)
	broker := replicas[t.Rand.IntN(len(replicas))]
	turn := 0
	write := func(turns int, pause time.Duration) {
		for range turns {
			t.Sleep(pause, "the next producer's turn")
			turn += 1 + t.Rand.IntN(randomProducers-1)
			writeTurn(t, producers[turn%randomProducers])
		}
	}
	t.Concurrently(func() { t.DisableBroker(harness.ActionStop, broker) }, func() { write(stoppingTurns, 0) })
	write(stoppedTurns, 0)
	t.Concurrently(func() { t.RestoreBroker(broker) }, func() { write(startingTurns, startingPause) })
	for _, w := range producers {
		w.WriteTxn(t.Rand.IntN(2) == 0, 1)
	}
	t.Notef("broker %d restarted during %d transactions of seed %d", broker, len(l.Txns), t.Options().Seed)
	l.sweep()
}

// writeTurn writes random transactions, of which about 60% abort. It may leave the last one open.
func writeTurn(t *harness.T, w *harness.RecordingProducer) {
	for range 1 + t.Rand.IntN(maxTurnTxns) {
		for range 1 + t.Rand.IntN(3) {
			w.Padding = t.Rand.IntN(indexedPadding)
			w.Write(1 + t.Rand.IntN(3))
		}
		if t.Rand.IntN(30) == 0 {
			return
		}
		w.Finish(t.Rand.IntN(5) < 2)
		if w.TxnVersion < harness.TV2 {
			w.Init() // a new epoch fences a retried EndTxn or marker that arrives late
		}
	}
}
