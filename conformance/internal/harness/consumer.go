package harness

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime/debug"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// Client is a consumer under test. The scenarios of family C compare the records
// it delivers with the partition's log.
type Client interface {
	// Name identifies the client in reports.
	Name() string
	// Open starts consuming the assigned partition.
	Open(ctx context.Context, from Assignment) (Session, error)
}

// Assignment specifies the partition that a [Client] consumes and its fetch
// settings.
type Assignment struct {
	Topic     string
	Partition int32
	Offset    int64 // first offset to fetch
	Committed bool  // true for read_committed, false for read_uncommitted

	// Dial opens the client's connections, including any TLS handshake. If it is
	// nil, the client uses its own dialer.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)

	// MaxWait is how long the broker may hold a Fetch request (fetch.max.wait.ms).
	// Zero selects the client's default.
	MaxWait time.Duration
}

// Session is an open consumer of one partition.
type Session interface {
	// Next blocks until records are available and returns them in offset order. If
	// ctx is done first, it returns no records and a nil error. The session must
	// not modify records after returning them.
	Next(ctx context.Context) ([]Delivered, error)
	// State returns the consumer's self-reported progress.
	State() State
	// Close stops the consumer.
	Close()
}

// Delivered is a record returned by a consumer under test.
type Delivered struct {
	Offset     int64
	Key, Value []byte
}

// State is a consumer's self-reported progress. A value that the consumer does
// not expose is -1.
type State struct {
	Position int64 // next offset to consume; advances past aborted and control batches
	End      int64 // end offset from which Lag is computed
	Lag      int64

	// Anomalies lists the inconsistencies that the consumer detected in broker
	// responses.
	Anomalies []string
}

// Seeker is a [Session] that can seek without being reopened. Scenarios that
// read from many start offsets use it when available.
type Seeker interface {
	Session

	// SeekTo positions the session at the first record at or after offset. Records
	// from earlier fetches, buffered or in flight, must be discarded.
	SeekTo(offset int64)
}

// Replayer is a [Client] that can process a Fetch response supplied by the
// checker.
type Replayer interface {
	Client

	// Replay returns the records that the client would deliver from resp, one
	// partition of the response to a Fetch at from.Offset. It must not modify resp.
	Replay(from Assignment, resp *kmsg.FetchResponseTopicPartition) ([]Delivered, error)
}

// Reader polls a consumer session and collects its records.
type Reader struct {
	t         *T
	Consumer  Client
	Partition model.Partition
	Session   Session

	Records []Delivered
	State   State
	lastErr error  // error from the last poll, if any
	Failure string // why the reader stopped, or ""
	stalled bool   // stopped making progress without an error
}

const (
	// StallTimeout is how long a reader may make no progress while records are
	// available.
	StallTimeout = 10 * time.Second
	// LongStallTimeout replaces StallTimeout in scenarios that do not test timing.
	LongStallTimeout = 3 * StallTimeout
	// errorGracePeriod is how long a reader may return errors before it fails. Consumers may
	// surface errors that they then retry.
	errorGracePeriod = 5 * time.Second
	// LingerTime is how long to keep polling a reader that should return no more
	// records. shortLingerTime applies if the log has no more data either.
	LingerTime      = 250 * time.Millisecond
	shortLingerTime = 50 * time.Millisecond
	// maxPollTimeout caps the timeout of one poll. It must be long enough for a consumer
	// that fetches only while it is polled.
	maxPollTimeout = 2 * time.Second
)

// maxReaderRecords exceeds the record count of any scenario. A reader that returns more
// is looping.
const maxReaderRecords = 100_000

// OpenReader opens a session of c. It returns nil if Open fails, which makes the
// scenario inconclusive. It also returns nil if c has reached the finding limit,
// to avoid waiting repeatedly for a stalled consumer.
func (t *T) OpenReader(c Client, a Assignment) *Reader {
	if t.reachedFindingLimit(c) {
		return nil
	}
	r := &Reader{t: t, Consumer: c, Partition: model.Partition{Topic: a.Topic, Index: a.Partition}, State: State{Position: -1, End: -1, Lag: -1}}
	err := CallConsumer(func() (err error) {
		r.Session, err = c.Open(t.ctx, a)
		return err
	})
	if err != nil {
		t.markConsumerUnchecked("client %s cannot be opened: %v", c.Name(), err)
		return nil
	}
	return r
}

