package rcworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/progress"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker/internal/tracker"
)

// This file stores and restores the descriptions of Config.IsolateKeys. They go with the marks, so each
// commit has them.

// maxMetadataBytes is Kafka's default for offset.metadata.max.bytes.
const maxMetadataBytes = 4096

// describer encodes descriptions while kgo sends a commit. It is safe for concurrent use.
type describer struct {
	mu      sync.Mutex
	limit   int // it only falls
	largest int // of the metadata since it has last fallen
	// cut has the partitions whose latest metadata has left out finished records.
	cut map[tracker.Key]bool
}

// annotate makes a mark's commits have a description, of at most limit bytes.
func (d *describer) annotate(mark *kgo.Record, description progress.Description, limit int) {
	k := tracker.Key{Topic: mark.Topic, Partition: mark.Partition}
	mark.Context = kgo.PreCommitFnContext(context.Background(), func(req *kmsg.OffsetCommitRequest) error {
		d.mu.Lock()
		defer d.mu.Unlock()
		rp := &req.Topics[0].Partitions[0]
		metadata, complete := description.Encode(rp.Offset, min(limit, d.limit))
		d.largest = max(d.largest, len(metadata))
		d.cut[k] = !complete
		rp.Metadata = new(cmp.Or(metadata, req.MemberID))
		return nil
	})
}

// halve returns the new limit, unless no description was sent under the old one.
func (d *describer) halve() (limit int, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.largest == 0 {
		return 0, false
	}
	d.limit = d.largest / 2
	d.largest = 0
	return d.limit, true
}

// forget follows the last commit of partitions. It returns an error if their next owner repeats records.
func (d *describer) forget(partitions map[string][]int32) (err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for topic, ids := range partitions {
		for _, id := range ids {
			k := tracker.Key{Topic: topic, Partition: id}
			if d.cut[k] {
				err = fmt.Errorf("%w: the unfinished keys of topic %s partition %d do not fit a commit, so records will be repeated", ErrDrainTimeout, topic, id)
			}
			delete(d.cut, k)
		}
	}
	return err
}

// isolationOptions returns the options that follow the application's, and call its callbacks.
func (w *Worker) isolationOptions(opts *rcconsumer.Options) []kgo.Opt {
	onFetched := optValue[func(context.Context, *rcconsumer.Consumer, *kmsg.OffsetFetchResponse) error](opts, "OnOffsetsFetched")
	if onFetched == nil {
		onFetched = func(context.Context, *rcconsumer.Consumer, *kmsg.OffsetFetchResponse) error { return nil }
	}
	switch {
	case w.cfg.Transform != nil: // it commits each output with its offset
		return nil
	case !w.cfg.IsolateKeys:
		return []kgo.Opt{rcconsumer.OnOffsetsFetched(func(ctx context.Context, c *rcconsumer.Consumer, resp *kmsg.OffsetFetchResponse) error {
			w.eachMetadata(resp, w.holdForErasureLocked)
			return onFetched(ctx, c, resp)
		})}
	}
	onCommit := optValue[func(*rcconsumer.Consumer, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error)](opts, "AutoCommitCallback")
	return []kgo.Opt{
		rcconsumer.OnOffsetsFetched(func(ctx context.Context, c *rcconsumer.Consumer, resp *kmsg.OffsetFetchResponse) error {
			err := onFetched(ctx, c, resp) // it may edit the response
			w.eachMetadata(resp, func(p *tracker.Partition, metadata string, offset int64) { p.Log().Inherit(metadata, offset) })
			return err
		}),
		rcconsumer.AutoCommitCallback(func(c *rcconsumer.Consumer, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
			failure := errors.Join(append(errorsOf(resp), err)...)
			if w.shortenMetadata(failure) {
				signal(w.commitAgain)
			}
			switch {
			case onCommit != nil:
				onCommit(c, req, resp, err)
			case failure != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, kgo.ErrClientClosed):
				w.log.warn("auto-commit failed", "err", failure)
			}
		}),
	}
}

// errorsOf returns the distinct errors of a response, which may be nil.
func errorsOf(resp *kmsg.OffsetCommitResponse) (errs []error) {
	if resp == nil {
		return nil
	}
	for _, t := range resp.Topics {
		for _, rp := range t.Partitions {
			if err := kerr.ErrorForCode(rp.ErrorCode); err != nil && !slices.Contains(errs, err) {
				errs = append(errs, err)
			}
		}
	}
	return errs
}

// eachMetadata passes the commit of each assigned partition to fn, which has the lock.
func (w *Worker) eachMetadata(resp *kmsg.OffsetFetchResponse, fn func(p *tracker.Partition, metadata string, offset int64)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, g := range resp.Groups {
		for _, t := range g.Topics {
			for _, rp := range t.Partitions {
				if p := w.tracker.Partition(tracker.Key{Topic: t.Topic, Partition: rp.Partition}); p != nil && rp.Metadata != nil && rp.ErrorCode == 0 {
					fn(p, *rp.Metadata, rp.Offset)
				}
			}
		}
	}
}

// shortenMetadata reports whether a commit that has failed with err may succeed with less metadata.
func (w *Worker) shortenMetadata(err error) bool {
	if !errors.Is(err, kerr.OffsetMetadataTooLarge) && !errors.Is(err, kerr.InvalidCommitOffsetSize) {
		return false
	}
	limit, ok := w.describer.halve()
	if ok {
		w.log.warn("the broker has refused the metadata of IsolateKeys, so more records may repeat; raise offset.metadata.max.bytes to 4096",
			"new_limit", limit, "err", err)
		w.mu.Lock()
		defer w.mu.Unlock()
		w.tracker.LowerMetadataLimit(limit)
	}
	return ok
}

// limitLog reports the partitions that wait for a key at a limit. It holds the time of each one's next line.
type limitLog map[tracker.Key]time.Time

func (w *Worker) logLimits(previous limitLog, now time.Time) limitLog {
	w.mu.Lock()
	blocked := w.tracker.AtLimits()
	w.mu.Unlock()
	next, lines := make(limitLog, len(blocked)), 0
	for _, b := range blocked {
		next[b.Key] = cmp.Or(previous[b.Key], now.Add(problemDelay))
		if now.Before(next[b.Key]) || lines == maxStuckLines {
			continue
		}
		next[b.Key] = now.Add(problemRepeat)
		lines++
		w.log.warn("a partition waits for the key of this record; to let other keys go on, raise the limit",
			"topic", b.Topic, "partition", b.Partition, "offset", b.Offset, "limit", b.Limit)
	}
	return next
}
