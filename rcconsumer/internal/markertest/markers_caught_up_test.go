package markertest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// chainedTxns is a live log in which each transaction begins before the previous one commits. So the last batch below
// the LSO always has its marker beyond it.
type chainedTxns struct {
	env  *rctest.Env
	stub *rctest.StubPartition
	next int64 // the number of the next transaction
}

func newChainedTxns(env *rctest.Env) *chainedTxns {
	l := &chainedTxns{env: env, stub: env.Stub(0, rctest.RecordOf(0, 0)), next: 1}
	env.Update(func() { l.stub.LSO = 0 })
	return l
}

// commitOne begins a transaction, and commits the one before it.
func (l *chainedTxns) commitOne() {
	l.env.Update(func() {
		at := l.stub.HW
		l.stub.Log = append(l.stub.Log, rctest.RecordOf(at, l.next), batchtest.Commit(at+1, l.next-1))
		l.stub.LSO = at
		l.stub.HW = at + 2
	})
	l.next++
}

// run commits every 20 ms, and polls in between. It stops early once done is true.
func (l *chainedTxns) run(c *rcconsumer.Consumer, d time.Duration, done func(rcconsumer.Position) bool) (ended bool) {
	for range d / (20 * time.Millisecond) {
		l.commitOne()
		l.env.Sleep(20 * time.Millisecond)
		c.PollFetches(rctest.NoWait)
		if done(rctest.Position(c)) {
			return true
		}
	}
	return false
}

func never(rcconsumer.Position) bool { return false }

func TestCaughtUpBesideOverlappingTransactions(t *testing.T) {
	inBothModes(t, 1, func(t *testing.T, env *rctest.Env, mode kgo.Opt) {
		l := newChainedTxns(env)
		c := env.Consumer(rctest.StartAt(0), mode)
		l.run(c, time.Second, never)
		for range 3 {
			lso := l.stub.LSO
			rctest.Seek(c, rctest.Position(c).Next)
			require.False(t, rctest.Position(c).CaughtUp(), "an LSO from before the seek does not count")
			require.True(t, l.run(c, 200*time.Millisecond, rcconsumer.Position.CaughtUp))

			pos := rctest.Position(c)
			require.GreaterOrEqual(t, pos.Next, lso)
			require.Less(t, pos.Next, l.stub.LSO, "no batch waits")
			require.Equal(t, pos.Next, pos.LastStableOffset)
		}
	})
}

func TestCaughtUpGoesByNoLSOOlderThanASecond(t *testing.T) {
	inBothModes(t, 1, func(t *testing.T, env *rctest.Env, mode kgo.Opt) {
		l := newChainedTxns(env)
		c := env.Consumer(rctest.StartAt(0), mode)
		l.run(c, time.Second, never)
		require.True(t, rctest.Position(c).CaughtUp())

		env.Update(func() { // the LSO passes a transaction without a marker
			l.stub.Log = append(l.stub.Log, rctest.RecordOf(l.stub.HW, l.next))
			l.stub.HW++
			l.stub.LSO = l.stub.HW
		})
		env.Sleep(time.Second)
		c.PollFetches(rctest.NoWait)
		require.False(t, rctest.Position(c).CaughtUp())
	})
}

func TestRecentLSOHidesNoBufferedRecord(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		l := newChainedTxns(env)
		c := env.Consumer(rctest.StartAt(0))
		l.run(c, time.Second, never)
		l.commitOne()
		env.Sleep(20 * time.Millisecond)
		require.Positive(t, c.BufferedFetchRecords())
		require.False(t, rctest.Position(c).CaughtUp())
	})
}

func TestLargeTransactionEndsCaughtUpAtOnce(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := slowly(env, nil)
		c := env.Consumer(rctest.StartAt(0))
		rctest.Eventually(t, "the end", func() bool { return rctest.Position(c).CaughtUp() })
		env.AppendLog(stub, longTxn(3, 100, batchtest.Commit)...)
		rctest.Eventually(t, "the first batch", func() bool { return c.Stats()[rctest.Topic][0].FetchedBytes > 0 })
		require.False(t, rctest.Position(c).CaughtUp())
	})
}

// While batches wait for a marker, an LSO of the last second can count as the end. The first transaction's LSO must not:
// its wait has found the marker, and the second transaction's 200 records are committed and still to come.
func TestEarlierWaitLeavesNoRecentLSO(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		c := env.Consumer(rctest.StartAt(0), linkOf(env, 50_000_000).Option())
		rctest.Eventually(t, "the end", func() bool { return rctest.Position(c).CaughtUp() })
		var end int64
		commit := func(batches int64) {
			var log batchtest.Log
			for i := range batches {
				log = append(log, rctest.RecordOf(end+i, 7).Size(100_000))
			}
			env.AppendLog(stub, append(log, batchtest.Commit(end+batches, 7))...)
			end += batches + 1
		}
		commit(30)
		rctest.Read(t, c, 30)

		commit(200)
		rctest.Eventually(t, "the new end", func() bool { return rctest.Position(c).HighWatermark >= end })
		env.Sleep(100 * time.Millisecond)
		records := 0
		for !rctest.Position(c).CaughtUp() {
			records += rctest.Poll(c, 10*time.Millisecond).NumRecords()
		}
		require.Equal(t, 200, records)
	})
}

// Transactions overlap for a moment, and the consumer reads them all. A large one commits within the next second.
func TestEndedOverlapLeavesNoRecentLSO(t *testing.T) {
	inBothModes(t, 1, func(t *testing.T, env *rctest.Env, mode kgo.Opt) {
		l := newChainedTxns(env)
		c := env.Consumer(rctest.StartAt(0), mode, linkOf(env, 50_000_000).Option())
		l.run(c, 200*time.Millisecond, never)
		var end int64
		env.Update(func() {
			l.stub.Log = append(l.stub.Log, batchtest.Commit(l.stub.HW, l.next-1))
			end = l.stub.HW + 1
			l.stub.HW = end
			l.stub.LSO = end
		})
		for rctest.Position(c).Next < end {
			rctest.Poll(c, 10*time.Millisecond)
		}

		const records, producer = 200, 777
		var log batchtest.Log
		for i := range int64(records) {
			log = append(log, rctest.RecordOf(end+i, producer).Size(100_000))
		}
		env.AppendLog(l.stub, append(log, batchtest.Commit(end+records, producer))...)
		rctest.Eventually(t, "the new end", func() bool { return rctest.Position(c).HighWatermark >= end+records+1 })
		env.Sleep(100 * time.Millisecond)
		polled := 0
		for !rctest.Position(c).CaughtUp() {
			polled += rctest.Poll(c, 10*time.Millisecond).NumRecords()
		}
		require.Equal(t, records, polled)
	})
}
