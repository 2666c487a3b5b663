// Package workload lists the rows of the comparison.
package workload

import (
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/bench/internal/job"
)

// RemoteRead is the time that each read from tiered storage takes.
const RemoteRead = 50 * time.Millisecond

// Network is the path from the clients to a broker. Each has a broker of its own.
type Network string

// The networks.
const (
	Loopback  Network = ""
	TCP       Network = "tcp"       // a link that delays packets, to a broker with the default send buffer
	Autotuned Network = "autotuned" // the same with socket.send.buffer.bytes=-1
)

// Workload is a topic and a way to read it.
type Workload struct {
	Name     string
	Title    string
	Mode     job.Mode
	Shape    dataset.Shape
	Base     string // for a scaling row, the workload that it enlarges
	Network  Network
	Delay    time.Duration // added to each request on Loopback, otherwise the link's round-trip time
	Interval time.Duration // between the records of a tailing row
	PollWait time.Duration // of the handler after each poll, in a tailing row
	// Part is set if waits, not the CPU, limit the speed. It is the fraction of the records
	// that kgo reads.
	Part  float64
	OptIn bool // runs only if named
}

// Heaps returns the heap sizes with which the workload runs. Rows over a TCP link take the last,
// because a large heap would hide the memory of read-ahead.
func (w Workload) Heaps(sizes []int) []int {
	switch {
	case w.Network != Loopback:
		return sizes[len(sizes)-1:]
	case w.Base != "", w.Mode == job.Tail:
		return sizes[:1]
	default:
		return sizes
	}
}

// All returns the workloads.
func All() []Workload { return slices.Concat(links(), backlogs(), catchUps(), tails()) }

// links are sized so that a client needs a few seconds, whether it reads all or a part.
func links() []Workload {
	row := func(network Network, ms int, partitions int32, megabytes int, part float64) Workload {
		s := shape("none", 1000, 100, 1000*megabytes)
		s.Partitions = partitions
		w := Workload{
			Name: fmt.Sprint(network, ms), Title: fmt.Sprintf("%d ms, one partition", ms),
			Mode: job.CatchUp, Shape: s, Network: network, Delay: time.Duration(ms) * time.Millisecond, Part: part,
		}
		if partitions > 1 {
			w.Name += fmt.Sprint("x", partitions)
			w.Title = fmt.Sprintf("%d ms, %d partitions", ms, partitions)
		}
		return w
	}
	varied := row(TCP, 20, 1, 0, 0.125)
	varied.Name += "-varied"
	varied.Title = "20 ms, one partition, 100 B and 10 kB"
	varied.Shape = dataset.Shape{Partitions: 1, Codec: "none", ValueBytes: 10_000, BatchRecords: 50, Records: 969_600, Varied: true} // 192 MB
	txns := row(TCP, 20, 1, 240, 0.1)
	txns.Name += "-txn"
	txns.Title += ", transactions of 1 MB"
	txns.Shape.Aborted = 10
	txns.Shape.Producers = 4
	return []Workload{
		row(TCP, 2, 1, 480, 0.25), row(TCP, 20, 1, 240, 0.1), row(TCP, 100, 1, 96, 0.075),
		row(TCP, 2, 12, 480, 0.25), row(TCP, 20, 12, 240, 0.1), row(TCP, 100, 12, 96, 0.075),
		varied, txns,
		row(Autotuned, 2, 1, 960, 0.5), row(Autotuned, 20, 1, 480, 0.25), row(Autotuned, 100, 1, 240, 0.15), row(Autotuned, 100, 12, 240, 0.5),
	}
}

