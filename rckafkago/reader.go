// Package rckafkago is a drop-in for the Reader of github.com/segmentio/kafka-go that
// reads at read_committed. It returns no aborted records and no transaction markers, and
// commits past both.
//
// Replace kafka.NewReader with [NewReader], and *kafka.Reader with [*Reader]. Messages,
// configs, dialers and errors remain kafka-go's. Old and new members can share a group.
// docs/switching.md lists every difference.
package rckafkago

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

const (
	// checkInterval is how often a waiting FetchMessage looks for failures that polls do not return.
	checkInterval = 250 * time.Millisecond
	// closeTimeout is how long Close waits for the coordinator.
	closeTimeout = 15 * time.Second
)

// Reader has the methods of kafka.Reader. It is safe for concurrent use.
type Reader struct {
	config   kafka.ReaderConfig
	consumer *rcconsumer.Consumer
	monitor  *monitor
	group    *group   // nil without a GroupID
	cursor   *cursor  // nil with a GroupID
	polling  pollLock // held while polling and seeking

	marking sync.Mutex // orders the last marks before Close
	mark    kgo.Record // guarded by marking; saves an allocation for each message

	open  context.Context // ends when Close is called
	close context.CancelFunc
	abort context.CancelFunc // ends the consumer's requests
}

// NewReader returns a reader. Like kafka.NewReader, it panics if config is invalid.
func NewReader(config kafka.ReaderConfig) *Reader {
	config, groupConfig, err := withDefaults(config)
	if err != nil {
		panic(err)
	}
	r := &Reader{config: config, polling: newPollLock(), monitor: newMonitor(&config, &groupConfig)}
	r.open, r.close = context.WithCancel(context.Background())
	running, abort := context.WithCancel(context.Background())
	r.abort = abort
	opts := append(clientOptions(&config), kgo.WithContext(running), kgo.WithHooks(r.monitor))
	if config.GroupID == "" {
		r.cursor = newCursor()
	} else {
		r.group = &group{monitor: r.monitor, topics: groupConfig.Topics}
		opts = append(opts, r.group.options(&config, &groupConfig)...)
	}
	if r.consumer, err = rcconsumer.New(opts...); err != nil {
		panic(fmt.Errorf("cannot create a kafka reader: %w", err))
	}
	return r
}

// Config returns the configuration, with kafka-go's defaults.
func (r *Reader) Config() kafka.ReaderConfig { return r.config }

// Consumer returns the underlying consumer, for Health, Blocked, Lag and rcprom. Do not use it
// to poll, seek, commit or close.
func (r *Reader) Consumer() *rcconsumer.Consumer { return r.consumer }

// Close commits the acknowledged messages, leaves the group and closes the connections. It waits
// at most 15 seconds for the coordinator.
func (r *Reader) Close() error {
	r.marking.Lock()
	r.close()
	r.marking.Unlock()
	defer time.AfterFunc(closeTimeout, r.abort).Stop()
	r.consumer.Close()
	return nil
}

// ReadMessage returns the next message and, in a group, commits it. A message whose commit
// fails is returned again by the next call. After Close, the error wraps io.EOF.
func (r *Reader) ReadMessage(ctx context.Context) (kafka.Message, error) {
	m, err := r.FetchMessage(ctx)
	if err != nil {
		return kafka.Message{}, fmt.Errorf("fetching message: %w", err)
	}
	if r.group == nil {
		return m, nil
	}
	// An interrupted commit may have succeeded, and one for a deleted topic never will. In both
	// cases the caller must get the message.
	if err := r.CommitMessages(ctx, m); err != nil && ctx.Err() == nil && r.open.Err() == nil && !isMissingTopic(err) {
		r.group.putBack(m)
		return kafka.Message{}, fmt.Errorf("committing message: %w", err)
	}
	return m, nil
}

