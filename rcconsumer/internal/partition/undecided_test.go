package partition

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer/internal/cursor"
	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// leaveRoom makes other partitions take all but n bytes of the memory for copies.
func (f *fixture) leaveRoom(n int) {
	b := f.p.env.Budget
	b.AddUndecided(int(b.UndecidedRoom(true)) - n)
}

// randomReplica draws a log in which a producer mostly continues, and all transactions end.
func randomReplica(r *rand.Rand, appendBytes int) *batchtest.Replica {
	const producers = 3
	l := &batchtest.Replica{LeaderEpoch: 3}
	producer := int64(0)
	for range 80 {
		if r.IntN(8) == 0 {
			if r.IntN(3) > 0 {
				l.EndTxn(producer, r.IntN(2) == 0)
			}
			producer = r.Int64N(producers)
		}
		switch n := r.IntN(10); {
		case n == 0:
			l.Write(batchtest.NoTxn, 1, 1+r.IntN(5000))
		case n == 1: // also of a transaction without data in this partition
			l.EndTxn(r.Int64N(producers), r.IntN(2) == 0)
		case n < 4:
			l.EndTxn(producer, r.IntN(2) == 0)
		default:
			l.Write(producer, 1+r.IntN(2), 1+r.IntN(5000))
		}
	}
	for producer := range int64(producers) {
		l.EndTxn(producer, r.IntN(2) == 0)
	}
	l.Replicate(func() int { return min(appendBytes, r.IntN(4*appendBytes)) })
	return l
}

func TestIncompleteListLeaksNothing(t *testing.T) {
	const hides, repeats = "a response hides an aborted transaction", "a hidden transaction is fetched again"
	coverage := testseed.NewCoverage(t, map[string]int{hides: 10, repeats: 2})
	for _, seed := range testseed.Series(t, 2000) {
		r, c := rand.New(rand.NewPCG(seed, 0)), coverage.NewCase()
		appendBytes := 20_000 << r.IntN(5)
		l := randomReplica(r, appendBytes)
		start, end := r.Int64N(40), l.End()
		f := newFixture(t, Config{ReplicaFetchBytes: appendBytes}, exactly(start))
		if r.IntN(2) == 0 {
			f.leaveRoom(r.IntN(3) * r.IntN(1<<20+20_000))
		}
		room := f.p.env.Budget.UndecidedRoom(true)
		want := l.Committed(start)
		decidedFrom, decidedTo, logVersion := start, start, f.p.logVersion
		restarts := 0 // of the wait, since the latest decision or interruption
		for step := 0; f.position() < end; step++ {
			require.Less(t, step, 10_000, "seed %d: stalled at %d", seed, f.position())
			switch n := r.IntN(60); {
			case n == 0:
				to := max(start, f.position()-r.Int64N(30))
				f.p.Seek(at(to))
				want = l.Committed(to)
				restarts = 0
			case n < 20 || f.p.Health().Full || f.p.Health().Offset == end:
				polled, err := f.poll(1 + r.IntN(5))
				require.NoError(t, err)
				for _, record := range polled {
					require.True(t, len(want) > 0 && want[0] == record.Offset, "seed %d: got %d, want %v", seed, record.Offset, want)
					want = want[1:]
				}
			case n < 28:
				f.interrupt(r.IntN(6), end)
				restarts = 0
			default:
				offset, decided := f.p.Health().Offset, f.p.cursor.Decided()
				from := max(0, offset-r.Int64N(2)*r.Int64N(8)) // as in a range of read-ahead
				part, hidden := l.Fetch(from, l.BytesFrom(from)-l.BytesFrom(offset+1)+10_200+r.IntN(2)*r.IntN(20_000), true)
				require.True(t, f.respond(Response{Part: part}).Progressed, "seed %d", seed)
				if logVersion != f.p.logVersion || decided < decidedFrom {
					decidedFrom = decided
					decidedTo = decided
					logVersion = f.p.logVersion
				}
				c.Applies(hides, hidden)
				c.Applies(repeats, hidden && f.p.cursor.Offset() <= decidedTo)
				decidedTo = max(decidedTo, f.p.cursor.Decided())
				switch {
				case f.p.cursor.Decided() > decided:
					restarts = 0
				case !f.p.cursor.Wait().Pending():
					restarts++
				}
				require.LessOrEqual(t, restarts, 2, "seed %d: once for lack of room, and once with the outcome", seed)
			}
		}
		require.Empty(t, want, "seed %d", seed)
		f.p.Stop()
		require.Equal(t, room, f.p.env.Budget.UndecidedRoom(true))
		require.Zero(t, f.p.env.Budget.Buffered())
	}
}

