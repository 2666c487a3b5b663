package offsettest

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// batchByBatch keeps a consumer from fetching a log before its test has changed it.
func batchByBatch() []kgo.Opt {
	return []kgo.Opt{kgo.ConsumeTopics(rctest.Topic), kgo.FetchMaxPartitionBytes(1), kgo.MaxConcurrentFetches(1), rctest.Quiet()}
}

// The end is 20. Once the loop has its first record, the log grows to 40, and the cleaner removes an unread record.
// The loop takes no time, so no clock could tell.
func TestRecordsToEndReadsOnAfterAGap(t *testing.T) {
	for name, test := range map[string]struct {
		cleaned batchtest.Log
		last    int64
	}{
		"no gap":           {rctest.SingleRecordBatches(0, 19), 19},
		"inside a batch":   {append(rctest.SingleRecordBatches(0, 14), batchtest.Data(15, 19).Keep(15, 19)), 39},
		"an emptied batch": {append(rctest.SingleRecordBatches(0, 18), batchtest.Empty(19, 19)), 39},
		"between batches":  {slices.Concat(rctest.SingleRecordBatches(0, 14), rctest.SingleRecordBatches(16, 19)), 39},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.EnableCompaction()
				stub := env.Stub(0, rctest.SingleRecordBatches(0, 19)...)
				c := env.Consumer(batchByBatch()...)
				clean := sync.OnceFunc(func() {
					env.Sleep(100 * time.Millisecond) // the end is listed
					env.ReplaceLog(stub, 0, test.cleaned, rctest.SingleRecordBatches(20, 39))
				})
				records, err := readToEnd(t, c, func(*kgo.Record) { clean() })
				require.NoError(t, err)
				require.InDelta(t, test.last, records[len(records)-1].Offset, 2)
			})
		})
	}
}

// The handler takes 100 ms for each of 40 records, and the producer writes two meanwhile. Gaps come from the cleaner, or
// from a broker that hides markers.
func TestRecordsToEndBehindAFasterProducer(t *testing.T) {
	kafkatest.Slow(t)
	for name, test := range map[string]struct {
		compacted bool
		step      int64
		fails     bool
	}{
		"not compacted":       {false, 1, false},
		"not compacted, gaps": {false, 2, false},
		"compacted":           {true, 1, false},
		"compacted, gaps":     {true, 2, true},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				if test.compacted {
					env.EnableCompaction()
				}
				stub, next := env.Stub(0), int64(0)
				produce := func(n int) {
					for range n {
						env.AppendLog(stub, batchtest.Data(next, next))
						next += test.step
					}
				}
				produce(40)
				c := env.Consumer(batchByBatch()...)
				records, err := readToEnd(t, c, func(*kgo.Record) {
					env.Sleep(100 * time.Millisecond)
					produce(2)
				})
				if test.fails {
					require.ErrorContains(t, err, "compaction may have overtaken the read")
					return
				}
				require.NoError(t, err)
				require.InDelta(t, 40, len(records), 4)
			})
		})
	}
}

// The end is 20, and the record at 5 was replaced beyond it.
func TestRecordsToEndRemembersAGapUnderANewLeader(t *testing.T) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		env.EnableCompaction()
		lead := env.StubLeaders([2]int32{0, 0})
		stub := env.Stub(0, rctest.SingleRecordBatches(0, 19)...)
		c := env.Consumer(batchByBatch()...)
		cleaned := slices.Concat(rctest.SingleRecordBatches(0, 4), rctest.SingleRecordBatches(6, 39))
		records, err := readToEnd(t, c, func(r *kgo.Record) {
			switch r.Offset {
			case 0:
				env.Sleep(100 * time.Millisecond) // the end is listed
				env.ReplaceLog(stub, 0, cleaned)
			case 10:
				lead([2]int32{1, 1})
				env.ReplaceLog(stub, 1, cleaned)
			}
		})
		require.NoError(t, err)
		require.EqualValues(t, 39, records[len(records)-1].Offset)
	})
}

func TestRecordsToEndEndsAtABusyTailWithHiddenMarkers(t *testing.T) {
	for name, mode := range map[string]kgo.Opt{
		"default": rctest.Quiet(), "trusting the list": rctest.TrustList, "read_uncommitted": kgo.FetchIsolationLevel(kgo.ReadUncommitted()),
		"RequireMarkers": rcconsumer.RequireMarkers(),
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.EnableCompaction()
				rctest.WithoutWriteTxnMarkers(env)
				stub := env.Stub(0)
				commit := func(*kgo.Record) {
					env.Update(func() { // such a broker serves a committed record as a plain one
						stub.Log = append(stub.Log, batchtest.Data(stub.HW, stub.HW))
						stub.HW += 2
						stub.LSO = stub.HW
					})
					env.Sleep(10 * time.Millisecond)
				}
				commit(nil)
				records, err := readToEnd(t, env.Consumer(kgo.ConsumeTopics(rctest.Topic), rctest.Quiet(), mode), commit)
				require.NoError(t, err)
				require.Less(t, len(records), 5)
			})
		})
	}
}

