// Package capture reads and writes Fetch responses recorded from real brokers.
// The fixtures are independent of this module's encoders and decoders. See
// testdata/captures for the files and their format.
package capture

import (
	"fmt"
	"io/fs"
	"path"
	"strings"
)

// Capture is one partition of one Fetch response.
type Capture struct {
	Name string // file name without extension
	Doc  string // description, broker version and capture command

	// Bytes is the raw records field: complete batches, possibly followed by a
	// partial batch.
	Bytes []byte

	FetchOffset      int64 // requested offset
	IsolationLevel   int8  // 0 for read_uncommitted, 1 for read_committed
	LogStartOffset   int64 // inclusive
	LastStableOffset int64 // exclusive
	HighWatermark    int64 // exclusive

	// Aborted lists the aborted transactions in wire order. It is nil if the field
	// was null, as at read_uncommitted.
	Aborted []AbortedTransaction

	Batches []Batch // complete batches in Bytes, in order
	Tail    int     // size of the trailing partial batch in Bytes

	// Visible lists the offsets from FetchOffset that a consumer must return at
	// IsolationLevel. It is derived from how the log was written.
	Visible []int64
}

// AbortedTransaction is an aborted transaction in a Fetch response.
type AbortedTransaction struct{ ProducerID, FirstOffset int64 }

// Batch is a record batch decoded by kmsg. Offsets are inclusive.
type Batch struct {
	BaseOffset, LastOffset int64
	PartitionLeaderEpoch   int32
	ProducerID             int64
	ProducerEpoch          int16
	BaseSequence           int32
	Codec                  string // none, gzip, snappy, lz4 or zstd
	Transactional          bool
	Control                bool
	LogAppendTime          bool
	DeleteHorizon          bool  // the base timestamp is a delete horizon (KIP-534)
	BaseTimestamp          int64 // milliseconds since the epoch
	MaxTimestamp           int64
	Size                   int // bytes on the wire
	Records                []Record
}

// Record is a data or control record.
type Record struct {
	Offset         int64
	TimestampDelta int64 // wire value, even if the batch uses LogAppendTime
	Key, Value     []byte
	Headers        []Header
}

// Header is a record header; a nil value is null.
type Header struct {
	Key   string
	Value []byte
}

// Load reads all captures in dir, sorted by name.
func Load(dir fs.FS) ([]Capture, error) {
	names, err := fs.Glob(dir, "*.hex")
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("capture: no *.hex file: %w", fs.ErrNotExist)
	}
	captures := make([]Capture, 0, len(names))
	for _, name := range names {
		text, err := fs.ReadFile(dir, name)
		if err != nil {
			return nil, err
		}
		c, err := Parse(strings.TrimSuffix(path.Base(name), ".hex"), text)
		if err != nil {
			return nil, err
		}
		captures = append(captures, c)
	}
	return captures, nil
}
