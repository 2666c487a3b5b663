package rckafkago

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/rcconsumer"
)

const (
	// attemptTimeout limits one attempt of a commit. kafka-go waits 5 s, three times.
	attemptTimeout = 15 * time.Second
	// The pause between attempts doubles from minCommitBackoff.
	minCommitBackoff = 50 * time.Millisecond
	maxCommitBackoff = time.Second
)

var (
	errNeedsGroup     = errors.New("unavailable when GroupID is not set")
	errAttemptTimeout = fmt.Errorf("the coordinator has not accepted the commit: %w", kerr.RequestTimedOut)
)

// CommitMessages commits the messages and all earlier ones of their partitions, together with the
// markers and aborted records that follow. With a CommitInterval it returns at once. Without one,
// concurrent calls share a request.
//
// A commit never goes back. It waits for the end of a rebalance, and skips and logs a partition
// that another member has taken over, which reads the message again. If the group's offsets were
// reset while the reader had lost its membership, it skips and logs the messages that have not been
// returned again.
//
// In an outage, it fails by the MaxAttempts rule of the package comment. It returns
// io.ErrClosedPipe after Close.
func (r *Reader) CommitMessages(ctx context.Context, msgs ...kafka.Message) error {
	setFlag(&r.usage.commits, true)
	switch {
	case r.group == nil:
		return errNeedsGroup
	case r.open.Err() != nil:
		return io.ErrClosedPipe
	case r.config.CommitInterval == 0:
		return r.committer.commitMessages(ctx, msgs)
	case !r.committer.pending.add(r.committer.appendAcks(make([]ack, 0, 1), msgs)): // one ack needs no allocation
		return io.ErrClosedPipe
	default:
		return nil
	}
}

// committer commits the messages of a group member.
type committer struct {
	r       *Reader
	merger  *commitMerger
	pending *pendingAcks // empty without a CommitInterval
	// rebalanceTime is how long a commit waits for rebalances: as long as MaxAttempts joins may take.
	rebalanceTime time.Duration
}

func newCommitter(r *Reader, g *kafka.ConsumerGroupConfig) *committer {
	rebalanceTime := timesAttempts(max(r.config.MaxAttempts, 3), max(g.RebalanceTimeout+g.SessionTimeout, attemptTimeout))
	return &committer{r: r, merger: newCommitMerger(), pending: newPendingAcks(), rebalanceTime: rebalanceTime}
}

// appendAcks drops the messages from before a reset at once. By the time of their commit, their
// offsets may have been returned again, but not processed.
func (c *committer) appendAcks(acks []ack, msgs []kafka.Message) []ack {
	resets := c.r.group.resets.Load()
	for i := range msgs {
		a := ack{topicPartition{msgs[i].Topic, msgs[i].Partition}, msgs[i].Offset, resets}
		if resets > 0 && errors.Is(c.r.group.checkResets(a), errGroupReset) {
			c.logDropped(a, errGroupReset)
		} else {
			acks = append(acks, a)
		}
	}
	return acks
}

func (c *committer) commitMessages(ctx context.Context, msgs []kafka.Message) error {
	acks := c.appendAcks(nil, msgs)
	switch err := c.commit(ctx, c.r.open, slices.Clone(acks)); {
	case err == nil:
		c.r.group.acknowledged(acks)
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case c.r.open.Err() != nil:
		return io.ErrClosedPipe
	default:
		c.r.monitor.failed("committing failed", err)
		return toCommitError(err)
	}
}

// run commits the pending messages at each CommitInterval. It sleeps while there are none.
func (c *committer) run(open context.Context) {
	began, interval := time.Now(), c.r.config.CommitInterval
	running := c.r.consumer.Kgo().Context() // cancelling a request would close the connection
	for open.Err() == nil {
		if c.pending.empty() {
			select {
			case <-c.pending.added:
			case <-open.Done():
			}
		}
		if !contexts.Sleep(open, interval-time.Since(began)%interval) {
			return
		}
		if err := c.flush(running, open); err != nil && open.Err() == nil {
			c.r.monitor.failed("committing failed, and will be retried", err)
			contexts.Sleep(open, maxCommitBackoff)
		}
	}
}

// flush commits the pending messages. It keeps those that may succeed later.
func (c *committer) flush(ctx, retrying context.Context) error {
	acks := c.pending.snapshot()
	err := c.commit(ctx, retrying, acks.list())
	if isMissingTopic(err) { // the first error says nothing about the other partitions
		err = c.commitEach(ctx, retrying, acks.list())
	}
	if err == nil {
		c.pending.remove(acks)
	}
	return err
}

