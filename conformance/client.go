package conformance

import (
	"context"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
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
