package rcconsumer_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// txnFault is what a replica gets wrong about a transaction.
type txnFault uint8

const (
	intactTxn     txnFault = iota
	wrongList              // every list omits its abort, or names its commit
	omittedEarly           // the lists of its first offsets omit its abort
	removedMarker          // a gap has taken the marker's place
	unwrittenMarker
)

type faultyTxn struct {
	producer, first, marker int64
	epoch                   int16
	aborted                 bool
	fault                   txnFault
	offsets                 []int64
}

// faultyLog is a replica with overlapping transactions, and the conditions under which it is read.
type faultyLog struct {
	log       batchtest.Log
	txns      []*faultyTxn
	committed []int64 // in order
	readConditions
}

type readConditions struct {
	Start              int64
	LSOs               []int64 // each lasts until the consumer has caught up
	MaxBatches         int
	Delay              time.Duration // of each response
	ReplicaFetchBytes  int32
	RefusesLookAheads  bool
	LittleRoom, Faulty bool
}

func drawFaultyLog(r *rand.Rand) *faultyLog {
	l := &faultyLog{readConditions: readConditions{
		MaxBatches: pick(r, 1, 2, 5, 0), Delay: pick(r, time.Millisecond, time.Millisecond, 400*time.Millisecond, 2*time.Second),
		ReplicaFetchBytes: pick[int32](r, 1, 500, 1<<20), RefusesLookAheads: r.IntN(4) == 0, LittleRoom: r.IntN(4) == 0, Faulty: r.IntN(5) > 0,
	}}
	faults := []txnFault{intactTxn, intactTxn, intactTxn}
	for l.Faulty && (len(faults) == 3 || r.IntN(3) == 0) {
		faults = append(faults, pick(r, wrongList, omittedEarly, removedMarker, unwrittenMarker))
	}
	size := 10
	if l.LittleRoom { // for one such batch
		size = 600_000
	}

	producers, length, batches, bumps := 1+r.Int64N(3), 2+r.IntN(8), 10+r.IntN(30), r.IntN(2) == 0
	open, epochs, offset := map[int64]*faultyTxn{}, map[int64]int16{}, int64(0)
	for len(l.log) < batches || len(open) > 0 {
		id := r.Int64N(producers)
		switch t := open[id]; {
		case t != nil && (r.IntN(length) == 0 || len(l.log) >= batches):
			delete(open, id)
			if bumps || t.fault == unwrittenMarker {
				epochs[id]++
			}
			offset += l.end(t, offset, epochs[id])
		case len(l.log) >= batches:
		case r.IntN(8) == 0:
			l.log = append(l.log, batchtest.Data(offset, offset))
			l.committed = append(l.committed, offset)
			offset++
		default:
			if t == nil {
				t = &faultyTxn{producer: id, first: offset, epoch: epochs[id], aborted: r.IntN(2) == 0, fault: pick(r, faults...)}
				open[id] = t
				l.txns = append(l.txns, t)
			}
			l.log = append(l.log, batchtest.Data(offset, offset).Txn(id).Epoch(t.epoch).Size(size))
			t.offsets = append(t.offsets, offset)
			offset++
		}
	}
	l.log = append(l.log, batchtest.Data(offset, offset))
	l.committed = append(l.committed, offset)
	slices.Sort(l.committed)

	for _, t := range l.txns {
		if t.first > 0 && r.IntN(4) == 0 {
			l.LSOs = append(l.LSOs, t.first)
		}
	}
	l.LSOs = append(l.LSOs, offset+1)
	l.Start = r.Int64N(2) * r.Int64N(l.LSOs[0])
	return l
}

// end ends a transaction, and returns the offsets that this has taken.
func (l *faultyLog) end(t *faultyTxn, offset int64, epoch int16) int64 {
	t.marker = offset
	marker := batchtest.Abort(offset, t.producer)
	if !t.aborted {
		marker = batchtest.Commit(offset, t.producer)
		l.committed = append(l.committed, t.offsets...)
	}
	switch t.fault {
	case unwrittenMarker:
		return 0
	case removedMarker:
	default:
		l.log = append(l.log, marker.Epoch(epoch))
	}
	return 1
}

func (l *faultyLog) String() string {
	text := fmt.Sprintf("%+v", l.readConditions)
	for _, t := range l.txns {
		text += fmt.Sprintf("\n%+v", *t)
	}
	return text
}

// list returns the aborted transactions for a response from an offset on.
func (l *faultyLog) list(offset int64) (list []kmsg.FetchResponseTopicPartitionAbortedTransaction) {
	for _, t := range l.txns {
		listed := t.aborted != (t.fault == wrongList)
		switch {
		case t.fault == unwrittenMarker, t.fault == omittedEarly && offset < t.first+2:
		case listed && t.marker >= offset:
			list = append(list, batchtest.Aborted(t.producer, t.first)...)
		}
	}
	return list
}

// misjudgedByAnyList returns the records that the Java client's rule gets wrong for some fetch offset.
func (l *faultyLog) misjudgedByAnyList() (wrong []int64) {
	for _, t := range l.txns {
		for _, offset := range t.offsets {
			for from := l.Start; from <= offset; from++ {
				if l.drops(from, t.producer, offset) != t.aborted {
					wrong = append(wrong, offset)
					break
				}
			}
		}
	}
	return wrong
}

