package batchtest

import "github.com/twmb/franz-go/pkg/kmsg"

// Types of control records. Source: ControlRecordType.
const (
	TypeAbort  int16 = 0
	TypeCommit int16 = 1
)

// Commit returns a commit marker.
func Commit(offset, producerID int64) Batch { return Marker(offset, producerID, TypeCommit, 0) }

// Abort returns an abort marker.
func Abort(offset, producerID int64) Batch { return Marker(offset, producerID, TypeAbort, 0) }

// Marker returns a transaction marker as a broker writes it: a 78-byte control
// batch with one record. Source: MemoryRecords.writeEndTransactionalMarker.
func Marker(offset, producerID int64, controlType int16, coordinatorEpoch int32) Batch {
	return ControlBatch(offset, producerID, ControlKey(controlType), EndMarker(coordinatorEpoch))
}

// ControlBatch returns a transactional control batch with one record. A nil key
// or value is encoded as null.
func ControlBatch(offset, producerID int64, key, value []byte) Batch {
	r := At(offset)
	r.Key, r.Value = key, value
	return Data(offset, offset).Control().Txn(producerID).With(r)
}

// EmptyControl returns a control batch with no records. The log cleaner leaves
// one in place of a marker to preserve the producer epoch. Source:
// MemoryRecords.filterTo.
func EmptyControl(offset, producerID int64) Batch {
	return Empty(offset, offset).Control().Txn(producerID)
}

// ControlKey returns a version 0 control record key.
func ControlKey(controlType int16) []byte {
	key := kmsg.ControlRecordKey{Type: kmsg.ControlRecordKeyType(controlType)}
	return key.AppendTo(nil)
}

// EndMarker returns the version 0 value of an abort or commit marker.
func EndMarker(coordinatorEpoch int32) []byte {
	value := kmsg.EndTxnMarker{CoordinatorEpoch: coordinatorEpoch}
	return value.AppendTo(nil)
}
