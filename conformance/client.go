package conformance

import "example.com/readcommitted/conformance/internal/harness"

// go doc does not follow an alias, so the comments in this file list the members.

// Client is a consumer under test. The scenarios of family C compare the records
// it delivers with the partition's log. Its methods are:
//
//	Name() string // identifies the client in reports
//	Open(ctx context.Context, from Assignment) (Session, error)
type Client = harness.Client

// Assignment tells a [Client] to consume a Topic and Partition from an Offset, at
// read_committed if Committed is set. If Dial is not nil, it must open the client's
// connections, and includes any TLS handshake. MaxWait is fetch.max.wait.ms, or zero
// for the client's default.
type Assignment = harness.Assignment

// Session is an open consumer of one partition. Its methods are:
//
//	Next(ctx context.Context) ([]Delivered, error)
//	State() State
//	Close()
//
// Next blocks until records are available and returns them in offset order. If ctx is
// done first, it returns no records and a nil error. The session must not modify records
// after returning them.
type Session = harness.Session

// Delivered is the Offset, Key and Value of a record returned by a consumer under test.
type Delivered = harness.Delivered

// State is a consumer's self-reported progress. Position is the next offset to consume, and
// advances past aborted and control batches. Lag is computed from the end offset End. A value
// that the consumer does not expose is -1. Anomalies lists the inconsistencies that it detected
// in broker responses.
type State = harness.State

// Seeker is a [Session] that can seek without being reopened, for scenarios that read
// from many start offsets. It must discard the records of earlier fetches. It adds:
//
//	SeekTo(offset int64)
type Seeker = harness.Seeker

// Replayer is a [Client] that can return the records that it would deliver from one partition
// of the response to a Fetch at from.Offset. It must not modify resp. It adds:
//
//	Replay(from Assignment, resp *kmsg.FetchResponseTopicPartition) ([]Delivered, error)
type Replayer = harness.Replayer
