package inspect

import (
	"context"
	"errors"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/segment"
)

// directory is a source that reads segment files.
type directory struct {
	app      *cli.App
	log      *segment.Log
	throttle cli.Throttle
	problems *cli.LogProblems
	reported int // a second scan finds the same problems again
}

func (d *directory) info() origin {
	return origin{topic: d.log.Topic, partition: d.log.Partition, start: d.log.StartOffset, log: d.log}
}

func (*directory) transactionalIDs(context.Context, []int64) map[int64]string { return nil }

func (d *directory) offsetAt(ctx context.Context, when time.Time) (int64, error) {
	offset := int64(-1)
	err := d.scanUntil(ctx, func(b *segment.Batch) (done bool, err error) {
		offset, err = leader.FirstAt(b, when.UnixMilli(), d.log.StartOffset)
		return offset >= 0, err
	})
	return offset, err
}

func (d *directory) recordAt(ctx context.Context, when time.Time) (int64, error) {
	search := leader.NewTimeSearch(when.UnixMilli(), d.log.StartOffset)
	err := d.scanUntil(ctx, func(b *segment.Batch) (done bool, err error) {
		err = search.Add(b)
		return search.Done(), err
	})
	return search.Offset(), err
}

func (d *directory) scanUntil(ctx context.Context, visit func(*segment.Batch) (done bool, err error)) error {
	_, err := d.scan(ctx, 0, segment.Visitor{Batch: func(b *segment.Batch, _ *segment.Transaction) error {
		done, err := visit(b)
		if done {
			return errDone
		}
		return err
	}})
	if errors.Is(err, errDone) {
		return nil
	}
	return err
}

// scan starts at the first segment, because the LSO depends on earlier transactions.
func (d *directory) scan(ctx context.Context, _ int64, v segment.Visitor) (segment.Summary, error) {
	_, size := d.log.Size()
	bar := d.app.NewProgressBar(size/1e6, "MB")
	defer bar.Close()
	read := int64(0)
	problems := 0
	summary, err := d.log.Scan(ctx, segment.Visitor{
		Transaction: v.Transaction,
		Batch: func(b *segment.Batch, t *segment.Transaction) error {
			before := read
			read += int64(len(b.Bytes()))
			if read/1e6 > before/1e6 {
				bar.Set(read / 1e6)
			}
			if err := d.throttle.Wait(ctx, len(b.Bytes())); err != nil || v.Batch == nil {
				return err
			}
			return v.Batch(b, t)
		},
		Problem: func(p segment.Problem) {
			problems++
			if problems > d.reported {
				d.reported = problems
				bar.Close()
				d.problems.Report(p)
			}
			if v.Problem != nil {
				v.Problem(p)
			}
		},
	})
	d.problems.Undecided = d.problems.Undecided || summary.Unknown > 0
	return summary, err
}
