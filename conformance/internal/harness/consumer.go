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

// Consumer is a reader under judgement, such as a consumer library. Scenarios of
// family C compare what it delivers with the log.
type Consumer interface {
	// Name names the client in reports.
	Name() string
	// Open begins to read.
	Open(ctx context.Context, from Assignment) (ConsumerSession, error)
}

// Assignment is what a client is to read.
type Assignment struct {
	Topic     string
	Partition int32
	Offset    int64 // where to begin
	Committed bool  // at read_committed, else at read_uncommitted

	// Dial makes the client's connections, TLS included; nil: it makes them
	// itself.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)

	// MaxWait is how long a Fetch may wait at the broker for something to come;
	// 0: as long as the client has it by default.
	MaxWait time.Duration
}

// ConsumerSession is a client that reads one partition.
type ConsumerSession interface {
	// Next waits for records and returns some of them, in order; none, and no
	// error, if the context ended first. The records stay as they are.
	Next(ctx context.Context) ([]Record, error)
	// State is where the reader stands, as it says itself.
	State() ConsumerState
	// Close ends the reading.
	Close()
}

// Record is a record as a client handed it out.
type Record struct {
	Offset     int64
	Key, Value []byte
}

// ConsumerState is where a reader stands, as it says itself; -1 for what a client does
// not tell.
type ConsumerState struct {
	Position int64 // one past what it has passed, invisible batches included
	End      int64 // the end offset that it measures its lag by
	Lag      int64

	// Anomalies are contradictions in the broker's answers that it noticed.
	Anomalies []string
}

// Seeker is a [ConsumerSession] that can go to another offset without being opened
// anew. Scenarios that begin at many offsets use it where it is there.
type Seeker interface {
	ConsumerSession

	// SeekTo makes the next record the one at offset, or the first one after it.
	// Nothing that was on its way from before is handed out any more.
	SeekTo(offset int64)
}

// Replayer is a [Consumer] that can be given an answer to a Fetch by hand.
type Replayer interface {
	Consumer

	// Replay returns what the client would hand out of one partition of an
	// answer that it got for a Fetch at from.Offset. It must not change the
	// answer.
	Replay(from Assignment, answer *kmsg.FetchResponseTopicPartition) ([]Record, error)
}

// Reader is one client that reads one partition.
type Reader struct {
	t         *T
	Consumer  Consumer
	Partition model.Partition
	Session   ConsumerSession

	Records []Record
	State   ConsumerState
	said    error  // by the last call, nil if that went well
	Failure string // why it hands out nothing more
	stalled bool   // because it stands still, and says nothing
}

const (
	// StallTimeout is how long a reader may stand still although there is more to get.
	StallTimeout = 10 * time.Second
	// LongStallTimeout is the same where time is not what is judged.
	LongStallTimeout = 3 * StallTimeout
	// erring is how long a reader may say errors before that counts: readers may
	// say what they go on to try again.
	erring = 5 * time.Second
	// LingerTime is how long a reader is watched that should hand out nothing
	// more, and glancing if there is nothing more in the log either.
	LingerTime = 250 * time.Millisecond
	glancing   = 50 * time.Millisecond
	// pulling bounds one wait for records. A reader that fetches while it is
	// waited for, and not before, needs time for that.
	pulling = 2 * time.Second
)

// unlimited is more records than any scenario writes: a reader that hands out
// more goes round in circles.
const unlimited = 100_000

// OpenReader begins to read with a client; nil if it is not to be judged: because it
// cannot be opened, which leaves the scenario undecided, or because enough was
// found against it already, and one that stands still takes long each time.
func (t *T) OpenReader(c Consumer, a Assignment) *Reader {
	if t.convicted(c) {
		return nil
	}
	r := &Reader{t: t, Consumer: c, Partition: model.Partition{Topic: a.Topic, Index: a.Partition}, State: ConsumerState{Position: -1, End: -1, Lag: -1}}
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

func (t *T) convicted(c Consumer) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	found := 0
	for i := range t.result.Findings {
		if t.result.Findings[i].Subject == SubjectConsumer(c.Name()) {
			found++
		}
	}
	return found >= findingsShown
}