// interrupt applies one of six events that must not change the delivered records. A request is in flight
// meanwhile, whose response is forged if it has become stale.
func (f *fixture) interrupt(kind int, end int64) {
	inFlight := f.request()
	switch kind {
	case 0:
		f.p.Evict()
	case 1:
		f.p.Seek(at(f.position()))
	case 2:
		f.p.SetLeader(testLeader, f.p.leaderEpoch+1)
		if f.p.mustValidateLocked() {
			f.validate(EpochEnd{Epoch: 3, End: end})
		}
	case 3:
		f.failOutOfRange()
		f.list(0, end, end)
	case 4:
		f.p.cursor.ChangeBroker()
	default:
		f.fail(kerr.KafkaStorageError)
	}
	if f.p.Health().Offset != inFlight.Offset {
		stale := records(end, data(inFlight.Offset, inFlight.Offset))
		stale.Target = &inFlight
		require.False(f.t, f.respond(stale).Progressed)
	}
}

// failOutOfRange leads to a reset. Beyond waiting batches, that takes a second request.
func (f *fixture) failOutOfRange() {
	for f.p.cursor.State() == cursor.Fetching {
		f.fail(kerr.OffsetOutOfRange)
	}
}

// undecidedLog has a record, and then a transaction whose marker is beyond offset 14.
var undecidedLog = []batchtest.Entry{data(10, 10), data(11, 12).Txn(7), batchtest.Abort(13, 8).LeaderEpoch(3)}

// newUndecided returns a fixture that has polled offset 10 of undecidedLog.
func newUndecided(t *testing.T, cfg Config) *fixture {
	f := newFixture(t, cfg, exactly(10))
	f.respond(records(20, undecidedLog...))
	f.take(1)
	f.requireError(nil)
	require.EqualValues(t, 11, f.position())
	require.EqualValues(t, 14, f.request().Offset)
	return f
}

func TestUndecidedRecordsPrecedeAnObstacle(t *testing.T) {
	for name, test := range map[string]struct {
		meet func(*fixture)
		want error
	}{
		"error code":        {func(f *fixture) { f.fail(kerr.CorruptMessage) }, kerr.CorruptMessage},
		"no complete batch": {func(f *fixture) { f.respond(records(20, data(14, 14).Cut(20))) }, errNoProgress},
		"only old batches":  {func(f *fixture) { f.respond(records(20, data(10, 10))) }, errNoProgress},
		"corrupt batch":     {func(f *fixture) { f.respond(records(20, data(14, 14).Flip(70))) }, errBatch},
		"compacted tail": {func(f *fixture) {
			if f.p.cursor.Wait().LooksAhead() {
				f.fail(kerr.InvalidRequest)
				return
			}
			f.p.Tick(time.Second)
			f.respond(records(20), func(pr *Response) { pr.Probe = true })
			if f.p.cursor.StartCheck() {
				f.p.cursor.FinishCheck(f.p.cursor.EmptySince(), broker.TailLocal, time.Now())
			}
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			f := newUndecided(t, Config{})
			polled := 0
			for range 12 {
				if f.p.Health().Offset == 11 {
					f.respond(records(20, undecidedLog[1:]...))
				} else {
					test.meet(f)
				}
				got, err := f.poll(10)
				polled += len(got)
				if polled == 2 && (err != nil || f.p.Snapshot().Position.CaughtUp()) {
					require.ErrorIs(t, err, test.want)
					return
				}
			}
			require.Fail(t, "the records or the error are missing")
		})
	}
}