func (t *T) reachedFindingLimit(c Client) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	found := 0
	for i := range t.result.Findings {
		if t.result.Findings[i].Subject == OfClient(c.Name()) {
			found++
		}
	}
	return found >= maxSimilarFindings
}

// Close closes the session. It does not check the returned records.
func (r *Reader) Close() {
	_ = CallConsumer(func() error { r.Session.Close(); return nil })
}

// Poll polls once with the given timeout and reports whether the consumer made
// progress.
func (r *Reader) Poll(limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(r.t.ctx, limit)
	defer cancel()
	before := r.State.Position
	var fresh []Delivered
	r.lastErr = CallConsumer(func() (err error) {
		fresh, err = r.Session.Next(ctx)
		r.State = r.Session.State()
		return err
	})
	r.Records = append(r.Records, fresh...)
	switch panicked := (*panicError)(nil); {
	case r.t.ctx.Err() != nil:
		r.t.Inconclusivef("reading %s with %s: %v", r.Partition, r.Consumer.Name(), r.t.ctx.Err())
	case errors.As(r.lastErr, &panicked):
		r.Failure = r.lastErr.Error()
	case r.lastErr != nil:
		r.t.Sleep(limit, r.Consumer.Name())
	}
	return len(fresh) > 0 || r.State.Position != before
}

// PollUntil polls until done returns true, and reports whether the reader got
// there without failing. The reader fails after making no progress for the given
// timeout, or sooner if it keeps returning errors.
func (r *Reader) PollUntil(limit time.Duration, done func() bool) bool {
	stalledFor := time.Duration(0)
	for wait := PollInterval; r.Failure == "" && !done(); wait = min(2*wait, maxPollTimeout) {
		begin := time.Now()
		moved := r.Poll(wait)
		stalledFor += min(time.Since(begin), 2*wait) // do not charge scheduling delays to the consumer
		if moved {
			stalledFor = 0
			wait = PollInterval
		}
		switch {
		case len(r.Records) > maxReaderRecords:
			r.Failure = fmt.Sprintf("more than %d records were returned", maxReaderRecords)
		case r.lastErr != nil && stalledFor > r.t.Scale(min(limit, errorGracePeriod)):
			r.Failure = r.lastErr.Error()
		case stalledFor > r.t.Scale(limit):
			r.stalled = true
			r.Failure = fmt.Sprintf("no records were returned for %v", stalledFor.Round(time.Millisecond))
		}
	}
	return r.Failure == ""
}

// NextOffset returns the highest returned offset plus one.
func (r *Reader) NextOffset() int64 {
	next := int64(0)
	for _, d := range r.Records {
		next = max(next, d.Offset+1)
	}
	return next
}

// ReadAll polls up to the last expected record. It then lingers if the log has
// further data that the reader must not return.
func (r *Reader) ReadAll(w ExpectedRecords) {
	if !r.PollUntil(LongStallTimeout, func() bool { return r.NextOffset() > w.LastOffset() }) || w.endsWithVisibleRecord() {
		return
	}
	r.Linger()
}

// Linger polls for LingerTime to catch unexpected records.
func (r *Reader) Linger() {
	end := time.Now().Add(r.t.Scale(LingerTime))
	for left := time.Until(end); r.Failure == "" && left > 0; left = time.Until(end) {
		r.Poll(left)
	}
}

// Readers is a set of readers of the same partition.
type Readers []*Reader

// OpenReaders opens a reader for each consumer under test.
func (t *T) OpenReaders(a Assignment) (rs Readers) {
	for _, c := range t.Options().Consumers {
		if r := t.OpenReader(c, a); r != nil {
			rs = append(rs, r)
		}
	}
	return rs
}

// Each calls do for every reader concurrently.
func (rs Readers) Each(t *T, do func(*Reader)) {
	functions := make([]func(), len(rs))
	for i, r := range rs {
		functions[i] = func() { do(r) }
	}
	t.Concurrently(functions...)
}

// Close closes every reader.
func (rs Readers) Close() {
	for _, r := range rs {
		r.Close()
	}
}

// panicError is a panic recovered from a consumer.
type panicError struct {
	cause any
	stack []byte
}

func (e *panicError) Error() string { return fmt.Sprintf("panic: %v\n%s", e.cause, e.stack) }

// CallConsumer runs consumer code and converts a panic to an error.
func CallConsumer(call func() error) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = &panicError{cause, debug.Stack()}
		}
	}()
	return call()
}