// Close ends the reading. What was handed out is not judged by it.
func (r *Reader) Close() {
	_ = CallConsumer(func() error { r.Session.Close(); return nil })
}

// Poll takes what the client hands out within a moment, and reports whether it
// got on.
func (r *Reader) Poll(limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(r.t.ctx, limit)
	defer cancel()
	before := r.State.Position
	var fresh []Record
	r.said = CallConsumer(func() (err error) {
		fresh, err = r.Session.Next(ctx)
		r.State = r.Session.State()
		return err
	})
	r.Records = append(r.Records, fresh...)
	switch panicked := (*panicError)(nil); {
	case r.t.ctx.Err() != nil:
		r.t.Inconclusivef("reading %s with %s: %v", r.Partition, r.Consumer.Name(), r.t.ctx.Err())
	case errors.As(r.said, &panicked):
		r.Failure = r.said.Error()
	case r.said != nil:
		r.t.Sleep(limit, r.Consumer.Name())
	}
	return len(fresh) > 0 || r.State.Position != before
}

// PollUntil pulls until a condition holds, and reports whether it came to that. A
// client that stands still for limit is in trouble, and one that only says
// errors is so earlier.
func (r *Reader) PollUntil(limit time.Duration, done func() bool) bool {
	stood := time.Duration(0)
	for wait := PollInterval; r.Failure == "" && !done(); wait = min(2*wait, pulling) {
		begin := time.Now()
		moved := r.Poll(wait)
		stood += min(time.Since(begin), 2*wait) // more is the machine's, not the reader's
		if moved {
			stood, wait = 0, PollInterval
		}
		switch {
		case len(r.Records) > unlimited:
			r.Failure = fmt.Sprintf("more than %d records were handed out", unlimited)
		case r.said != nil && stood > r.t.Scale(min(limit, erring)):
			r.Failure = r.said.Error()
		case stood > r.t.Scale(limit):
			r.stalled, r.Failure = true, fmt.Sprintf("nothing was handed out for %v", stood.Round(time.Millisecond))
		}
	}
	return r.Failure == ""
}

// NextOffset is one past the highest offset that was handed out.
func (r *Reader) NextOffset() int64 {
	next := int64(0)
	for _, d := range r.Records {
		next = max(next, d.Offset+1)
	}
	return next
}

// ReadAll reads to the last record of the truth, and on for a moment if the log
// has more than the reader should hand out.
func (r *Reader) ReadAll(w ExpectedRecords) {
	if !r.PollUntil(LongStallTimeout, func() bool { return r.NextOffset() > w.LastOffset() }) || w.closed() {
		return
	}
	r.Linger()
}

func (r *Reader) Linger() {
	end := time.Now().Add(r.t.Scale(LingerTime))
	for left := time.Until(end); r.Failure == "" && left > 0; left = time.Until(end) {
		r.Poll(left)
	}
}

// Readers are several clients that read the same partition.
type Readers []*Reader

// OpenReaders begins to read with every client.
func (t *T) OpenReaders(a Assignment) (rs Readers) {
	for _, c := range t.Options().Consumers {
		if r := t.OpenReader(c, a); r != nil {
			rs = append(rs, r)
		}
	}
	return rs
}

// Each does something with every reading, side by side.
func (rs Readers) Each(t *T, do func(*Reader)) {
	functions := make([]func(), len(rs))
	for i, r := range rs {
		functions[i] = func() { do(r) }
	}
	t.Concurrently(functions...)
}

func (rs Readers) Close() {
	for _, r := range rs {
		r.Close()
	}
}

// panicError is a panic of a client.
type panicError struct {
	cause any
	stack []byte
}

func (e *panicError) Error() string { return fmt.Sprintf("panic: %v\n%s", e.cause, e.stack) }

// CallConsumer calls into a client. A panic is an error of the client's.
func CallConsumer(call func() error) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = &panicError{cause, debug.Stack()}
		}
	}()
	return call()
}
