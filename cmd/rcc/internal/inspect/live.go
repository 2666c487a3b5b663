package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/segment"
)

// minFetchBytes is the size of the first Fetch. The deciding marker is usually near.
const minFetchBytes = 64 << 10

var errRewritten = errors.New("a new leader rewrote the log")

// live is a source that fetches from a partition's leader.
type live struct {
	*liveTopic
	at      *leader.Partition
	sampled origin
	epoch   int32 // of the leader when sampled
	// hasFences is set once a scan has taken its missing offsets for fences.
	hasFences bool
}

// newLive returns a source for the offsets that were last sampled.
func newLive(topic *liveTopic, p *leader.Partition) *live {
	sampled := origin{topic: p.Topic, partition: p.Index, start: p.LogStart, live: true, lso: p.LSO, hw: p.HW}
	return &live{liveTopic: topic, at: p, sampled: sampled, epoch: p.LeaderEpoch}
}

func (l *live) info() origin { return l.sampled }

func (l *live) scan(ctx context.Context, from int64, v segment.Visitor) (segment.Summary, error) {
	return l.run(ctx, scanSpec{from: from, visitor: v})
}

func (l *live) run(ctx context.Context, spec scanSpec) (segment.Summary, error) {
	bar := &progress{}
	s := l.newScan(spec, bar)
	bar.ProgressBar = l.app.NewProgressBar(s.End-s.Next, "offsets")
	defer bar.Close()
	l.client.Read(ctx, broker.ReadUncommitted, []*leader.Cursor{&s.Cursor})
	return s.finish(ctx)
}

// liveScan classifies the batches that a cursor reads.
type liveScan struct {
	leader.Cursor
	source        *live
	holes         *holeCheck
	unmarked      []*segment.Transaction // the latest that have a MarkerProblem
	unmarkedTotal int64
}

func (l *live) newScan(spec scanSpec, bar *progress) *liveScan {
	from := min(max(spec.from, l.sampled.start), l.sampled.hw)
	s := &liveScan{Cursor: leader.Cursor{Partition: l.at, Next: from, End: l.sampled.hw, Size: minFetchBytes, Needed: spec.needed}, source: l}
	s.holes = l.newHoleCheck(from, s.watchMarkers(spec.visitor))
	batches := batchReader{end: l.sampled.hw, epoch: l.epoch, add: s.holes.add}
	s.Consume = func(f *leader.Fetched) error {
		next, err := batches.read(f.RecordBatches, s.Next)
		bar.add(next - s.Next)
		s.Next = next
		s.Grow()
		return err
	}
	return s
}

// finish returns the result of the read, and clears the partition's error.
func (s *liveScan) finish(ctx context.Context) (summary segment.Summary, err error) {
	if s.EmptyTail { // no transaction follows that could claim those offsets
		s.holes.fences.refuted = true
	}
	if s.Err != nil {
		err = fmt.Errorf("reading offset %d: %w", s.Next, s.Err)
		s.Err = nil
	} else {
		summary, err = s.holes.finish(s.End)
	}
	if err == nil || errors.Is(err, errDone) {
		err = cmp.Or(s.confirmFences(ctx), err)
	}
	if errors.Is(err, errNotFences) {
		s.source.notFences[s.Partition] = true
	}
	if err == nil || errors.Is(err, errDone) {
		err = cmp.Or(s.confirmUnmarked(ctx), err)
	}
	if hole := s.holes.unexplained; hole != nil && (err == nil || errors.Is(err, errDone)) {
		s.source.problems.Report(*hole)
	}
	summary.LastStableOffset = s.source.sampled.lso
	return summary, err
}

// timeQuery identifies a call of offsetAt or recordAt.
type timeQuery struct {
	when        time.Time
	recordsOnly bool
}

func (l *live) offsetAt(ctx context.Context, when time.Time) (int64, error) {
	return l.lookUp(ctx, timeQuery{when: when})
}

func (l *live) recordAt(ctx context.Context, when time.Time) (int64, error) {
	return l.lookUp(ctx, timeQuery{when: when, recordsOnly: true})
}

// lookUp looks a time up in all selected partitions when the first one needs it.
func (l *live) lookUp(ctx context.Context, q timeQuery) (int64, error) {
	bound := cli.Bound{Kind: cli.AtTime, When: q.when}
	find := l.client.OffsetsAt
	if q.recordsOnly {
		find = l.client.RecordsAt
	}
	if l.atTime[q] == nil {
		l.atTime[q] = find(ctx, l.partitions, bound)
	}
	offset, ok := l.atTime[q][l.at]
	if !ok {
		offset = find(ctx, []*leader.Partition{l.at}, bound)[l.at]
	}
	return offset, l.at.Err
}

// batchReader validates the batches of successive responses, and passes those below end to add.
type batchReader struct {
	end   int64
	epoch int32 // of the leader when the offsets were sampled
	add   func(*segment.Batch) error
	begun bool // it has passed a batch
}

// read adds the batches of a response, and returns the next offset to fetch.
func (r *batchReader) read(raw []byte, from int64) (next int64, err error) {
	var b segment.Batch
	batches := pass.NewBatchReader(raw, from)
	for next = from; next < r.end; {
		b.Batch, err = batches.Next()
		if errors.Is(err, batchdecode.ErrTruncated) && next > from {
			break
		}
		if err == nil {
			b, err = segment.NewBatch(b.Batch)
		}
		// A batch of the log cannot begin inside the previous one, so a proxy has rebuilt this one.
		if err == nil && r.begun && b.FirstOffset < from && b.Compacted() {
			b.FirstOffset = min(leader.FirstOffset(b.Batch), b.LastOffset()+1-b.Count)
		}
		switch {
		case err != nil:
			return next, err
		case next > from && b.FirstOffset < next, b.Count > b.LastOffset()-b.FirstOffset+1:
			return next, fmt.Errorf("the batch at offset %d overlaps another", b.FirstOffset)
		case b.LastOffset() < from:
			continue
		case b.FirstOffset >= r.end:
			return r.end, nil
		case r.epoch >= 0 && b.PartitionLeaderEpoch() > r.epoch:
			return next, errRewritten
		}
		r.begun = true
		if err := r.add(&b); err != nil {
			return next, err
		}
		next = b.LastOffset() + 1
	}
	return next, nil
}

func (lt *liveTopic) transactionalIDs(ctx context.Context, producerIDs []int64) map[int64]string {
	if len(producerIDs) == 0 || lt.noNames { // an empty filter would list all
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(lt.client.Kgo))
	defer cancel()
	listed, _ := kadm.NewClient(lt.client.Kgo).ListTransactions(ctx, producerIDs, nil) // the names are optional
	lt.noNames = ctx.Err() != nil
	names := make(map[int64]string)
	for name, t := range listed {
		names[t.ProducerID] = name
	}
	return names
}
