package inspect

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/segment"
)

// liveCount is the count of one live partition.
type liveCount struct {
	origin
	summary segment.Summary
	// unmarked counts the records without a marker in transactions that began below the
	// LSO, which the broker therefore regards as ended.
	unmarked int64
	err      error
}

// visitor starts the count again for a source.
func (c *liveCount) visitor(l *live) segment.Visitor {
	*c = liveCount{origin: l.sampled}
	return segment.Visitor{Transaction: func(t *segment.Transaction) error {
		if t.Outcome == segment.Undecided && max(t.FirstOffset, c.start) < c.lso {
			c.unmarked += t.Records
		}
		return nil
	}}
}

// countLive adds every partition that can be read, and returns the first failure.
func (r *countReport) countLive(ctx context.Context, t *target, client *kgo.Client) (err error) {
	lt, err := t.openTopic(ctx, client)
	if err != nil {
		return err
	}
	for i, c := range lt.countTogether(ctx) {
		p := lt.partitions[i]
		if lt.recount(ctx, p, c); c.err != nil {
			if err == nil {
				err = fmt.Errorf("%s: %w", p, c.err)
			}
			continue
		}
		if c.unmarked > 0 {
			t.app.Warnf("%s: a transaction below the LSO has no marker; its outcome is unknown", p)
			c.summary.Open, c.summary.Unknown, t.problems.Undecided = c.summary.Open-c.unmarked, c.summary.Unknown+c.unmarked, true
		}
		r.add(c.origin, c.summary)
	}
	return err
}

// countTogether reads all partitions once, in shared requests.
func (lt *liveTopic) countTogether(ctx context.Context) []*liveCount {
	var offsets int64
	for _, p := range lt.partitions {
		if p.Err == nil {
			offsets += p.HW - p.LogStart
		}
	}
	bar := lt.newProgress(offsets)
	defer bar.Close()
	counts := make([]*liveCount, len(lt.partitions))
	scans := map[*liveCount]*liveScan{}
	var cursors []*leader.Cursor
	for i, p := range lt.partitions {
		c := &liveCount{}
		counts[i] = c
		c.err = lt.read(p, func(l *live) error {
			scans[c] = l.newScan(min(p.LogStart, p.HW), c.visitor(l), bar)
			cursors = append(cursors, &scans[c].Cursor)
			return nil
		})
	}
	lt.client.Read(ctx, leader.ReadUncommitted, cursors)
	for c, s := range scans {
		c.summary, c.err = s.finish()
	}
	return counts
}

// recount reads a partition alone if its log changed under the first read. That includes
// a missing marker, because a broker reads its HW and LSO one after the other.
func (lt *liveTopic) recount(ctx context.Context, p *leader.Partition, c *liveCount) {
	count := func(l *live) (err error) {
		c.summary, err = l.scan(ctx, 0, c.visitor(l))
		return err
	}
	if c.err == nil && c.unmarked > 0 {
		lt.resample(ctx, p)
		c.err = lt.read(p, count)
	}
	c.err = lt.reread(ctx, p, c.err, count)
}
