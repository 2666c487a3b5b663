package systemtest

import (
	"encoding/binary"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

type batchKind string

const (
	plainData     batchKind = "plain"
	txnData       batchKind = "data"
	emptiedData   batchKind = "emptied data"
	commitMarker  batchKind = "commit"
	abortMarker   batchKind = "abort"
	emptiedMarker batchKind = "emptied marker"
)

// storedBatch is a batch's header, decoded without the code under test.
type storedBatch struct {
	kind                 batchKind
	base, last, producer int64
	epoch                int16
}

func (b storedBatch) String() string {
	return fmt.Sprintf("(%d-%d %s, producer %d/%d)", b.base, b.last, b.kind, b.producer, b.epoch)
}

// logLayout holds the batches of a replica in offset order.
type logLayout []storedBatch

// layout reads partition 0 from its leader, up to the high watermark.
func (l *expectedLog) layout(t *testing.T) (batches logLayout) {
	t.Helper()
	const lengthEnd = 12 // RecordBatch.Length excludes itself and the base offset
	for next := int64(0); ; {
		p := l.c.FetchPartition(t, kafkatest.FetchSpec{Topic: l.topic, Offset: next})
		require.Zero(t, p.ErrorCode)
		if len(p.RecordBatches) == 0 {
			return batches
		}
		var b kmsg.RecordBatch
		for raw := p.RecordBatches; b.ReadFrom(raw) == nil; raw = raw[lengthEnd+b.Length:] {
			next = b.FirstOffset + int64(b.LastOffsetDelta) + 1
			batches = append(batches, storedBatch{kind: kindOf(t, &b), base: b.FirstOffset, last: next - 1, producer: b.ProducerID, epoch: b.ProducerEpoch})
		}
	}
}

func kindOf(t *testing.T, b *kmsg.RecordBatch) batchKind {
	const transactional, control = 1 << 4, 1 << 5
	switch isControl := b.Attributes&control != 0; {
	case b.Attributes&transactional == 0:
		return plainData
	case b.NumRecords == 0 && isControl:
		return emptiedMarker
	case b.NumRecords == 0:
		return emptiedData
	case !isControl:
		return txnData
	}
	var marker kmsg.Record
	require.NoError(t, marker.ReadFrom(b.Records))
	if binary.BigEndian.Uint16(marker.Key[2:]) == uint16(kmsg.ControlRecordKeyTypeCommit) {
		return commitMarker
	}
	return abortMarker
}

// at returns the batch that spans an offset, or the zero value in a gap.
func (l logLayout) at(offset int64) storedBatch {
	return l.first(func(b storedBatch) bool { return b.base <= offset && offset <= b.last })
}

// markerAfter returns the next marker of a batch's producer, even an emptied one, or the zero value.
func (l logLayout) markerAfter(data storedBatch) storedBatch {
	return l.first(func(b storedBatch) bool {
		return b.base > data.last && b.producer == data.producer && b.kind != txnData && b.kind != emptiedData
	})
}

func (l logLayout) first(match func(storedBatch) bool) storedBatch {
	if i := slices.IndexFunc(l, match); i >= 0 {
		return l[i]
	}
	return storedBatch{}
}

// compactionSigns counts the offset gaps and the emptied markers.
func (l logLayout) compactionSigns() (gaps, emptiedMarkers int) {
	for i, b := range l {
		if i > 0 && b.base > l[i-1].last+1 {
			gaps++
		}
		if b.kind == emptiedMarker {
			emptiedMarkers++
		}
	}
	return gaps, emptiedMarkers
}