// backlogs are sized so that kgo needs about a second of CPU for each. In a shorter run with a large
// heap, the page faults before the first collection would outweigh the clients.
func backlogs() []Workload {
	lz4 := shape("lz4", 100, 100, 1_800_000)
	headers := shape("lz4", 200, 100, 720_000)
	headers.Headers = 4
	half, most := shape("none", 100, 100, 2_880_000), shape("none", 100, 100, 3_240_000)
	half.Aborted = 50
	most.Aborted = 90
	single, wide := lz4, lz4
	single.Partitions = 1
	wide.Partitions = 10 * lz4.Partitions
	return []Workload{
		{Name: "none", Title: "100 B, uncompressed", Mode: job.Backlog, Shape: shape("none", 100, 100, 2_520_000)},
		{Name: "lz4", Title: "100 B, lz4", Mode: job.Backlog, Shape: lz4},
		{Name: "lz4-single", Title: "100 B, lz4, one partition", Mode: job.Backlog, Shape: single},
		{Name: "zstd", Title: "100 B, zstd", Mode: job.Backlog, Shape: shape("zstd", 100, 100, 1_260_000)},
		{Name: "gzip", Title: "100 B, gzip", Mode: job.Backlog, Shape: shape("gzip", 100, 100, 810_000)},
		{Name: "headers", Title: "200 B, 4 headers, lz4", Mode: job.Backlog, Shape: headers},
		{Name: "small", Title: "3 records a batch, snappy", Mode: job.Backlog, Shape: shape("snappy", 100, 3, 954_000)},
		{Name: "large", Title: "20 kB, uncompressed", Mode: job.Backlog, Shape: shape("none", 20_000, 10, 54_000)},
		{Name: "handler", Title: "1 kB, zstd, I/O-bound handler", Mode: job.Handler, Shape: shape("zstd", 1000, 100, 324_000)},
		{Name: "group", Title: "group that marks every record", Mode: job.Group, Shape: lz4.Scaled(0.6)},
		{Name: "aborted50", Title: "50 % aborted", Mode: job.Backlog, Shape: half},
		{Name: "aborted90", Title: "90 % aborted", Mode: job.Backlog, Shape: most},
		{Name: "outbox", Title: "outbox, uncompressed", Mode: job.Backlog, Shape: smallTxns("none", 1, 1)},
		{Name: "outbox-lz4", Title: "outbox, lz4", Mode: job.Backlog, Shape: smallTxns("lz4", 1, 1)},
		{Name: "streams", Title: "streams, uncompressed", Mode: job.Backlog, Shape: smallTxns("none", 3, 5)},
		{Name: "streams-lz4", Title: "streams, lz4", Mode: job.Backlog, Shape: smallTxns("lz4", 3, 5)},
		{Name: "partitions10x", Title: "lz4, 10 x the partitions", Mode: job.Backlog, Shape: wide, Base: "lz4"},
		{Name: "records10x", Title: "lz4, 10 x the records", Mode: job.Backlog, Shape: lz4.Scaled(10), Base: "lz4"},
		{Name: "print", Title: "printing 100 B, lz4", Mode: job.Print, Shape: lz4.Scaled(0.6)},
	}
}

// smallTxns is the log of an outbox, which commits each record, or of Kafka Streams, which
// commits a few small batches.
func smallTxns(codec string, txnBatches, batchRecords int) dataset.Shape {
	s := shape(codec, 400, batchRecords, 720_000)
	s.Headers = 2
	s.Aborted = 1
	s.Producers = 8
	s.TxnBatches = txnBatches
	return s
}

// catchUps read one partition of 200 MB. kgo needs at most about 4 s for its part.
func catchUps() []Workload {
	local := shape("none", 1000, 100, 200_000)
	local.Partitions = 1
	remote := local
	remote.Tiered = true
	delayed := func(ms int, part float64) Workload {
		return Workload{
			Name: fmt.Sprint("catchup", ms), Title: fmt.Sprintf("catch-up, %d ms delay", ms),
			Mode: job.CatchUp, Shape: local, Delay: time.Duration(ms) * time.Millisecond, Part: part,
		}
	}
	return []Workload{
		delayed(0, 0), delayed(2, 0), delayed(20, 1), delayed(100, 0.2),
		{Name: "tiered", Title: fmt.Sprintf("catch-up, tiered, %d ms a read", RemoteRead.Milliseconds()), Mode: job.CatchUp, Shape: remote, Part: 0.3},
		{Name: "slow", Title: "10 MB/s handler, 20 ms delay", Mode: job.Slow, Shape: local, Delay: 20 * time.Millisecond, Part: 0.2},
	}
}

func tails() []Workload {
	tail := func(name, count string, partitions int32) Workload {
		s := shape("none", 100, 1, 1000)
		s.Partitions = partitions
		return Workload{Name: name, Title: "tailing " + count + " partitions", Mode: job.Tail, Shape: s, Interval: time.Millisecond}
	}
	// The broker visits every partition for each Fetch. With 10,000 it needs a slow producer
	// to return one record at a time, and the base row needs the same pace to be comparable.
	sparse := func(w Workload, base string) Workload {
		w.Title += ", 10 records a second"
		w.Interval = 100 * time.Millisecond
		w.Shape.Records = 50
		w.Base = base
		w.OptIn = true
		return w
	}
	six := tail("tail6", "6", 6)
	six.Shape.Records = 3000 // the clients differ little
	busy := func(ms int) Workload {
		w := six
		w.Name += fmt.Sprint("-busy", ms)
		w.Title += fmt.Sprintf(", %d ms a poll", ms)
		w.PollWait = time.Duration(ms) * time.Millisecond
		return w
	}
	return []Workload{
		six, busy(10), busy(100), tail("tail100", "100", 100), tail("tail", "1,000", 1000),
		sparse(tail("tail100-sparse", "100", 100), ""), sparse(tail("tail10000", "10,000", 10_000), "tail100-sparse"),
	}
}

func shape(codec string, valueBytes, batchRecords, records int) dataset.Shape {
	return dataset.Shape{Partitions: 6, Codec: codec, ValueBytes: valueBytes, BatchRecords: batchRecords, Records: records}
}
