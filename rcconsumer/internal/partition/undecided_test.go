package partition

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/internal/testseed"
	"example.com/readcommitted/rcconsumer/internal/cursor"
	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// replica models the log of a Kafka follower that has appended all of it at once. Each batch has
// one offset.
type replica struct {
	batches   []batchtest.Entry
	txns      []*replicaTxn // by first offset
	index     []*replicaTxn // the aborted ones, by marker
	committed []int64
}

type replicaTxn struct {
	producer, marker int64
	offsets          []int64
}

// newReplica draws a log in which a producer mostly continues, and all transactions end.
func newReplica(r *rand.Rand) *replica {
	const producers = 3
	l, open := new(replica), map[int64]*replicaTxn{}
	producer := int64(0)
	for len(l.batches) < 80 {
		if r.IntN(8) == 0 {
			if r.IntN(3) > 0 {
				l.end(producer, open, r.IntN(2) == 0)
			}
			producer = r.Int64N(producers)
		}
		offset := int64(len(l.batches))
		switch n := r.IntN(10); {
		case n == 0:
			l.batches = append(l.batches, data(offset, offset))
			l.committed = append(l.committed, offset)
		case n == 1: // also of a transaction without data in this partition
			l.end(r.Int64N(producers), open, r.IntN(2) == 0)
		case n < 4:
			l.end(producer, open, r.IntN(2) == 0)
		default:
			if open[producer] == nil {
				open[producer] = &replicaTxn{producer: producer}
				l.txns = append(l.txns, open[producer])
			}
			open[producer].offsets = append(open[producer].offsets, offset)
			l.batches = append(l.batches, data(offset, offset).Txn(producer))
		}
	}
	for producer := range int64(producers) {
		l.end(producer, open, r.IntN(2) == 0)
	}
	slices.Sort(l.committed)
	return l
}

func (l *replica) end(producer int64, open map[int64]*replicaTxn, commit bool) {
	offset, marker := int64(len(l.batches)), batchtest.Abort
	if commit {
		marker = batchtest.Commit
	}
	l.batches = append(l.batches, marker(offset, producer).LeaderEpoch(3))
	txn := open[producer]
	if txn == nil {
		return
	}
	delete(open, producer)
	txn.marker = offset
	if commit {
		l.committed = append(l.committed, txn.offsets...)
	} else {
		l.index = append(l.index, txn)
	}
}

// indexedLSO is that of Kafka's index entry. It overlooks the later transactions of the same producer.
func (l *replica) indexedLSO(aborted *replicaTxn) int64 {
	for _, txn := range l.txns {
		if txn.producer != aborted.producer && txn.marker > aborted.marker {
			return txn.offsets[0]
		}
	}
	return aborted.marker + 1
}

// fetch returns the offsets [from, to). hidden is set if the response has data of an aborted
// transaction, but neither its entry nor its marker.
func (l *replica) fetch(from, to int64) (pr Response, hidden bool) {
	pr = records(int64(len(l.batches)), l.batches[from:to]...)
	var list []int64
	searching := true
	for _, txn := range l.index {
		if txn.marker >= from && txn.offsets[0] < to {
			if searching {
				list = append(list, txn.producer, txn.offsets[0])
			}
			hidden = hidden || !searching && txn.marker >= to
		}
		searching = searching && l.indexedLSO(txn) < to
	}
	pr.Part.AbortedTransactions = batchtest.Aborted(list...)
	return pr, hidden
}

