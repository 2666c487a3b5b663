package inspect

import (
	"context"
	"errors"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/cli"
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
	ms := when.UnixMilli()
	_, err := d.scan(ctx, 0, segment.Visitor{Batch: func(b *segment.Batch, _ *segment.Transaction) error {
		if b.Magic() == 2 && b.MaxTimestamp() < ms {
			return nil
		}
		records, err := b.Decode(d.log.StartOffset)
		for _, r := range records {
			if r.Timestamp.UnixMilli() >= ms {
				offset = r.Offset
				return errDone
			}
		}
		return err
	}})
	if errors.Is(err, errDone) {
		err = nil
	}
	return offset, err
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
