// Package workload lists the rows of the comparison.
package workload

import (
	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/bench/internal/job"
)

// Workload is a topic and a way to read it.
type Workload struct {
	Name  string
	Title string
	Mode  job.Mode
	Shape dataset.Shape
	Base  string // for a scaling row, the workload that it enlarges
}

// All returns the workloads, sized so that kgo needs about 0.3 s of CPU for each.
func All() []Workload {
	lz4 := shape("lz4", 100, 100, 600_000)
	headers := shape("lz4", 200, 100, 240_000)
	headers.Headers = true
	half, most := shape("none", 100, 100, 960_000), shape("none", 100, 100, 1_080_000)
	half.Aborted, most.Aborted = 50, 90
	wide, tail := lz4, shape("none", 100, 1, 1000)
	wide.Partitions, tail.Partitions = 10*lz4.Partitions, 1000
	return []Workload{
		{"none", "100 B, uncompressed", job.Backlog, shape("none", 100, 100, 840_000), ""},
		{"lz4", "100 B, lz4", job.Backlog, lz4, ""},
		{"zstd", "100 B, zstd", job.Backlog, shape("zstd", 100, 100, 420_000), ""},
		{"gzip", "100 B, gzip", job.Backlog, shape("gzip", 100, 100, 270_000), ""},
		{"headers", "200 B, 4 headers, lz4", job.Backlog, headers, ""},
		{"small", "3 records a batch, snappy", job.Backlog, shape("snappy", 100, 3, 318_000), ""},
		{"large", "20 kB, uncompressed", job.Backlog, shape("none", 20_000, 10, 18_000), ""},
		{"handler", "1 kB, zstd, I/O-bound handler", job.Handler, shape("zstd", 1000, 100, 108_000), ""},
		{"group", "group that marks every record", job.Group, lz4.Scaled(0.6), ""},
		{"aborted50", "50 % aborted", job.Backlog, half, ""},
		{"aborted90", "90 % aborted", job.Backlog, most, ""},
		{"partitions10x", "lz4, 10 x the partitions", job.Backlog, wide, "lz4"},
		{"records10x", "lz4, 10 x the records", job.Backlog, lz4.Scaled(10), "lz4"},
		{"print", "printing 100 B, lz4", job.Print, lz4.Scaled(0.6), ""},
		{"tail", "tailing 1,000 partitions", job.Tail, tail, ""},
	}
}

func shape(codec string, valueBytes, batchRecords, records int) dataset.Shape {
	return dataset.Shape{Partitions: 6, Codec: codec, ValueBytes: valueBytes, BatchRecords: batchRecords, Records: records}
}