func TestIncompleteListLeaksNothing(t *testing.T) {
	const hides = "a response hides an aborted transaction"
	coverage := testseed.NewCoverage(t, map[string]int{hides: 15})
	for _, seed := range testseed.Series(t, 2000) {
		r, c := rand.New(rand.NewPCG(seed, 0)), coverage.NewCase()
		l := newReplica(r)
		start, end := r.Int64N(40), int64(len(l.batches))
		f := newFixture(t, Config{}, exactly(start))
		if r.IntN(2) == 0 { // other partitions leave little room
			f.p.env.Budget.AddUndecided(f.p.env.Budget.UndecidedRoom() - r.IntN(400))
		}
		room := f.p.env.Budget.UndecidedRoom()
		var got []int64
		for step := 0; f.position() < end; step++ {
			require.Less(t, step, 10_000, "seed %d: stalled at %d", seed, f.position())
			switch n := r.IntN(30); {
			case n < 10 || f.p.Health().Full || f.p.Health().Offset == end:
				polled, err := f.poll(1 + r.IntN(5))
				require.NoError(t, err)
				for _, record := range polled {
					got = append(got, record.Offset)
				}
			case n < 14:
				f.interrupt(r.IntN(6), end)
			default:
				offset := f.p.Health().Offset
				overlap := r.Int64N(2) * r.Int64N(8) // as in a range of read-ahead
				pr, hidden := l.fetch(max(0, offset-overlap), min(end, offset+1+r.Int64N(8)))
				c.Applies(hides, hidden)
				require.True(t, f.respond(pr).Progressed)
			}
		}
		first, _ := slices.BinarySearch(l.committed, start)
		require.True(t, slices.Equal(l.committed[first:], got), "seed %d:\nwant %v\ngot  %v", seed, l.committed[first:], got)
		require.Equal(t, room, f.p.env.Budget.UndecidedRoom())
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
		f.fail(kerr.OffsetOutOfRange)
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

// undecidedLog has a record, and then a transaction whose marker is beyond offset 14. The abort
// marker renews the doubt whenever it is fetched.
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
			f.respond(records(20), func(pr *Response) { pr.Probe = true })
			if f.p.cursor.StartCheck() {
				f.p.cursor.FinishCheck(f.p.cursor.EmptySince(), true, time.Now())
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

func TestRoutineEventsKeepUndecidedBatches(t *testing.T) {
	f := newUndecided(t, Config{})
	f.respond(records(20), func(pr *Response) { pr.Part.PreferredReadReplica = testFollower })
	f.p.Route()
	require.EqualValues(t, testFollower, f.p.Health().Source)
	f.p.FallBackToLeader(func(int32) bool { return true }, nil)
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
	f.fail(kerr.OffsetOutOfRange)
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
	require.Equal(t, fetchbuf.NewBudget(1<<20, -1).UndecidedRoom(), f.p.env.Budget.UndecidedRoom())
}

func TestNothingIsUndecidedAtAnEnd(t *testing.T) {
	for name, test := range map[string]struct {
		config     Config
		lso, limit int64
	}{
		"LSO":              {lso: 14, limit: math.MaxInt64},
		"stop":             {lso: 20, limit: 14},
		"read_uncommitted": {config: Config{ReadUncommitted: true}, lso: 20, limit: math.MaxInt64},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, test.config, exactly(10))
			f.p.cursor.StopAt(test.limit)
			f.p.failures.stopped.Fail(errAnomaly, time.Now())
			f.respond(records(test.lso, undecidedLog...))
			f.take(3)
		})
	}
}

func TestAnomalyStopsBeforeUndecidedRecords(t *testing.T) {
	f := newUndecided(t, Config{FailOnAnomaly: true})
	f.respond(records(20, batchtest.Abort(14, 7), data(15, 15), data(16, 16).Txn(7)))
	f.requireError(errAnomaly)
	require.EqualValues(t, 11, f.position())
	require.Equal(t, cursor.Stopped, f.p.Health().State)
	require.Zero(t, f.p.undecidedBytes)
}

func TestJoinedResponsesAreChargedAndPolledInParts(t *testing.T) {
	f := newFixture(t, Config{}, exactly(10))
	size := len(data(10, 19).Txn(7).Bytes())
	f.p.env.Limits.Set(Limits{Response: 1 << 20, Partition: int32(size), PartitionSet: true})
	room := f.p.env.Budget.UndecidedRoom()
	for first := int64(10); first < 50; first += 10 {
		f.respond(records(60, data(first, first+9).Txn(7)))
	}
	require.Equal(t, room-4*size, f.p.env.Budget.UndecidedRoom())

	f.respond(records(60, batchtest.Commit(50, 7)))
	require.Equal(t, room, f.p.env.Budget.UndecidedRoom())
	require.GreaterOrEqual(t, f.p.env.Budget.Buffered(), int64(4*size))
	polled, err := f.poll(100)
	require.NoError(t, err)
	require.Len(t, polled, 10)
}
