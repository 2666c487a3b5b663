package rcconsumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/rcconsumer/internal/notify"
)

// RecordsToEnd is like [Consumer.Records], but ends once it has yielded the records of every transaction that had
// committed when the loop began. Use it to load a cache, or to read your own writes.
//
// It covers the subscribed partitions that exist at that time, from their positions up to their high watermarks. So it
// waits for the transactions that are open then. It may yield later records too, even a part of a later transaction.
// Afterwards, Records, a poll or another call goes on with no gap or repeat. Let no other goroutine poll meanwhile:
// its records count as read, although it may not have handled them yet.
//
// It ends without an error only if each partition is at its end. Any error is its last value:
//
//   - a poll error for which [NeedsAction] is true, or a *kgo.ErrDataLoss. It skips the other poll errors;
//   - a topic was recreated, a log has shrunk below its end, or kgo.ConsumeResetOffset has skipped records. A recreation
//     or a skip fails one call, even if it came before that call. Records that retention deletes are no error;
//   - a partition is paused, held or stopped before its end. Removing one during the loop can be an error too;
//   - an ACL is missing; or for 3 s, a topic or a named partition is missing, or a pattern matches no topic;
//   - ctx is done. The error wraps ctx.Err(), and names the partitions that are left and what blocks them;
//   - the consumer has a group, whose partitions can move, or [Consumer.BeginTransaction] has opened a transaction.
//
// During a long load, the log cleaner can remove a key's record in favour of one beyond the end. So if a topic may be
// compacted, the loop reads on to a newer end, for as long as such a round took over a second and was shorter than the
// one before. Those rounds can wait for later transactions. A consumer that is slower than its producers can lack a
// rewritten key until it reads on.
func (c *Consumer) RecordsToEnd(ctx context.Context) iter.Seq2[*kgo.Record, error] {
	return func(yield func(*kgo.Record, error) bool) {
		err := c.readToEnd(cmp.Or(ctx, context.Background()), func(r *kgo.Record) bool { return yield(r, nil) })
		if err != nil && !errors.Is(err, errLoopExited) {
			yield(nil, fmt.Errorf("read to the end: %w", err))
		}
	}
}

var errLoopExited = errors.New("the application has left its loop")

// maxFinalRound is the length of a round during which the cleaner is unlikely to have replaced a record.
const maxFinalRound = time.Second

func (c *Consumer) readToEnd(ctx context.Context, yield func(*kgo.Record) bool) error {
	if c.group != nil {
		return errors.New("a group's partitions can move to other members; use a consumer without kgo.ConsumerGroup")
	}
	var topics []string // nil stands for the whole subscription
	for previous := time.Duration(math.MaxInt64); ; {
		if c.inTransaction.Load() { // the loop's body may have opened it
			return errors.New("the read could wait for this client's own open transaction; call EndTransaction first")
		}
		began := time.Now()
		round := endRound{c: c}
		if err := round.read(ctx, topics, yield); err != nil {
			return err
		}
		took := time.Since(began)
		if took <= maxFinalRound || took >= previous { // in the second case, the producers are faster
			return nil
		}
		previous = took
		topics = c.mayBeCompacted(ctx, topicsOf(round.all))
		if len(topics) == 0 {
			return nil
		}
	}
}

// describeTimeout bounds the request of mayBeCompacted, whose failure costs only another round.
const describeTimeout = time.Second

// mayBeCompacted omits the topics whose config shows that they are not.
func (c *Consumer) mayBeCompacted(ctx context.Context, topics []string) []string {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	storage, _ := broker.DescribeStorage(ctx, c.cl, topics...)
	return slices.DeleteFunc(topics, func(topic string) bool {
		s, known := storage[topic]
		return known && !s.Compacted
	})
}

// endRound reads up to one set of ends. It yields records while its endWatch is still listing those, so that a failing
// broker holds up no other's records.
type endRound struct {
	c       *Consumer
	watch   *endWatch
	scanDue atomic.Bool

	all, left []partitionEnd // nil until they are listed
	err       error          // ends the round
	skipped   error          // the latest poll error that has not ended it
}