func TestSeekToThePositionKeepsUndecidedBatches(t *testing.T) {
	f := newUndecided(t, Config{})
	f.p.Seek(kgo.EpochOffset{Epoch: 3, Offset: 11})
	require.EqualValues(t, 14, f.request().Offset)

	f.p.SetLeader(testFollower, -1)
	require.EqualValues(t, 11, f.request().Offset)
}

func TestPassingErrorsDecideNothing(t *testing.T) {
	f := newUndecided(t, Config{})
	for _, err := range []*kerr.Error{kerr.UnknownServerError, kerr.TopicAuthorizationFailed, kerr.TopicAuthorizationFailed} {
		f.fail(err)
		f.requireError(err)
	}
	f.respond(records(20, batchtest.Abort(14, 7)))
	f.requireError(nil)
	require.EqualValues(t, 15, f.position())
}

func TestRetentionBehindUndecidedBatchesSkipsNoMore(t *testing.T) {
	f := newFixture(t, Config{ResetPolicy: kgoopt.Offset{At: kgoopt.AtEnd}}, exactly(11))
	f.respond(records(20, undecidedLog[1:]...))
	f.failOutOfRange()
	f.list(16, 20, 20)
	require.EqualValues(t, 16, f.position())
}

func TestUndecidedBatchesAreNoPartOfThePosition(t *testing.T) {
	f := newFixture(t, Config{}, exactly(10))
	f.respond(records(20, data(10, 10), batchtest.Commit(11, 7).LeaderEpoch(3), data(12, 12).Txn(7)))
	f.respond(records(20, data(13, 13).Txn(7).LeaderEpoch(4)))
	f.take(1)
	position := f.p.Snapshot().Position
	require.Equal(t, []int64{12, 3}, []int64{position.Next, int64(position.NextEpoch)})

	f.p.Close()
	require.Equal(t, fetchbuf.NewBudget(1<<20, -1, nil).UndecidedRoom(true), f.p.env.Budget.UndecidedRoom(true))
}

func TestNothingIsUndecidedWithoutAWait(t *testing.T) {
	for _, config := range []Config{{ReadUncommitted: true}, {TrustAbortedList: true}} {
		f := newFixture(t, config, exactly(10))
		f.respond(records(20, undecidedLog...))
		f.take(3)
	}
}

// Fetching stops at offset 14, but the records before it need their marker.
func TestWaitReadsBeyondAStop(t *testing.T) {
	f := newFixture(t, Config{}, exactly(10))
	f.p.cursor.StopAt(14)
	f.p.failures.stopped.Fail(errAnomaly, time.Now())
	f.respond(records(20, undecidedLog...))
	f.respond(records(20, batchtest.Commit(14, 7), data(15, 15)))
	f.take(3)
	f.requireError(errAnomaly)
}

func TestTickSupersedesALookAheadInFlight(t *testing.T) {
	f := newFixture(t, Config{}, exactly(10))
	f.respond(records(14, undecidedLog...))
	inFlight := f.request()
	require.True(t, inFlight.looksAhead)

	require.True(t, f.eventsOf(func() { f.p.Tick(2 * markerwait.MaxTime) }).FetchNow)
	f.take(3)
	beyondLSO := records(20, data(14, 14))
	beyondLSO.Target = &inFlight
	require.False(t, f.respond(beyondLSO).Progressed)
	require.False(t, f.p.Tick(time.Second))
}

func TestAnomalyStopsBeforeUndecidedRecords(t *testing.T) {
	f := newUndecided(t, Config{FailOnAnomaly: true})
	f.respond(records(20, batchtest.Abort(14, 7), data(15, 15), data(16, 16).Txn(7)))
	f.requireError(errAnomaly)
	require.EqualValues(t, 11, f.position())
	require.Equal(t, cursor.Stopped, f.p.Health().State)
	require.False(t, f.p.cursor.Wait().Pending())
}

