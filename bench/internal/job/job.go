// Package job is the protocol between the benchmark and a client process, and its
// client side in Go.
//
// A client reads a [Job] as one line from standard input and prints a [Report] as
// one line of JSON. A tailing client first reads one record from each partition
// and prints [Ready]. The values after those carry their send time.
package job

import (
	"fmt"
	"io"
	"time"

	"example.com/readcommitted/bench/internal/checksum"
	"example.com/readcommitted/bench/internal/usage"
)

// FetchWait is the max wait of all clients. It is their default, except that kgo waits
// 5 s, as it does in Tail mode. Every client keeps its default fetch sizes.
const FetchWait = 500 * time.Millisecond

const (
	// Ready is the line that a tailing client prints when it has caught up.
	Ready = "ready"
	// Settling is the number of records after Ready that are not measured. The Fetch that
	// follows Ready still updates every partition in the session.
	Settling = 10
	// SentAt is the position in a tailed value of its send time, which is in
	// little-endian Unix nanoseconds.
	SentAt = 8
	// HandlerRecords is the number of records for each wait of an I/O-bound handler.
	HandlerRecords = 500
	// HandlerWait is the length of that wait.
	HandlerWait = time.Millisecond
	// SlowWait is the length of that wait in Slow mode.
	SlowWait = 50 * time.Millisecond
)

// Mode is a way to consume.
type Mode string

// The modes.
const (
	Backlog Mode = "backlog" // as fast as possible
	Handler Mode = "handler" // with a handler that waits on I/O
	Slow    Mode = "slow"    // with a handler that is slower than the link
	CatchUp Mode = "catchup" // like Backlog, to measure the use of the link
	Group   Mode = "group"   // in a group, marking every record
	Tail    Mode = "tail"    // while the records are produced
	Print   Mode = "print"   // with a command-line tool
)

// Job tells a client what to read.
type Job struct {
	Mode       Mode
	Brokers    string // separated by commas
	Topic      string
	Group      string // used only in Group mode
	Partitions int32
	Offset     int64 // where to start in each partition
	Records    int64 // when to stop

	// PollWait is how long the handler waits after each poll. It is a flag of the Go clients, and not
	// part of the line.
	PollWait time.Duration
}

// Line encodes the job.
func (j Job) Line() string {
	return fmt.Sprintln(j.Mode, j.Brokers, j.Topic, j.Group, j.Partitions, j.Offset, j.Records)
}

// Read decodes a job.
func Read(r io.Reader) (j Job, err error) {
	_, err = fmt.Fscanln(r, &j.Mode, &j.Brokers, &j.Topic, &j.Group, &j.Partitions, &j.Offset, &j.Records)
	return j, err
}

// Report covers the time from just before the client's creation to the last record.
// In Tail mode it starts [Settling] records after [Ready].
type Report struct {
	checksum.Sum
	CPU     time.Duration `json:"cpu_ns"`
	Wall    time.Duration `json:"wall_ns"`
	PeakKiB int64         `json:"peak_kib"`
	Median  time.Duration `json:"median_ns,omitempty"` // latency in Tail mode
	P99     time.Duration `json:"p99_ns,omitempty"`
	Fetches int64         `json:"fetches,omitempty"` // requests in Tail mode, if the client counts them

	usage.Memory // of Go clients

	// In CatchUp mode, if the client dials through [Traffic].
	Received    int64 `json:"received,omitempty"`    // bytes
	Connections int64 `json:"connections,omitempty"` // at the peak

	// The benchmark adds these.
	Round    int   `json:"round,omitempty"`     // from 1
	Untimed  int64 `json:"untimed,omitempty"`   // records before the clocks start
	Bytes    int64 `json:"bytes,omitempty"`     // of all values
	LogBytes int64 `json:"log_bytes,omitempty"` // of the batches that hold them, in CatchUp mode
}

// Timed returns the number of records that CPU and Wall cover.
func (r Report) Timed() int64 { return r.Records - r.Untimed }

// Librdkafka returns the KEY=VALUE properties of all clients built on librdkafka.
func Librdkafka() []string {
	return []string{
		"isolation.level=read_committed",
		"check.crcs=true",
		"auto.offset.reset=earliest",
		"enable.auto.offset.store=false",
		"fetch.queue.backoff.ms=10",
		fmt.Sprint("fetch.wait.max.ms=", FetchWait.Milliseconds()),
	}
}