// endScanInterval is the time between two scans of all partitions. A pause, a hold or a loss wakes no poll.
const endScanInterval = 50 * time.Millisecond

// read returns nil once all partitions of the topics are at their ends.
func (r *endRound) read(ctx context.Context, topics []string, yield func(*kgo.Record) bool) error {
	r.watch = r.c.watchEnds(topics)
	defer r.watch.stop()
	defer notify.Repeat(endScanInterval, endScanInterval, func() {
		r.scanDue.Store(true)
		r.c.pollQueue.changed.Broadcast()
	})()

	it := recordIterator{c: r.c, ctx: ctx, isOver: r.isOver}
	defer it.close()
	for {
		record, err := it.next()
		switch {
		case record != nil:
			if !yield(record) {
				return errLoopExited
			}
		case err == nil:
			return r.err
		case it.done && !errors.Is(err, kgo.ErrClientClosed):
			return r.unreachedError(err)
		case it.done, NeedsAction(err), errors.As(err, new(*kgo.ErrDataLoss)):
			return err
		default:
			r.skipped = err
		}
	}
}

// isOver precedes each batch, so it usually looks at one partition only.
func (r *endRound) isOver() bool {
	ends, err := r.watch.result()
	if err != nil {
		r.err = err
		return true
	}
	if ends == nil {
		return false
	}
	r.all = ends
	for len(r.left) > 0 && r.left[0].reached() {
		r.left = r.left[1:]
	}
	if len(r.left) == 0 || takeFlag(&r.scanDue) {
		r.scan()
	}
	return len(r.left) == 0 || r.err != nil
}

// scan sets left and err. It includes the partitions that have been at their ends, because a seek or a reset can
// move one back.
func (r *endRound) scan() {
	r.left = nil
	for _, e := range r.all {
		progress := e.progress()
		var err error
		switch jump := progress.Jump; {
		case jump != nil:
			e.p.ClearJump(jump)
			r.err = e.wrap(errors.New(lossMessages[LossCause(jump.Cause)])) // it replaces any error that a later call can find again
		case e.reachedBy(&progress):
			continue
		case progress.Stop != nil:
			err = progress.Stop
		case progress.Closed:
			err = errRemovedBeforeEnd
		case progress.Paused:
			err = errors.New("it is paused before its end; resume it, or remove it before the call")
		}
		r.left = append(r.left, e)
		if r.err == nil && err != nil {
			r.err = e.wrap(err)
		}
	}
	if r.err != nil && r.c.ctx.Err() != nil {
		r.err = kgo.ErrClientClosed
	}
}

var errRemovedBeforeEnd = errors.New("it is no longer consumed, and has not reached its end")

// unreachedError wraps the context's error with the partitions that are left.
func (r *endRound) unreachedError(cause error) error {
	r.all, _ = r.watch.result()
	r.scan()
	if r.err != nil {
		return errors.Join(r.err, cause)
	}
	var details []string
	if r.all == nil {
		details = append(details, "the end offsets are not known yet")
	}
	for _, e := range r.left[:min(len(r.left), maxPartitionsInError)] {
		pos := e.progress().Position
		s := fmt.Sprintf("topic %s partition %d is at offset %d of %d", e.p.Key().Topic, e.p.Key().Partition, pos.Next, e.offset)
		if e.isBlockedAt(pos) {
			s += fmt.Sprintf(", and an open transaction begins at offset %d%s", pos.LastStableOffset, r.watch.blocker(e.p, pos.LastStableOffset))
		}
		details = append(details, s)
	}
	if more := len(r.left) - maxPartitionsInError; more > 0 {
		details = append(details, fmt.Sprintf("and %d more", more))
	}
	if err := cmp.Or(r.watch.retriedError(), r.skipped); err != nil {
		details = append(details, fmt.Sprint("the latest error was: ", err))
	}
	if len(details) == 0 {
		return cause
	}
	return fmt.Errorf("%s: %w", strings.Join(details, "; "), cause)
}