func TestJoinedResponsesAreChargedAndPolledInParts(t *testing.T) {
	f := newFixture(t, Config{}, exactly(10))
	size := len(data(10, 19).Txn(7).Bytes())
	f.p.env.Limits.Set(Limits{Response: 1 << 20, Partition: int32(size), PartitionSet: true})
	room := f.p.env.Budget.UndecidedRoom(true)
	for first := int64(10); first < 50; first += 10 {
		f.respond(records(60, data(first, first+9).Txn(7)))
	}
	require.LessOrEqual(t, f.p.env.Budget.UndecidedRoom(true), room-int64(4*size))

	f.respond(records(60, batchtest.Commit(50, 7)))
	require.InDelta(t, room, f.p.env.Budget.UndecidedRoom(true), 200, "only the outcome is left")
	require.GreaterOrEqual(t, f.p.env.Budget.Buffered(), int64(4*size))
	polled, err := f.poll(100)
	require.NoError(t, err)
	require.Len(t, polled, 10)
}

func TestOutcomesLastUntilTheLogMayHaveChanged(t *testing.T) {
	for name, test := range map[string]struct {
		event      func(*fixture)
		remembered bool
	}{
		"a seek":       {func(*fixture) {}, true},
		"a new leader": {func(f *fixture) { f.p.SetLeader(testLeader, 4) }, false},
		"a truncation": {func(f *fixture) {
			f.respond(records(20), func(pr *Response) {
				pr.Part.DivergingEpoch.Epoch = 3
				pr.Part.DivergingEpoch.EndOffset = 10
			})
		}, false},
		"a reset": {func(f *fixture) {
			f.fail(kerr.OffsetOutOfRange)
			f.list(0, 5, 5)
		}, false},
		"a new topic ID": {func(f *fixture) {
			f.p.lock()
			f.p.restartRecreatedLocked()
			f.p.unlock()
			f.p.SetLeader(testLeader, 3)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{}, exactly(10))
			f.respond(records(20, data(10, 11).Txn(7), batchtest.Abort(12, 7), data(13, 13)))
			f.take(1)
			test.event(f)
			f.p.Seek(at(10))
			f.respond(records(20, data(10, 11).Txn(7)))
			f.requireError(nil)
			require.Equal(t, test.remembered, f.position() == 12)
		})
	}
}

func TestWaitStaysOverAfterASeekBack(t *testing.T) {
	f := newFixture(t, Config{ReplicaFetchBytes: 1000}, exactly(10))
	f.respond(records(20, data(10, 10).Txn(7).Size(1000)))
	for offset := int64(11); offset <= 13; offset++ {
		f.p.Tick(2 * time.Second)
		f.respond(records(20, data(offset, offset).Txn(7)))
	}
	f.take(4)
	f.p.Seek(at(13))
	f.respond(records(20, data(13, 13).Txn(7), data(14, 14).Txn(7)))
	f.take(2)
}

func TestSeekOverInvisibleOffsetsKeepsTheRead(t *testing.T) {
	for name, test := range map[string]struct {
		to        kgo.EpochOffset
		continues bool
	}{
		"after the record":    {kgo.EpochOffset{Epoch: 3, Offset: 11}, true},
		"without an epoch":    {at(12), true},
		"to the record":       {at(10), false},
		"beyond the position": {at(15), false},
		"with another epoch":  {kgo.EpochOffset{Epoch: 2, Offset: 11}, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{}, exactly(10))
			f.respond(records(20, data(10, 10), aborted(11, 13)))
			f.take(1)
			inFlight := f.request()
			f.p.Seek(test.to)
			require.Equal(t, test.to.Offset, f.position())
			require.Equal(t, test.continues, f.p.cursor.Gen() == inFlight.gen)
			if test.continues {
				f.respond(records(20))
				require.EqualValues(t, 14, f.position(), "also without another batch")
			}
		})
	}
}
