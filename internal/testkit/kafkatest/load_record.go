package kafkatest

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Stamp identifies a record of a [Load]. It is encoded in the record's value.
type Stamp struct {
	Writer, Index uint16
	Txn           uint32 // transaction number, or flush number for a non-transactional writer
}

func (s Stamp) String() string {
	return fmt.Sprintf("writer %d, transaction %d, record %d", s.Writer, s.Txn, s.Index)
}

// Value encodes the stamp as a record value, followed by a space and padding.
func (s Stamp) Value(padding int) []byte {
	return fmt.Appendf(nil, "%d/%d/%d %s", s.Writer, s.Txn, s.Index, strings.Repeat("x", padding))
}

// key returns one of five keys per writer, or nil for every third record.
func (s Stamp) key() []byte {
	if s.Index%3 == 0 {
		return nil
	}
	return fmt.Appendf(nil, "%d-%d", s.Writer, s.Index%5)
}

// StampOf parses a value created by [Stamp.Value].
func StampOf(value []byte) (s Stamp, err error) {
	text, _, _ := strings.Cut(string(value), " ")
	parts := strings.Split(text, "/")
	if len(parts) != 3 {
		return s, fmt.Errorf("value %.40q has no stamp", value)
	}
	var n [3]uint64
	for i, bits := range []int{16, 32, 16} {
		if n[i], err = strconv.ParseUint(parts[i], 10, bits); err != nil {
			return s, fmt.Errorf("value %.40q: %w", value, err)
		}
	}
	return Stamp{Writer: uint16(n[0]), Txn: uint32(n[1]), Index: uint16(n[2])}, nil
}

// Entry is the offset and stamp of a record.
type Entry struct {
	Offset int64
	Stamp
}

// TxnOutcome is the outcome of a record's transaction.
type TxnOutcome string

// Transaction outcomes. Plain denotes a non-transactional record.
const (
	Open      TxnOutcome = "" // no marker yet
	Plain     TxnOutcome = "plain"
	Committed TxnOutcome = "commit"
	Aborted   TxnOutcome = "abort"
)

// LogRecord is a record read from the log, with its transaction outcome.
type LogRecord struct {
	Entry
	ProducerID int64
	Outcome    TxnOutcome

	// With transaction.version 2, a marker's epoch is one more than that of its records.
	// Any other difference shows that the marker belongs to another transaction.
	epoch, markerEpoch int16
	markerOffset       int64
}

// ending describes the record and the marker that has ended its transaction.
func (l LogRecord) ending(partition int32) string {
	return fmt.Sprintf("partition %d offset %d (%v; epoch %d) has the marker %q at offset %d (epoch %d)",
		partition, l.Offset, l.Stamp, l.epoch, l.Outcome, l.markerOffset, l.markerEpoch)
}

// Visible reports whether a read_committed consumer returns the record.
func (l LogRecord) Visible() bool { return l.Outcome == Plain || l.Outcome == Committed }

// Find searches records, which must be sorted by offset. It returns the index or
// insertion point of offset, and whether it was found.
func Find(records []LogRecord, offset int64) (int, bool) {
	return slices.BinarySearchFunc(records, offset, func(l LogRecord, o int64) int {
		switch {
		case l.Offset < o:
			return -1
		case l.Offset > o:
			return 1
		}
		return 0
	})
}