// FetchMessage waits for the next committed message, and does not commit it. It returns io.EOF
// after Close.
func (r *Reader) FetchMessage(ctx context.Context) (kafka.Message, error) {
	for {
		if r.open.Err() != nil {
			return kafka.Message{}, io.EOF
		}
		if err := r.polling.lock(ctx); err != nil {
			return kafka.Message{}, err
		}
		m, ok, err := r.poll(ctx)
		r.polling.unlock()
		if ok || err != nil {
			return m, err
		}
	}
}

// poll waits for a message for at most checkInterval. The caller holds r.polling.
func (r *Reader) poll(ctx context.Context) (m kafka.Message, ok bool, err error) {
	if r.group != nil {
		m, ok = r.group.takeBack()
	} else {
		r.cursor.start(r)
	}
	if ok {
		return m, true, nil
	}
	if err := r.monitor.takeReset(); err != nil {
		return m, false, err
	}
	fetches := r.consumer.PollRecords(nil, 1) //nolint:staticcheck // a nil context does not block
	if len(fetches) == 0 {
		if err := r.monitor.takeFailure(); err != nil {
			return m, false, toKafkaError(err)
		}
		if r.cursor != nil {
			r.cursor.checkFloor(r.position())
		}
		waiting, cancel := r.polling.interruptible(ctx, checkInterval)
		fetches = r.consumer.PollRecords(waiting, 1)
		cancel()
	}
	return r.take(fetches)
}

// take returns the record of a poll, or else its first error that kafka-go would return. Errors
// that matter repeat.
func (r *Reader) take(fetches kgo.Fetches) (m kafka.Message, ok bool, err error) {
	for _, f := range fetches {
		for _, t := range f.Topics {
			for i := range t.Partitions {
				p := &t.Partitions[i]
				if p.Err != nil && err == nil {
					err = r.pollError(p.Err)
				}
				if len(p.Records) > 0 {
					m = newMessage(p.Records[0], p.HighWatermark)
					ok = true
				}
			}
		}
	}
	if !ok {
		return m, false, err
	}
	if r.cursor != nil && !r.cursor.accept(m.Offset) {
		return kafka.Message{}, false, err
	}
	r.monitor.delivered(&m)
	return m, true, nil
}

// pollError returns nil for an error that kafka-go would only log.
func (r *Reader) pollError(err error) error {
	_, session := errors.AsType[*kgo.ErrGroupSession](err)                                                            // the monitor has seen it
	if session || errors.Is(err, kgo.ErrClientClosed) || err == context.Canceled || err == context.DeadlineExceeded { //nolint:errorlint // the poll's own
		return nil
	}
	r.monitor.failed(err)
	_, dataLoss := errors.AsType[*kgo.ErrDataLoss](err)
	if err = toKafkaError(err); dataLoss || isMissingTopic(err) {
		return nil
	}
	return err
}

func isMissingTopic(err error) bool {
	return errors.Is(err, kafka.UnknownTopicID) || errors.Is(err, kafka.UnknownTopicOrPartition)
}

// newMessage copies a record, as kafka-go does, so that a message keeps no response alive. Only
// a null key or value is nil; in kafka-go, an empty value looks like a tombstone.
func newMessage(record *kgo.Record, highWatermark int64) kafka.Message {
	size := len(record.Key) + len(record.Value)
	for _, h := range record.Headers {
		size += len(h.Value)
	}
	buffer := make([]byte, 0, size)
	clone := func(b []byte) []byte {
		if b == nil {
			return nil
		}
		buffer = append(buffer, b...)
		return buffer[len(buffer)-len(b) : len(buffer) : len(buffer)]
	}
	m := kafka.Message{
		Topic:     record.Topic, // its address tells a recreated topic from the old one
		Partition: int(record.Partition), Offset: record.Offset, HighWaterMark: highWatermark,
		Key: clone(record.Key), Value: clone(record.Value),
	}
	if record.Timestamp.UnixMilli() > 0 {
		m.Time = record.Timestamp.UTC()
	}
	if len(record.Headers) > 0 {
		m.Headers = make([]kafka.Header, len(record.Headers))
	}
	for i, h := range record.Headers {
		m.Headers[i] = kafka.Header{Key: h.Key, Value: clone(h.Value)}
	}
	return m
}
