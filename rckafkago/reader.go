// Package rckafkago is a drop-in for the Reader of github.com/segmentio/kafka-go that
// reads at read_committed. It drops aborted records and transaction markers, and commits
// past both. The guarantees of package rcconsumer apply, and so do their limits.
//
// Replace kafka.NewReader with [NewReader], and *kafka.Reader with [*Reader]. Messages,
// configs, dialers and errors remain kafka-go's. Old and new members can share a group.
// docs/switching.md is the guide, and lists the main differences.
//
// # Other differences
//
// Every field of ReaderConfig and Dialer and every method works as in kafka-go
// 0.4.51, except as listed in the guide, at the method, or here.
//
// Messages, commits and errors:
//
//   - Message.Time on a LogAppendTime topic is the append time.
//   - The metadata of a commit is the member ID, with LastOffset followed by ";partitions=N".
//   - A commit of a message of a topic that has since been recreated fails with
//     UnknownTopicID.
//   - With OffsetOutOfRangeError set, the error is returned once, and the reader
//     then continues as if the field were false.
//   - A missing topic is created only with the option kgo.AllowAutoTopicCreation.
//   - A corrupt batch returns an [rcconsumer.BatchError] at every retry, and is not
//     skipped.
//   - If a balancer's UserData fails, the reader logs that, and joins without the
//     data.
//   - Once an open transaction has held back messages for a minute, ErrorLogger
//     says so, and names the transaction if the ACLs allow.
//   - Log lines and error texts are those of kgo and rcconsumer. A repeated warning
//     is logged once in 10 s.
//
// Settings:
//
//   - A Fetch requests the lesser of MaxBytes and 1 MiB for each partition.
//     It can get one larger batch. Records wait in memory for their transaction's marker, in
//     up to 48 MiB for all readers of the process, and 1 MiB more for each. With a
//     MaxBytes of 1 MB (the default) or more, a backlog is read over
//     extra connections; see [rcconsumer.ReadAheadConnections].
//   - MaxWait is limited to between 10 ms and 5 s, and PartitionWatchInterval to
//     between 10 ms and 1 h. SessionTimeout and RebalanceTimeout are at least 100
//     ms, and HeartbeatInterval is at most SessionTimeout.
//   - Without WatchPartitionChanges, the group still rebalances for new partitions
//     within 5 minutes if this member leads it.
//   - The buffer is sized in bytes. QueueCapacity only limits the messages that Lag
//     queues outside it to find the end of the log.
//   - IsolationLevel, ReadBackoffMin, ReadBatchTimeout, ReadLagInterval,
//     Dialer.TransactionalID and Dialer.DualStack have no effect.
//   - Neither has RetentionTime, and NewReader logs that. The brokers'
//     offsets.retention.minutes applies instead.
//   - The entries of Brokers are trimmed. An empty or malformed one is logged and
//     skipped.
//   - NewReader panics if no broker has a numeric port, at an empty name in
//     GroupTopics, or at a ClientID above 256 bytes.
//
// # Outages
//
// MaxAttempts is converted to a time, for which the reader retries before a read or
// a commit returns an error:
//
//   - Without a group, if all connections fail: (MaxAttempts - 1) × ReadBackoffMax,
//     by default 2 s.
//   - In a group, if all connections, joins or commits fail: (MaxAttempts - 1) ×
//     JoinGroupBackoff, by default 10 s.
//   - If a partition's leader is unreachable: at least 30 s, to allow for an
//     election. It is logged after 10 s.
//
// A rejected login or certificate counts as a failed connection, but for at most a
// minute. Before the first successful login, a read returns it at once.
//
// An unresponsive broker adds the request timeouts. While read-ahead has
// connections open, the time is at least 5 s, so that they can close first if the
// broker is at its connection limit. A suspension of the process for over 2 s counts
// towards none of these times. If the cluster has no coordinator, the first error takes a
// minute; check offsets.topic.replication.factor.
//
// # Resets
//
// Stop all readers before you reset a group's offsets. A suspended reader that has committed
// 45 notices a reset to 0, and drops its old commits, but it cannot notice a reset to 45 or above.
//
// # Costs
//
// Each reader prefetches about 1.5 MiB. That can grow to 6 MiB if the program reads a backlog
// faster than a nearby broker delivers it. All readers of a process together use at most 16 MiB
// for this growth and for read-ahead. A reader without a group opens three connections instead
// of one, and closes idle ones after a minute.
package rckafkago

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// closeTimeout is how long Close waits for the coordinator.
const closeTimeout = 15 * time.Second

