package partition

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
)

// hookLog has kgo's hooks for records and batches.
type hookLog struct {
	buffered, polled, discarded []int64
	batches                     int
	// onBatch runs once, in the first hook for a chunk, unless it is nil.
	onBatch func()
}

func (f *fixture) hook() *hookLog {
	h := new(hookLog)
	f.p.env.Hooks = NewRecordHooks([]kgo.Hook{h}, func(int32) kgo.BrokerMetadata { return kgo.BrokerMetadata{} })
	return h
}

func (h *hookLog) OnFetchBatchRead(kgo.BrokerMetadata, string, int32, kgo.FetchBatchMetrics) {
	h.batches++
	if h.onBatch != nil && h.batches == 1 {
		h.onBatch()
	}
}

func (h *hookLog) OnFetchRecordBuffered(r *kgo.Record) { h.buffered = append(h.buffered, r.Offset) }

func (h *hookLog) OnFetchRecordUnbuffered(r *kgo.Record, polled bool) {
	if polled {
		h.polled = append(h.polled, r.Offset)
	} else {
		h.discarded = append(h.discarded, r.Offset)
	}
}

func TestHooksGetNoDroppedRecord(t *testing.T) {
	for name, drop := range map[string]func(*State){
		"a seek": func(p *State) { p.Seek(at(9)) }, "an eviction": (*State).Evict, "dropped chunks": (*State).DropDecoded, "a stop": (*State).Stop,
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{}, exactly(0))
			h := f.hook()
			f.fetch(data(0, 2))
			f.take(1)
			drop(f.p)
			require.Equal(t, []int64{0}, h.buffered)
			require.Equal(t, []int64{0}, h.polled)
			require.Empty(t, h.discarded)
			require.Equal(t, 1, h.batches)
		})
	}
}

func TestSeekWhileThePollHasReleasedTheLock(t *testing.T) {
	for name, inHook := range map[string]bool{"for decoding": false, "for a hook": true} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{}, exactly(0))
			h := f.hook()
			seek := func() {
				_, ok := f.p.Take(Visit{Limit: &fetchbuf.Limit{Records: 1}}, new(Taken))
				require.False(t, ok, "another poll skips the partition")
				f.p.Seek(at(9))
			}
			if inHook {
				h.onBatch = seek
			} else {
				f.trim = seek
			}
			f.fetch(data(0, 2))
			f.requireError(nil)
			require.Empty(t, h.buffered)
			require.Equal(t, inHook, h.batches == 1)
			require.EqualValues(t, 9, f.position())
			require.Zero(t, f.p.env.Budget.Buffered())
		})
	}
}

func TestUndecodableBatchIsRetriedUntilItDecodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFixture(t, Config{}, exactly(0))
		began := time.Now()
		f.fetch(data(0, 1))
		f.take(2)
		for n := 1; n <= 2; n++ {
			f.fetch(data(2, 3).Trailing(3), data(4, 5))
			f.requireError(errBatch)
			require.Equal(t, fetchsched.StuckBackoff(n), f.backoff())
			require.Equal(t, began, f.p.Health().Decode.Since)
			time.Sleep(f.backoff())
		}
		f.fetch(data(2, 3), data(4, 5).Trailing(3))
		f.take(2)
		require.False(t, f.p.Health().Decode.Active())
		f.requireError(errBatch)
		require.Equal(t, time.Now(), f.p.Health().Decode.Since, "another batch begins another streak")
		f.p.Seek(at(0))
		require.False(t, f.p.Health().Decode.Active())
	})
}

// incompressible returns a compressed batch with one record of the given size.
func incompressible(size int) batchtest.Batch {
	value := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	return data(0, 0).With(batchtest.Record{Value: value}).Codec(batchtest.Snappy)
}

func TestTooLargeBatchStopsThePartition(t *testing.T) {
	f := newFixture(t, Config{MaxDecompressed: 100}, exactly(0))
	f.fetch(incompressible(200))
	f.requireError(errBatch)
	require.ErrorIs(t, f.p.Health().Stop.Err, errBatch)
	require.False(t, f.fetchable())
}

func TestDecodeAhead(t *testing.T) {
	large := incompressible(minAheadBytes)
	for name, test := range map[string]struct {
		cfg            Config
		batch          batchtest.Batch
		paused         bool
		tried, decoded bool
	}{
		"a large compressed batch": {Config{}, large, false, true, true},
		"a small one":              {Config{}, incompressible(100), false, false, false},
		"one above the share":      {Config{}, incompressible(1 << 19), false, true, false},
		"a custom decompressor":    {Config{Decompressor: kgo.DefaultDecompressor()}, large, false, false, false},
		"a pause":                  {Config{}, large, true, false, false},
	} {
		subtest(t, name, func(t *testing.T) {
			f := newFixture(t, test.cfg, exactly(0))
			f.p.env.Budget = fetchbuf.NewBudget(4<<20, -1, nil)
			if test.paused {
				f.pause()
			}
			require.Equal(t, test.tried, f.eventsOf(func() { f.fetch(test.batch) }).Decode)
			require.False(t, f.eventsOf(f.p.DecodeAhead).Decode)
			f.resume()
			decodedByPoll := false
			f.trim = func() { decodedByPoll = true }
			f.take(1)
			require.Equal(t, test.decoded, !decodedByPoll)
		})
	}
}

func TestPollWaitsForTheChunkThatIsBeingDecoded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFixture(t, Config{}, exactly(0))
		f.p.env.Budget = fetchbuf.NewBudget(4<<20, -1, nil)
		f.fetch(incompressible(minAheadBytes))
		polled := make(chan []*kgo.Record, 1)
		f.trim = func() {
			go func() {
				rs, _ := f.poll(9)
				polled <- rs
			}()
			synctest.Wait()
			require.Empty(t, polled)
		}
		f.p.DecodeAhead()
		require.Len(t, <-polled, 1)
	})
}

func TestChunkThatAPollIsOpeningIsNotDropped(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	h := f.hook()
	h.onBatch = func() {
		require.Less(t, h.batches, 2, "the poll decodes the batch again")
		f.p.DropDecoded()
	}
	f.fetch(data(0, 2))
	f.take(3)
	require.Equal(t, []int64{0, 1, 2}, h.buffered)
}
