package consume

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/rcconsumer"
)

// This file finds the start offsets of --last.
//
// A Fetch reads only forwards, so the search reads windows of offsets, each before the previous one. A window is
// meant to have a fifth of the bytes of all earlier ones, which bounds the bytes that precede the result.

const (
	windowShare    = 5
	minWindowBytes = 8 << 10
	// The limits of a request for one partition. A slow link raises the latter.
	minSearchFetch, maxSearchFetch = 1 << 10, 1 << 20
)

// lastFinder implements --last. It is not safe for concurrent use.
type lastFinder struct {
	app     *cli.App
	leaders *leader.Client
	spec    readSpec

	searched       atomic.Int64   // offsets, in the current call of find
	keepingMarkers map[int32]bool // by broker
}

// start returns the ranges that do not fail, each from the first of its last records. They must begin at the
// end of the log, or where the time of --until may be. One that ends later awaits its end instead, because its last
// records are not yet known.
func (f *lastFinder) start(ctx context.Context, ranges []offsetRange, failed *failures) (started []offsetRange, err error) {
	var reached []*offsetRange
	for i := range ranges {
		rng := &ranges[i]
		rng.awaitsEnd = rng.until > rng.from
		if !rng.awaitsEnd {
			reached = append(reached, rng)
		}
	}
	errs := f.find(ctx, reached)
	for i, rng := range ranges {
		if err := errs[&ranges[i]]; err != nil {
			failed.Add(err)
		} else {
			started = append(started, rng)
		}
	}
	return started, ctx.Err()
}

// rewind is like start for ranges whose end the log has reached since. It moves the consumer.
func (f *lastFinder) rewind(ctx context.Context, consumer *rcconsumer.Consumer, verdicts *wrongVerdicts, ranges []*offsetRange) map[*offsetRange]error {
	errs := f.find(ctx, ranges)
	for _, rng := range ranges {
		verdicts.begin(*rng)
		consumer.SetOffsets(map[string]map[int32]kgo.EpochOffset{rng.topic: {rng.partition: {Offset: rng.from, Epoch: -1}}})
	}
	return errs
}

// find moves the start of each range to the first of its last records, and returns the errors by range.
func (f *lastFinder) find(ctx context.Context, ranges []*offsetRange) map[*offsetRange]error {
	isolation := broker.ReadCommitted
	if f.spec.uncommitted {
		isolation = broker.ReadUncommitted
	}
	var all []*backwardSearch
	var total int64
	for _, rng := range ranges {
		end := rng.until
		if end == noEnd {
			end = rng.from
		}
		all = append(all, &backwardSearch{
			finder: f, partition: rng.leader, from: end, hi: end, missing: f.spec.last, step: f.spec.last, replay: f.newReplay(ctx, rng.leader, end),
		})
		total += max(0, end-rng.leader.LogStart)
	}
	defer f.showProgress(ctx, total)()
	active := slices.DeleteFunc(slices.Clone(all), (*backwardSearch).done)
	for len(active) > 0 {
		var cursors []*leader.Cursor
		for _, s := range active {
			cursors = append(cursors, s.beginWindow())
		}
		f.leaders.Read(ctx, isolation, cursors)
		f.followRetention(ctx, active)
		if !f.spec.uncommitted {
			f.decide(ctx, active)
		}
		for _, s := range active {
			s.endWindow()
		}
		active = slices.DeleteFunc(active, (*backwardSearch).done)
	}
	failed := make(map[*offsetRange]error)
	for i, s := range all {
		if s.missing > 0 { // the consumer may find that an abort marker is not the batch's own
			s.from = min(s.from, s.partition.LogStart)
		}
		ranges[i].from = max(s.from, s.partition.LogStart)
		if err := s.partition.Err; err != nil {
			failed[ranges[i]] = fmt.Errorf("searching %s for its last records, at offset %d: %w", s.partition, s.window.Next, err)
		}
	}
	return failed
}