// Reader has the methods of kafka.Reader. It is safe for concurrent use.
type Reader struct {
	config     kafka.ReaderConfig
	consumer   *rcconsumer.Consumer
	monitor    *monitor
	group      *group     // nil without a GroupID
	committer  *committer // nil without a GroupID
	cursor     *cursor    // nil with a GroupID
	polling    *pollLock  // held while polling and seeking
	pollErrors errorQueue // guarded by polling
	horizons   *horizons
	tails      tailWatch
	usage      usage
	fetches    atomic.Int32 // calls of FetchMessage in progress

	background sync.WaitGroup // ends soon after open
	closeOnce  sync.Once

	open    context.Context // ends when Close is called
	close   context.CancelFunc
	running context.Context    // ends when Close returns or gives up
	abort   context.CancelFunc // ends running, and so the consumer's requests
}

// NewReader returns a reader. Like kafka.NewReader, it panics if config is invalid.
func NewReader(config kafka.ReaderConfig) *Reader {
	r, err := NewReaderWithOptions(config)
	if err != nil {
		panic(err)
	}
	return r
}

// NewReaderWithOptions is like [NewReader], but also takes options of rcconsumer and kgo, such as
// [rcconsumer.BufferBytes], [rcconsumer.BlockedAfter] or kgo.Rack, and returns an error instead of
// panicking.
//
// The options override the settings of config for connections, fetching and logging. config alone
// decides the topics, partitions, start offsets and group; Close replaces kgo.WithContext. Group
// options (kgo.GroupOpt), kgo.ConsumeRegex, kgo.KeepControlRecords and read_uncommitted are
// rejected.
//
// To read a backlog faster from distant brokers, pass rcconsumer.ReadAheadConnections(16).
func NewReaderWithOptions(config kafka.ReaderConfig, opts ...kgo.Opt) (*Reader, error) {
	config, groupConfig, err := withDefaults(config)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(opts, isGroupOption) {
		return nil, errors.New("cannot create a kafka reader: group options belong in the ReaderConfig")
	}
	r := &Reader{config: config, polling: newPollLock(), horizons: newHorizons(config.MaxBytes)}
	var skippedBrokers []string
	config.Brokers, skippedBrokers = usableBrokers(config.Brokers) // Config returns them as given
	r.monitor = newMonitor(&config, &groupConfig, r.polling.interrupt)
	r.open, r.close = context.WithCancel(context.Background())
	r.running, r.abort = context.WithCancel(context.Background())

	opts = slices.Concat(clientOptions(&config), r.monitor.logger.options(), []kgo.Opt{rcconsumer.CommitStartOffset(true)}, opts)
	opts = append(opts, kgo.WithContext(r.running), kgo.WithHooks(r.monitor), kgo.ConsumeTopics(), kgo.ConsumePartitions(nil))
	if config.GroupID == "" {
		r.cursor = newCursor()
		opts = append(opts, rcconsumer.ReturnOnProgress())
	} else {
		r.group = newGroup(r.monitor, groupConfig.Topics)
		r.committer = newCommitter(r, &groupConfig)
		opts = append(opts, r.groupOptions(&groupConfig)...)
	}
	if r.consumer, err = newConsumer(opts); err != nil {
		r.close()
		r.abort()
		return nil, fmt.Errorf("cannot create a kafka reader: %w", err)
	}
	r.warnOfIgnoredConfig(skippedBrokers)
	go r.monitor.clock.run(r.running) // Close needs it too
	r.background.Go(func() { newWatchdog(r).run(r.open) })
	if r.committer != nil && config.CommitInterval > 0 {
		r.background.Go(func() { r.committer.run(r.open) })
	}
	return r, nil
}

