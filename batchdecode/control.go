package batchdecode

import (
	"encoding/binary"
	"strconv"
)

// ControlType is the type stored in a control record's key.
type ControlType int16

// Transaction marker types. Consumers should ignore all other types, which occur
// in the metadata log and may be added to any log in the future.
const (
	ControlAbort  ControlType = 0
	ControlCommit ControlType = 1
)

// String returns "abort", "commit", or the number.
func (t ControlType) String() string {
	switch t {
	case ControlAbort:
		return "abort"
	case ControlCommit:
		return "commit"
	default:
		return strconv.Itoa(int(t))
	}
}

// ControlRecord is a decoded control record.
type ControlRecord struct {
	// Version is the key's schema version, currently 0. As in Kafka, higher
	// versions are parsed as version 0.
	Version int16

	Type ControlType

	// CoordinatorEpoch is the epoch of the transaction coordinator that wrote an
	// abort or commit marker. It is -1 for other types, and if the record's value
	// is null or malformed.
	CoordinatorEpoch int32
}

const (
	controlKeyLen      = 4 // version and type, int16 each
	endTxnMarkerLen    = 6 // version int16 and coordinator epoch int32
	coordinatorEpochAt = 2 // position in the value
)

// ParseControlKey parses the key of a control record and sets CoordinatorEpoch
// to -1. It ignores any bytes after the first four. It returns an error that
// wraps [ErrCorrupt] if the key is null or too short, or has a negative version.
//
// Source: ControlRecordType.parse.
func ParseControlKey(key []byte) (ControlRecord, error) {
	if len(key) < controlKeyLen {
		return ControlRecord{}, corruptf("control key of %d bytes, want %d", len(key), controlKeyLen)
	}
	version := int16(binary.BigEndian.Uint16(key))
	if version < 0 {
		return ControlRecord{}, corruptf("control key version %d", version)
	}
	t := ControlType(binary.BigEndian.Uint16(key[2:]))
	return ControlRecord{Version: version, Type: t, CoordinatorEpoch: -1}, nil
}

// ParseControlRecord is like [ParseControlKey] but also reads the coordinator
// epoch from the record's value. A malformed value is not an error, because
// consumers do not need it and some brokers write null or a custom format.
func ParseControlRecord(key, value []byte) (ControlRecord, error) {
	c, err := ParseControlKey(key)
	if err != nil {
		return c, err
	}
	isMarker := c.Type == ControlAbort || c.Type == ControlCommit
	if isMarker && len(value) >= endTxnMarkerLen && int16(binary.BigEndian.Uint16(value)) >= 0 {
		c.CoordinatorEpoch = int32(binary.BigEndian.Uint32(value[coordinatorEpochAt:]))
	}
	return c, nil
}

// Control returns the first record of a control batch, which determines the
// batch's type. For a data batch, or a control batch emptied by compaction, ok
// is false and err is nil. An empty control batch is neither an abort nor a
// commit marker.
//
// The arguments and errors are the same as for [Batch.Records]. In addition, the
// error wraps [ErrCorrupt] if the record or its key is invalid.
//
// Source: CompletedFetch.containsAbortMarker.
func (b Batch) Control(d Decompressor, limit int) (c ControlRecord, ok bool, err error) {
	if !b.IsControl() {
		return ControlRecord{}, false, nil
	}
	if c, ok := b.markerFast(); ok {
		return c, true, nil
	}
	return b.controlSlow(d, limit)
}

// controlSlow decodes the first record of any control batch.
func (b Batch) controlSlow(d Decompressor, limit int) (c ControlRecord, ok bool, err error) {
	records, err := b.Records(d, limit)
	if err != nil {
		return ControlRecord{}, false, err
	}
	var r Record
	if !records.Next(&r) {
		return ControlRecord{}, false, records.Err()
	}
	c, err = ParseControlRecord(r.Key, r.Value)
	if err != nil {
		return ControlRecord{}, false, b.errorAt(HeaderLen, "record 0: key", err)
	}
	return c, true, nil
}
