package model

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// CheckValidBatches checks that the batches are well formed and in offset order.
func CheckValidBatches(v *FetchObservation) []Violation {
	return CheckValidBatchesWith(v, func(b *Batch) error {
		_, err := b.Records()
		return err
	})
}

// CheckValidBatchesWith is like [CheckValidBatches] but leaves the records of each batch to checkRecords.
func CheckValidBatchesWith(v *FetchObservation, checkRecords func(*Batch) error) []Violation {
	violation := func(offset int64, expected, observed string) []Violation {
		return []Violation{{
			Invariant: RuleValidBatches, Severity: Failure, Offset: offset,
			Requirement: "batches are well formed, are in offset order without overlap, and end at or after the fetch offset",
			Consequence: "clients may fail on the batch, read duplicates or skip records",
			Expected:    expected, Observed: observed,
		}}
	}
	if v.ParseErr != nil {
		return violation(v.ParseErr.Offset, "v2 record batches", v.ParseErr.Error())
	}
	next := v.FetchOffset
	for i := range v.Batches {
		b := &v.Batches[i]
		switch {
		case !b.CRCValid:
			return violation(b.Base, "a valid CRC", fmt.Sprintf("CRC mismatch in batch %d..%d", b.Base, b.Last))
		case b.Last < next:
			return violation(b.Base, fmt.Sprintf("a batch that ends at or after %d", next), fmt.Sprintf("batch %d..%d", b.Base, b.Last))
		case i > 0 && b.Base < next:
			return violation(b.Base, fmt.Sprintf("a batch that begins at or after %d", next), fmt.Sprintf("batch %d..%d", b.Base, b.Last))
		}
		if err := checkRecords(b); err != nil {
			return violation(b.Base, "well-formed records", fmt.Sprintf("in batch %d..%d: %v", b.Base, b.Last, err))
		}
		next = b.Last + 1
	}
	return nil
}

// CheckValidMarkers checks the format of control batches.
func CheckValidMarkers(v *FetchObservation) []Violation {
	var out []Violation
	for i := range v.Batches {
		b := &v.Batches[i]
		if !b.Control() {
			continue
		}
		if reason, severity := validateMarker(b); reason != "" {
			out = append(out, Violation{
				Invariant: RuleValidMarkers, Severity: severity, Offset: b.Base,
				Requirement: "a control batch has the attributes, single record, key and value that KIP-98 specifies",
				Consequence: "clients that read these fields may fail or misinterpret the marker",
				Expected:    "transactional and control bits, one record, key version 0 with type 0 or 1, a 6-byte value, base sequence -1, a producer ID",
				Observed:    fmt.Sprintf("%s at %d: %s", b.Kind, b.Base, reason),
			})
		}
	}
	return out
}

func validateMarker(b *Batch) (reason string, severity Severity) {
	switch {
	case !b.Transactional():
		return "no transactional bit", Failure
	case b.Count > 1:
		return fmt.Sprintf("%d records", b.Count), Failure
	case b.ProducerID < 0:
		return fmt.Sprintf("producer ID %d", b.ProducerID), Failure
	case b.BaseSequence != -1:
		return fmt.Sprintf("base sequence %d", b.BaseSequence), Failure
	case b.Kind == EmptyControl:
		return "", Info
	case b.Marker.KeyVersion != 0:
		return fmt.Sprintf("key version %d", b.Marker.KeyVersion), Warning
	case b.Kind == OtherControl:
		return fmt.Sprintf("control type %d", b.Marker.Type), Warning
	case b.Marker.ValueLength < 6:
		return fmt.Sprintf("value length %d", b.Marker.ValueLength), Warning
	}
	return "", Info
}

// CheckImmutableRecords checks that every batch in the response matches the log.
func CheckImmutableRecords(v *FetchObservation, l *Log) []Violation {
	for i := range v.Batches {
		b := &v.Batches[i]
		if b.Base < l.Start || b.Last >= l.End {
			continue
		}
		severity, observed := compareWithLog(b, l)
		if severity == Info {
			continue
		}
		return []Violation{{
			Invariant: RuleImmutableRecords, Severity: severity, Offset: b.Base,
			Requirement: "records below the high watermark never change",
			Consequence: "two reads of the same offset may return different records",
			Expected:    fmt.Sprintf("the same batch at offset %d as at read_uncommitted", b.Base),
			Observed:    observed,
		}}
	}
	return nil
}

// compareWithLog describes how b differs from the log. Only differences visible
// to clients are failures, because a broker may re-encode the same records.
func compareWithLog(b *Batch, l *Log) (Severity, string) {
	first, ok := l.containing(b.Base)
	if !ok {
		return Failure, fmt.Sprintf("batch %d..%d is not in the log", b.Base, b.Last)
	}
	if bytes.Equal(b.Raw, l.Batches[first].Raw) {
		return Info, ""
	}
	got, err := b.Records()
	if err != nil {
		return Failure, fmt.Sprintf("batch %d..%d: %v", b.Base, b.Last, err)
	}
	var want []Record
	for i := first; i < len(l.Batches) && l.Batches[i].Base <= b.Last; i++ {
		other := &l.Batches[i]
		if b.ProducerID != other.ProducerID || b.Epoch != other.Epoch || b.Transactional() != other.Transactional() || b.Kind != other.Kind {
			return Failure, fmt.Sprintf("batch %d..%d %s pid %d/%d, but the log has %d..%d %s pid %d/%d", b.Base, b.Last, b.Kind,
				b.ProducerID, b.Epoch, other.Base, other.Last, other.Kind, other.ProducerID, other.Epoch)
		}
		records, err := other.Records()
		if err != nil {
			return Failure, fmt.Sprintf("batch %d..%d of the log: %v", other.Base, other.Last, err)
		}
		want = append(want, records...)
	}
	outside := func(r Record) bool { return r.Offset < b.Base || r.Offset > b.Last }
	if !slices.EqualFunc(got, slices.DeleteFunc(want, outside), sameRecord) {
		return Failure, fmt.Sprintf("batch %d..%d has different records", b.Base, b.Last)
	}
	return Warning, fmt.Sprintf("batch %d..%d has the same records in a different encoding", b.Base, b.Last)
}

func sameRecord(a, b Record) bool {
	return a.Offset == b.Offset && a.Timestamp == b.Timestamp && sameBytes(a.Key, b.Key) && sameBytes(a.Value, b.Value) &&
		slices.EqualFunc(a.Headers, b.Headers, func(x, y kmsg.Header) bool {
			return x.Key == y.Key && sameBytes(x.Value, y.Value)
		})
}

// sameBytes distinguishes null from empty, because a null value is a tombstone.
func sameBytes(a, b []byte) bool { return bytes.Equal(a, b) && (a == nil) == (b == nil) }

// CheckMarkerEpoch checks that no marker has a lower producer epoch than the transaction it
// ends.
func CheckMarkerEpoch(l *Log) []Violation {
	var out []Violation
	for _, txn := range l.Transactions {
		if txn.Marker < 0 || txn.MarkerEpoch >= txn.Epoch {
			continue
		}
		out = append(out, Violation{
			Invariant: RuleMarkerEpoch, Severity: Failure, Offset: txn.Marker,
			Requirement: "a marker's producer epoch is at least that of the transaction it ends",
			Consequence: "a delayed marker may end a newer transaction, which loses committed data or exposes aborted data",
			Expected:    fmt.Sprintf("epoch >= %d for pid %d", txn.Epoch, txn.ProducerID),
			Observed:    fmt.Sprintf("a marker at %d with epoch %d", txn.Marker, txn.MarkerEpoch),
		})
	}
	return out
}