// Config returns the configuration, with kafka-go's defaults.
func (r *Reader) Config() kafka.ReaderConfig { return r.config }

// Consumer returns the underlying consumer, for Health, Blocked, Lag and rcprom. Do not use it
// to poll, seek, commit or close.
func (r *Reader) Consumer() *rcconsumer.Consumer { return r.consumer }

// Close commits the acknowledged messages, leaves the group and closes the connections. It waits
// at most 15 seconds for the coordinator, and logs a commit that it has to drop.
func (r *Reader) Close() error {
	r.closeOnce.Do(func() {
		defer r.abort()
		go func() {
			r.monitor.clock.sleep(r.running, closeTimeout)
			r.abort()
		}()
		r.close()
		r.polling.interrupt()
		r.background.Wait()
		if r.committer != nil {
			r.committer.close(r.consumer.Kgo().Context())
		}
		r.consumer.Close()
		if r.group != nil {
			r.warnOfCommittedStart()
		}
	})
	return nil
}

// ReadMessage returns the next message and, in a group, commits it. A message whose commit
// fails is returned again by the next call. After Close, the error wraps io.EOF.
//
// If the commit fails because ctx is done, the reader is closed or the topic was
// deleted, the message is returned at once instead.
func (r *Reader) ReadMessage(ctx context.Context) (kafka.Message, error) {
	setFlag(&r.usage.commits, true)
	var next polled
	r.fetch(ctx, &next)
	m, err := &next.message, next.err
	if err != nil {
		return kafka.Message{}, fmt.Errorf("fetching message: %w", err)
	}
	if r.group == nil {
		return *m, nil
	}
	// An interrupted commit may have succeeded, and one for a deleted topic never will. In both
	// cases the caller must get the message.
	switch err = r.CommitMessages(ctx, *m); {
	case err == nil || r.open.Err() != nil || isMissingTopic(err):
		return *m, nil
	case ctx.Err() != nil:
		err = r.monitor.takeFailure() // a short timeout must not hide an outage
	}
	if err != nil {
		r.group.putBack(next)
		return kafka.Message{}, fmt.Errorf("committing message: %w", err)
	}
	return *m, nil
}

// FetchMessage waits for the next committed message, and does not commit it. It returns io.EOF
// after Close.
func (r *Reader) FetchMessage(ctx context.Context) (kafka.Message, error) {
	var next polled
	r.fetch(ctx, &next)
	return next.message, next.err
}

// fetch sets next, which must be empty. It and its callees take a pointer, because the result is
// large enough for its copies to show in a profile.
func (r *Reader) fetch(ctx context.Context, next *polled) {
	r.fetches.Add(1)
	defer r.fetches.Add(-1)
	if r.cursor != nil && len(r.cursor.searching) > 0 {
		r.polling.interrupt()
	}
	for r.open.Err() == nil {
		next.err = r.polling.lock(ctx)
		if next.err != nil {
			return
		}
		r.nextLocked(ctx, next)
		if next.ok {
			r.deliverLocked(next)
		}
		r.polling.unlock()
		if next.found() {
			return
		}
	}
	next.err = io.EOF
}

// polled is a message, an error, or neither.
type polled struct {
	message kafka.Message
	ok      bool  // message is set, and err is not
	end     int64 // the last stable offset in the message's response
	size    int   // see wireSize
	err     error
	// repeatsTo is the offset after the highest message that was polled before this one. It exceeds
	// the message's offset if a rebalance has made the reader start again.
	repeatsTo int64
}