// The record at 150 is replaced beyond the end of 200. It is so near that end that the partition counts as live.
func TestGapBelowTheKnownTailCountsWithHiddenMarkers(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.EnableCompaction()
		rctest.WithoutWriteTxnMarkers(env)
		stub := env.Stub(0, rctest.SingleRecordBatches(0, 199)...)
		records, err := readToEnd(t, env.Consumer(batchByBatch()...), func(r *kgo.Record) {
			env.Sleep(100 * time.Millisecond)
			if r.Offset == 0 {
				env.ReplaceLog(stub, 0, rctest.SingleRecordBatches(0, 149), rctest.SingleRecordBatches(151, 299))
			}
		})
		require.NoError(t, err)
		require.EqualValues(t, 299, records[len(records)-1].Offset)
	})
}

// The end is 20, and the record at 5 was replaced beyond it.
func TestRecordsToEndRemembersAGapAfterRetention(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.EnableCompaction()
		stub := env.Stub(0, rctest.SingleRecordBatches(0, 19)...)
		records, err := readToEnd(t, env.Consumer(batchByBatch()...), func(r *kgo.Record) {
			env.Sleep(100 * time.Millisecond)
			switch r.Offset {
			case 0:
				env.ReplaceLog(stub, 0, rctest.SingleRecordBatches(0, 4), rctest.SingleRecordBatches(6, 39))
			case 8:
				env.Update(func() { stub.Start = 14 })
			}
		})
		require.NoError(t, err)
		require.EqualValues(t, 39, records[len(records)-1].Offset)
	})
}

// The end has moved from 20 to 40, and then an unclean leader has only 30 offsets.
func TestRecordsToEndFailsOnceIfAMovedEndIsLost(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.EnableCompaction()
		stub := env.Stub(0, rctest.SingleRecordBatches(0, 19)...)
		c := env.Consumer(batchByBatch()...)
		cleanedTo := func(last int64) {
			env.ReplaceLog(stub, 0, rctest.SingleRecordBatches(0, 4), rctest.SingleRecordBatches(6, last))
		}
		_, err := readToEnd(t, c, func(r *kgo.Record) {
			switch r.Offset {
			case 0:
				env.Sleep(100 * time.Millisecond) // the end is listed
				cleanedTo(39)
			case 10:
				cleanedTo(29)
			}
		})
		require.ErrorContains(t, err, "truncated from offset 40 to 30")
		require.Empty(t, offsetsToEnd(t, c))
	})
}

// A later transaction is open when the handler has finished, and nothing has been compacted.
func TestSlowLoadWaitsForNoLaterTransaction(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.EnableCompaction()
		env.Produce(rctest.Topic, 0, "a", "b", "c")
		begin := sync.OnceFunc(func() { env.BeginTxn(rctest.Topic, 0, "open") })
		_, err := readToEnd(t, env.Consumer(kgo.ConsumeTopics(rctest.Topic)), func(*kgo.Record) {
			env.Sleep(time.Second)
			begin()
		})
		require.NoError(t, err)
		require.Less(t, env.Elapsed(), 3500*time.Millisecond)
	})
}

// cleanedLog is a partition with a cleaner, whose keys are never deleted.
type cleanedLog struct {
	keys   map[int64]string // by offset, for the records that remain
	latest map[string]int64
	end    int64
}

func (l *cleanedLog) write(key string) {
	l.keys[l.end] = key
	l.latest[key] = l.end
	l.end++
}

func (l *cleanedLog) clean() {
	maps.DeleteFunc(l.keys, func(offset int64, key string) bool { return offset < l.latest[key] })
}

// batches have three offsets each, apart from the last.
func (l *cleanedLog) batches() (log batchtest.Log) {
	for first := int64(0); first < l.end; first += 3 {
		last := min(first+2, l.end-1)
		var kept []int64
		for offset := first; offset <= last; offset++ {
			if _, remains := l.keys[offset]; remains {
				kept = append(kept, offset)
			}
		}
		if len(kept) > 0 {
			log = append(log, batchtest.Data(first, last).Keep(kept...))
		}
	}
	return log
}

func TestRandomLoadsBesideACleanerLackNoKey(t *testing.T) {
	const keys = 60
	for _, seed := range testseed.Series(t, kafkatest.ByTier[uint64](10, 60, 300)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.EnableCompaction()
				random, stub := rctest.NewRandom(seed), env.Stub(0)
				log := cleanedLog{keys: make(map[int64]string), latest: make(map[string]int64)}
				keyAt := make(map[int64]string)
				write := func(key int) {
					keyAt[log.end] = strconv.Itoa(key)
					log.write(strconv.Itoa(key))
				}
				for key := range keys {
					write(key)
				}
				env.ReplaceLog(stub, 0, log.batches())

				c := env.Consumer(batchByBatch()...)
				cache := make(map[string]int64)
				for call := range 3 {
					want := maps.Clone(log.latest)
					_, err := readToEnd(t, c, func(r *kgo.Record) {
						cache[keyAt[r.Offset]] = r.Offset
						env.Sleep(time.Duration(random.IntN(20)) * time.Millisecond)
						if random.IntN(5) == 0 {
							for range 3 { // a whole batch, so that no served one grows
								write(random.IntN(keys))
							}
						}
						if random.IntN(5) == 0 {
							log.clean()
						}
						env.ReplaceLog(stub, 0, log.batches())
					})
					require.NoError(t, err)
					for key, offset := range want {
						require.Contains(t, cache, key, "call %d", call)
						require.GreaterOrEqual(t, cache[key], offset, "call %d, key %s", call, key)
					}
					for range 30 {
						write(random.IntN(keys))
					}
					env.ReplaceLog(stub, 0, log.batches())
				}
			})
		})
	}
}