// decide finds the aborted batches of the windows that have been read.
func (f *lastFinder) decide(ctx context.Context, searches []*backwardSearch) {
	searches = slices.DeleteFunc(slices.Clone(searches), func(s *backwardSearch) bool { return s.window.abandoned || s.partition.Err != nil })
	for _, s := range searches {
		s.replay.begin(f.newWait(), &s.window, s.hi)
	}
	f.lookAhead(ctx, searches)
	for _, s := range searches {
		s.replay.finish()
	}
}

// followRetention lets a search go on if the beginning of its window has been deleted.
func (f *lastFinder) followRetention(ctx context.Context, searches []*backwardSearch) {
	for _, s := range searches {
		p := s.partition
		if err := p.Err; errors.Is(err, kerr.OffsetOutOfRange) {
			p.Err = nil
			s.window.abandoned = true
			f.leaders.LoadOffsets(ctx, []*leader.Partition{p})
			if p.Err == nil && p.LogStart <= s.window.Next {
				p.Err = err
			}
		}
	}
}

// showProgress draws a bar on a terminal, and otherwise prints a line at each stallAfter.
func (f *lastFinder) showProgress(ctx context.Context, total int64) (stop func()) {
	const tick = 250 * time.Millisecond
	f.searched.Store(0)
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		var bar *cli.ProgressBar
		for elapsed := tick; contexts.Sleep(ctx, tick); elapsed += tick {
			if elapsed == tick {
				bar = f.app.NewProgressBar(total, "offsets searched")
			}
			bar.Set(f.searched.Load())
			if bar == nil && elapsed%stallAfter == 0 {
				f.app.Infof("searching at %s for the last records: %d of at most %d offsets", f.spec.isolation(), f.searched.Load(), total)
			}
		}
		bar.Close()
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// backwardSearch counts the deliverable records of a partition, from an offset backwards.
type backwardSearch struct {
	finder    *lastFinder
	partition *leader.Partition

	hi      int64 // the offsets from here on are counted
	from    int64 // the first of the counted records, or the end of the search if there is none
	missing int64 // records
	bytes   int64 // of the batches from hi on

	step int64 // the offsets of the next window; at least missing, because all of those are needed
	// floor is where an abandoned window has ended, or 0. Later ones approach it by halves, because the gap that has
	// caused so large a window may end anywhere.
	floor       int64
	offsetBytes float64 // in the latest window that had any

	replay replay
	window window
}

// window is the read of the offsets from start to backwardSearch.hi.
type window struct {
	leader.Cursor
	start     int64 // it falls to the first record of the first batch
	bytes     int64
	records   []offsetRun // in offset order
	responses []markerwait.Response
	abandoned bool // it seems too large, or has a corrupt batch that may not be needed
}

// offsetRun is the offsets of consecutive records of a batch.
type offsetRun struct {
	first, count int64
	batch        int64 // its last offset
	err          error // the rest of the batch cannot be decoded, which matters only if it is not aborted
}

func (s *backwardSearch) done() bool {
	return s.missing == 0 || s.hi <= s.partition.LogStart || s.partition.Err != nil
}

func (s *backwardSearch) targetBytes() int64 { return max(minWindowBytes, s.bytes/windowShare) }

func (s *backwardSearch) beginWindow() *leader.Cursor {
	start := s.hi - min(s.step, s.hi-s.partition.LogStart)
	s.window = window{start: start, Cursor: leader.Cursor{Partition: s.partition, Next: start, End: s.hi, Needed: s.hi, Consume: s.consume}}
	s.sizeNextFetch()
	if s.step > s.missing { // a sample shows whether the window is too large
		s.window.Size = min(s.window.Size, int32(min(s.targetBytes()/8, maxSearchFetch)))
	}
	return &s.window.Cursor
}

// unreadBytes estimates the rest of the window.
func (s *backwardSearch) unreadBytes() float64 {
	return float64(s.window.End-s.window.Next) * s.offsetBytes
}

// sizeNextFetch avoids fetching beyond the window.
func (s *backwardSearch) sizeNextFetch() {
	s.window.Size = int32(min(s.unreadBytes()+minSearchFetch, maxSearchFetch))
}

func (s *backwardSearch) consume(fetched *leader.Fetched) error {
	w := &s.window
	in := &s.replay.in
	in.LastStableOffset = max(in.LastStableOffset, s.partition.LSO, fetched.LastStableOffset) // a response may have -1
	in.HighWatermark = max(in.HighWatermark, s.partition.HW, fetched.HighWatermark)
	err := w.add(fetched, s.finder.spec.uncommitted)
	if w.bytes > 0 {
		s.offsetBytes = float64(w.bytes) / float64(max(1, min(w.Next, w.End)-w.start))
	}
	switch unread := w.End - w.Next; {
	case unread <= 0:
		return nil
	case unread > s.missing && (err != nil || float64(w.bytes)+s.unreadBytes() > 2*float64(s.targetBytes())):
		w.abandoned = true
		w.End = w.Next
		return nil
	}
	s.sizeNextFetch()
	return err
}

// add moves the window's read past the valid batches of a response, and returns the error of the one after them.
func (w *window) add(fetched *leader.Fetched, uncommitted bool) error {
	// This scan keeps the batches that a marker of a later response may commit.
	res := new(pass.Scanner).Scan(pass.Options{Offset: w.Next, ReadUncommitted: true}, fetched.RecordBatches, nil)
	from := w.Next
	if len(res.Kept) > 0 && res.Kept[0].Batch.BaseOffset() < w.start {
		// The window gets all records of its first batch. Otherwise earlier ones would seem to end in an offset gap.
		w.start = max(w.LogStart, min(w.start, leader.FirstOffset(res.Kept[0].Batch)))
		from = w.start
	}
	if !uncommitted {
		response, err := pass.Headers(from, fetched.RecordBatches, fetched.AbortedTransactions)
		if len(response.Headers) == 0 {
			return err
		}
		w.responses = append(w.responses, response)
		res.Next = response.End()
		res.Err = err
	}

	w.bytes += res.Extent.Bytes
	for _, k := range res.Kept {
		if k.First() < min(w.End, res.Next) {
			w.addRecords(k)
		} else {
			w.bytes -= int64(len(k.Batch.Bytes()))
		}
	}
	w.Next = res.Next
	return res.Err
}

// addRecords decodes only a batch from which compaction has removed records, or one of an old format.
func (w *window) addRecords(k pass.Kept) {
	add := func(first, end int64) {
		first = max(first, w.start)
		end = min(end, w.End)
		if first < end {
			w.records = append(w.records, offsetRun{first: first, count: end - first, batch: k.Last})
		}
	}
	if int64(k.Records) == k.Last-k.Batch.BaseOffset()+1 {
		add(k.Batch.BaseOffset(), k.Last+1)
		return
	}

	k.From = min(k.From, w.start)
	records, err := new(pass.Decoder).Append(nil, k)
	for _, r := range records {
		add(r.Offset, r.Offset+1)
	}
	if err != nil {
		w.records = append(w.records, offsetRun{first: k.First(), batch: k.Last, err: err})
	}
}

// endWindow counts the window's records, and chooses the size of the next.
func (s *backwardSearch) endWindow() {
	w := &s.window
	switch {
	case s.partition.Err != nil:
		return
	case w.abandoned:
		s.floor = w.Next
	default:
		s.count(w)
	}
	if s.floor > 0 && s.floor < s.hi {
		s.step = min(s.step, (s.hi-s.floor+1)/2)
	}
	s.step = max(s.step, s.missing)
}

func (s *backwardSearch) count(w *window) {
	for _, run := range slices.Backward(w.records) {
		if _, dropped := slices.BinarySearch(s.replay.dropped, run.batch); dropped || s.missing == 0 {
			continue
		}
		if run.err != nil {
			s.partition.Err = run.err
			w.Next = run.first
			return
		}
		n := min(run.count, s.missing)
		s.missing -= n
		s.from = run.first + run.count - n
	}
	if w.bytes >= s.targetBytes()/4 { // it has passed the gap
		s.floor = 0
	}
	s.bytes += w.bytes
	s.finder.searched.Add(s.hi - w.start)
	const maxGrowth = 4
	growth := min(maxGrowth, float64(s.targetBytes())/float64(max(1, w.bytes)))
	s.step = int64(min(float64(s.hi-w.start)*growth, math.MaxInt64/2))
	s.hi = w.start
}