// drops reports whether a response from an offset on lists a producer's record, with no abort marker in between.
func (l *faultyLog) drops(from, producer, offset int64) bool {
	return slices.ContainsFunc(l.list(from), func(a kmsg.FetchResponseTopicPartitionAbortedTransaction) bool {
		return a.ProducerID == producer && a.FirstOffset <= offset && !slices.ContainsFunc(l.txns, func(t *faultyTxn) bool {
			hasMarker := t.fault != removedMarker && t.fault != unwrittenMarker
			return t.producer == producer && t.aborted && hasMarker && max(from, a.FirstOffset) <= t.marker && t.marker < offset
		})
	})
}

// faultyRead is the result of a read of a faultyLog.
type faultyRead struct {
	Wrong        []int64 // the offsets that have leaked or were skipped
	Warned, Held bool
	Took         time.Duration
}

func (l *faultyLog) read(t *testing.T, opts ...kgo.Opt) (result faultyRead) {
	rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, l.log...)
		env.Update(func() {
			stub.LSO = l.LSOs[0]
			stub.MaxBatches = l.MaxBatches
			env.FetchDelay = l.Delay
			stub.Distort = func(pf rctest.PartitionFetch, serve rctest.Serve) *kmsg.FetchResponseTopicPartition {
				p := serve(pf.Offset)
				if pf.Isolation == 1 {
					p.AbortedTransactions = l.list(pf.Offset)
				} else if l.RefusesLookAheads {
					p = rctest.ErrorPartition(kerr.PolicyViolation)
				}
				return p
			}
		})
		env.EnableCompaction()
		var warnings rctest.WarningLog
		opts = append(opts, rctest.StartAt(l.Start), kgo.WithLogger(&warnings), rcconsumer.ReplicaFetchBytes(l.ReplicaFetchBytes))
		if l.LittleRoom {
			opts = append(opts, rcconsumer.BufferBytes(1))
		}
		c := env.Consumer(opts...)

		var got []int64
		for lsos := l.LSOs; len(lsos) > 0 && !result.Held; {
			env.UpdateOffsets(func() { stub.LSO = lsos[0] })
			require.Less(t, env.Elapsed(), 30*time.Minute, "stalled after %v", got)
			fetches := rctest.Poll(c, 100*time.Millisecond)
			got = append(got, rctest.Offsets(fetches)...)
			if err := fetches.Err(); err != nil && !rctest.TimedOut(fetches) {
				require.ErrorAs(t, err, new(*rcconsumer.AnomalyError))
				result.Held = true
			}
			if pos := rctest.Position(c); pos.CaughtUp() && pos.LastStableOffset >= lsos[0] {
				lsos = lsos[1:]
			}
		}
		require.IsIncreasing(t, got)
		result.Took = env.Elapsed()
		env.Sleep(time.Second) // a poll can precede the warning

		for offset := l.Start; offset < rctest.Position(c).Next; offset++ {
			if slices.Contains(got, offset) != slices.Contains(l.committed, offset) {
				result.Wrong = append(result.Wrong, offset)
			}
		}
		result.Warned = len(warnings.Lines()) > 0
	})
	return result
}

// has reports whether any transaction has one of the faults.
func (l *faultyLog) has(faults ...txnFault) bool {
	return slices.ContainsFunc(l.txns, func(t *faultyTxn) bool { return slices.Contains(faults, t.fault) })
}

// The control trusts each list. The default is wrong about no other record, and is never silently wrong where the
// control warns. Within its limits, it is exact if the log has all markers.
func TestRandomFaultyLogs(t *testing.T) {
	const corrects, exceeds, holds = "the default corrects the list", "a wait exceeds its limit", "an unwritten marker holds the partition"
	coverage := testseed.NewCoverage(t, map[string]int{corrects: 5, exceeds: 10, holds: 2})
	for i, seed := range testseed.Series(t, cmp.Or(*replicaCases, kafkatest.ByTier[uint64](100, 600, 3000))) {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			l, c := drawFaultyLog(rand.New(rand.NewPCG(seed, 4))), coverage.NewCase()
			got, control := l.read(t), l.read(t, trustList)
			c.Applies(corrects, len(got.Wrong) < len(control.Wrong) && !got.Held)
			t.Logf("%v\n%+v, control %+v", l, got, control)

			if l.MaxBatches != 1 {
				// A list depends on where its response begins, and that differs between two reads.
				control.Wrong = l.misjudgedByAnyList()
			}
			require.Subset(t, control.Wrong, got.Wrong)
			require.True(t, got.Warned || !control.Warned || len(got.Wrong) == 0) // no list has had the copies from a look-ahead
			require.True(t, l.Faulty || !got.Warned)
			require.True(t, l.has(unwrittenMarker) || !got.Held)
			if !c.Applies(exceeds, got.Took > 5*time.Second) && !l.RefusesLookAheads && !l.has(removedMarker, unwrittenMarker) {
				// A listed transaction has the shorter limit.
				require.Empty(t, slices.DeleteFunc(slices.Clone(got.Wrong), func(offset int64) bool {
					return slices.Contains(l.committed, offset) && (l.ReplicaFetchBytes < 1<<20 || l.LittleRoom)
				}))
			}
			c.Applies(holds, got.Held)
		})
	}
}