// commitEach commits the acks one by one, and drops those of deleted topics.
func (c *committer) commitEach(ctx, retrying context.Context, acks []ack) error {
	for _, a := range acks {
		err := c.commit(ctx, retrying, []ack{a})
		if isMissingTopic(err) {
			c.logDropped(a, err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// onRevoked commits the pending messages while the member still owns their partitions. If that
// fails, they wait for the next assignment.
func (c *committer) onRevoked(ctx context.Context, consumer *rcconsumer.Consumer, revoked map[string][]int32) {
	defer c.r.group.onLost(ctx, consumer, revoked)
	acks := c.pending.snapshot()
	if len(acks) == 0 {
		return
	}
	if err := c.merger.commitAlone(ctx, c.keepAssigned(acks.list()), c.commitRecords); err != nil {
		c.r.monitor.failed("committing before a rebalance failed", err)
		return
	}
	c.pending.remove(acks)
}

// close makes the last commits. run has ended.
func (c *committer) close(ctx context.Context) {
	c.pending.close()
	if err := c.flush(ctx, ctx); err != nil {
		for _, acks := range c.pending.snapshot() {
			c.logDropped(acks.highest, err)
		}
		c.pending.remove(c.pending.snapshot())
	}
	_, _ = c.merger.commit(ctx, nil, c.commitRecords) // waits for other callers, who get the error
	c.rewindToUnread(ctx)
}

// rewindToUnread commits the offset of the first message that ReadMessage has kept back. Its failed
// commit may have been applied after all, or another worker's may have passed it. Messages that
// the application has received and committed before they were repeated stay committed.
func (c *committer) rewindToUnread(ctx context.Context) {
	offsets := map[string]map[int32]kgo.EpochOffset{}
	for kept := c.r.group.takeBack(); kept.ok; kept = c.r.group.takeBack() {
		m := &kept.message
		a := ack{topicPartition{m.Topic, m.Partition}, m.Offset, c.r.group.resets.Load()}
		// After a reset to below the message, this commit would go forward.
		if err := c.r.group.checkResets(a); err != nil && m.Offset >= c.r.consumer.CommittedOffsets()[m.Topic][int32(m.Partition)].Offset {
			c.logDropped(a, err)
			continue
		}
		unread := c.r.group.firstUnread(&kept)
		if offsets[m.Topic] == nil {
			offsets[m.Topic] = map[int32]kgo.EpochOffset{}
		}
		if lowest, known := offsets[m.Topic][int32(m.Partition)]; !known || unread < lowest.Offset {
			offsets[m.Topic][int32(m.Partition)] = kgo.EpochOffset{Epoch: -1, Offset: unread}
		}
	}
	if len(offsets) > 0 {
		c.r.consumer.CommitOffsetsSync(ctx, offsets, nil) // the consumer logs rejections
	}
}

// commit commits acks, and retries during rebalances and outages. When retrying ends, it
// still waits for a request in flight.
func (c *committer) commit(ctx, retrying context.Context, acks []ack) error {
	clock := c.r.monitor.clock
	began := clock.now()
	failingSince := began
	for backoff := minCommitBackoff; len(acks) > 0; backoff = min(2*backoff, maxCommitBackoff) {
		outage := c.r.monitor.nextOutage()
		attempt, cancel := limitAttempt(ctx, outage)
		err := c.awaitAssignment(attempt, retrying)
		if err == nil {
			acks = c.keepAssigned(acks)
			err = c.send(attempt, acks)
		}
		cancel()
		switch {
		case err == nil:
			return nil
		case outage.Err() != nil:
			return context.Cause(outage)
		case isRebalance(err) || c.r.group.rebalance() != nil && isOutage(err):
			failingSince = clock.now()
			if clock.since(began) >= c.rebalanceTime {
				return err
			}
		case !isOutage(err) || clock.since(failingSince) >= c.r.monitor.retryLimit():
			return err
		default:
			c.r.monitor.failed("committing failed, and will be retried", err)
		}
		if !contexts.SleepUnless(ctx, backoff, retrying.Done()) || retrying.Err() != nil {
			return err
		}
	}
	return nil
}

// limitAttempt returns a context that ends with the outage context, or after attemptTimeout.
func limitAttempt(ctx, outage context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeoutCause(ctx, attemptTimeout, errAttemptTimeout)
	stop := context.AfterFunc(outage, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

func (c *committer) awaitAssignment(ctx, retrying context.Context) error {
	ended := c.r.group.rebalance()
	if ended == nil {
		return nil
	}
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
	case <-retrying.Done():
	}
	return kerr.RebalanceInProgress
}

// send commits acks in the next request, or else in one of their own.
func (c *committer) send(ctx context.Context, acks []ack) error {
	shared, err := c.merger.commit(ctx, acks, c.commitRecords)
	if shared && err != nil && !isRebalance(err) && !isOutage(err) && ctx.Err() == nil {
		err = c.merger.commitAlone(ctx, acks, c.commitRecords) // another caller's failure must stay its own
	}
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// commitRecords sends one commit. Only here can it check for resets, because an ack may wait for
// its turn during a whole rebalance.
func (c *committer) commitRecords(ctx context.Context, acks []ack) error {
	records := make([]*kgo.Record, 0, len(acks))
	for _, a := range acks {
		switch err := c.r.group.checkResets(a); {
		case err == nil:
			records = append(records, &kgo.Record{Topic: a.topic, Partition: int32(a.partition), Offset: a.offset, LeaderEpoch: -1})
		case errors.Is(err, errGroupReset):
			c.logDropped(a, err)
		default:
			return err
		}
	}
	return c.r.consumer.CommitRecords(ctx, records...)
}

func (c *committer) keepAssigned(acks []ack) []ack {
	return slices.DeleteFunc(acks, func(a ack) bool {
		moved := c.r.group.moved(a.topic, int32(a.partition))
		if moved {
			c.logDropped(a, errors.New("the partition is not assigned"))
		}
		return moved
	})
}

func (c *committer) logDropped(a ack, err error) {
	c.r.monitor.failed(fmt.Sprintf("dropping a commit of %s/%d", a.topic, a.partition), fmt.Errorf("offset %d: %w", a.offset, err))
}