func (p *polled) found() bool { return p.ok || p.err != nil }

// nextLocked waits for a message or an error, unless it is interrupted.
func (r *Reader) nextLocked(ctx context.Context, next *polled) {
	if r.cursor != nil {
		r.cursor.start(r)
		*next = r.cursor.takePeeked()
	} else if r.config.CommitInterval == 0 { // no other commit makes ReadMessage keep a message
		*next = r.group.takeBack()
	}
	if !next.found() {
		next.err = r.monitor.takeUrgent()
	}
	if !next.found() {
		r.pollIntoLocked(noWait, next)
	}
	if next.found() {
		return
	}
	waiting, cancel := r.polling.interruptible(ctx)
	defer cancel()
	next.err = r.monitor.takeUrgent()
	if next.err == nil {
		next.err = r.monitor.takeFailure()
	}
	if next.err == nil && r.open.Err() == nil {
		r.pollIntoLocked(waiting, next)
	}
}

// noWait makes a poll return at once.
var noWait context.Context

// pollLocked returns the next record, or the next error that kafka-go would return.
func (r *Reader) pollLocked(ctx context.Context) (next polled) {
	r.pollIntoLocked(ctx, &next)
	return next
}

// pollIntoLocked is like pollLocked. next must be empty.
func (r *Reader) pollIntoLocked(ctx context.Context, next *polled) {
	for {
		if len(r.pollErrors) == 0 {
			r.convertLocked(r.consumer.PollRecords(ctx, 1), next)
		}
		if !next.ok {
			next.err = r.pollErrors.take()
		}
		switch {
		case r.cursor == nil:
			if next.ok && (r.config.CommitInterval == 0 || r.group.resets.Load() > 0) {
				next.repeatsTo = r.group.advance(&next.message)
			}
			return
		case !next.ok:
			pos := r.position()
			r.cursor.checkFloor(pos)
			r.passTailLocked(pos)
			return
		case r.cursor.accept(next.message.Offset):
			return
		}
		*next = polled{}
	}
}

// convertLocked reads a poll for one record. It has either that record or any number of errors.
func (r *Reader) convertLocked(fetches kgo.Fetches, next *polled) {
	for _, f := range fetches {
		for _, t := range f.Topics {
			for i := range t.Partitions {
				p := &t.Partitions[i]
				if p.Err != nil {
					r.pollErrors.add(r.pollError(p.Err))
				}
				if len(p.Records) > 0 {
					copyRecord(&next.message, p.Records[0], p.HighWatermark)
					next.ok = true
					next.end = p.LastStableOffset
					next.size = wireSize(p.Records[0])
				}
			}
		}
	}
}

func (r *Reader) deliverLocked(next *polled) {
	r.horizons.apply(next)
	if r.cursor != nil {
		r.cursor.advance(next.message.Offset, next.end)
	}
	setFlag(&r.tails.unseen, false)
	setFlag(&r.usage.reliesOnStart, true)
	r.monitor.delivered(&next.message)
}

// setFlag is for a flag that each message sets. A load is far cheaper than a store.
func setFlag(flag *atomic.Bool, to bool) {
	if flag.Load() != to {
		flag.Store(to)
	}
}

// pollError returns nil for an error that kafka-go would only log, or that the monitor reports if it lasts.
func (r *Reader) pollError(err error) error {
	_, session := errors.AsType[*kgo.ErrGroupSession](err)                                                            // the monitor has seen it
	if session || errors.Is(err, kgo.ErrClientClosed) || err == context.Canceled || err == context.DeadlineExceeded { //nolint:errorlint // the poll's own
		return nil
	}
	r.monitor.failed("fetching failed", err)
	_, dataLoss := errors.AsType[*kgo.ErrDataLoss](err)
	if dataLoss || isMissingTopic(err) || isRecentRejection(err) || isRefusedOffset(err) {
		return nil
	}
	return toKafkaError(err)
}
