package inspect

import (
	"context"

	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/segment"
)

// scanSpec describes the scan of one partition.
type scanSpec struct {
	from    int64
	needed  int64 // the visitor does not end the scan below this offset
	visitor segment.Visitor
}

// scanPlan returns a partition's scan. It is called again if the scan starts over. The
// visitors of different partitions run concurrently.
type scanPlan func(*live) (scanSpec, error)

type partitionScan struct {
	summary segment.Summary
	err     error
}

// scanAll returns a result for each partition. The scans share their requests.
func (lt *liveTopic) scanAll(ctx context.Context, plan scanPlan) []partitionScan {
	results := make([]partitionScan, len(lt.partitions))
	scans := make([]*liveScan, len(lt.partitions))
	var cursors []*leader.Cursor
	var offsets int64
	bar := &progress{}
	for i, p := range lt.partitions {
		results[i].err = lt.read(p, func(l *live) error {
			spec, err := plan(l)
			if err == nil {
				scans[i] = l.newScan(spec, bar)
				cursors = append(cursors, &scans[i].Cursor)
				offsets = offsets + scans[i].End - scans[i].Next
			}
			return err
		})
	}
	bar.ProgressBar = lt.app.NewProgressBar(offsets, "offsets")
	lt.client.Read(ctx, broker.ReadUncommitted, cursors)
	bar.Close()
	for i, p := range lt.partitions {
		if scans[i] != nil {
			results[i].summary, results[i].err = scans[i].finish(ctx)
		}
		results[i] = lt.finishScan(ctx, p, results[i], plan)
	}
	return results
}

// finishScan scans a partition again if its log changed under the first scan. It does so
// alone, to stay ahead of retention.
func (lt *liveTopic) finishScan(ctx context.Context, p *leader.Partition, result partitionScan, plan scanPlan) partitionScan {
	err := lt.reread(ctx, p, result.err, func(*live) error {
		result = lt.scanAlone(ctx, p, plan)
		return result.err
	})
	return partitionScan{result.summary, err}
}

func (lt *liveTopic) scanAlone(ctx context.Context, p *leader.Partition, plan scanPlan) (result partitionScan) {
	result.err = lt.read(p, func(l *live) error {
		spec, err := plan(l)
		if err == nil {
			result.summary, err = l.run(ctx, spec)
		}
		return err
	})
	return result
}
