package batchdecode_test

import (
	"bytes"
	"errors"
	"math"
	"runtime"
	"runtime/metrics"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/testkit/batchtest"
)

func seeds() [][]byte {
	r := batchtest.At(4)
	r.Headers = []kmsg.Header{{Key: "h", Value: []byte("v")}, {Key: "n"}}
	return [][]byte{
		batchtest.Data(0, 9).Bytes(),
		batchtest.Data(3, 5).Txn(7).With(batchtest.At(3), r).Bytes(),
		batchtest.Data(0, 99).Codec(batchtest.Zstd).Bytes(),
		batchtest.Data(0, 9).LogAppendTime(5).Bytes(),
		batchtest.Data(0, 9).DeleteHorizon(5).Bytes(),
		batchtest.Commit(9, 7).Bytes(),
		batchtest.EmptyControl(9, 7).Bytes(),
		batchtest.Data(0, 9).Cut(20).Bytes(),
		batchtest.Data(0, 9).OverrideLength(math.MaxInt32).Bytes(),
		batchtest.Data(0, 9).OverrideCount(math.MaxInt32).Bytes(),
		batchtest.MessageV0(4, 4).Bytes(),
		batchtest.Log{batchtest.MessageV1(4, 6).Codec(batchtest.Gzip), batchtest.Data(7, 8)}.Bytes(),
	}
}

// FuzzNext decodes arbitrary bytes as a fetched partition. Every accepted batch
// must match kmsg's decoding and must also decode in isolation.
func FuzzNext(f *testing.F) {
	for _, s := range seeds() {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		before := bytes.Clone(in)
		requireBoundedAlloc(t, len(in), func() { _, _, _ = batchdecode.Next(in) })
		walk(t, in, batchdecode.Next)
		walk(t, in, batchdecode.NextUnchecked)
		require.Equal(t, before, in, "decoding must not modify the input")
	})
}

func walk(t *testing.T, in []byte, next func([]byte) (batchdecode.Batch, []byte, error)) {
	for rest := in; ; {
		b, after, err := next(rest)
		if err != nil {
			requireErrorLocation(t, err, len(rest))
			require.Equal(t, rest, after)
			return
		}
		size := len(rest) - len(after)
		require.Equal(t, rest[:size], b.Bytes())
		require.GreaterOrEqual(t, b.LastOffset(), b.BaseOffset())
		again, none, err := next(rest[:size:size])
		require.NoError(t, err)
		require.Empty(t, none)
		require.Equal(t, b.Bytes(), again.Bytes())
		_, _, err = next(rest[: size-1 : size-1])
		require.ErrorIs(t, err, batchdecode.ErrTruncated)
		if b.Magic() == 2 {
			requireHeaderMatchesKmsg(t, b)
		}
		rest = after
	}
}

// requireErrorLocation checks that err has a class, a field and a position within the
// input.
func requireErrorLocation(t *testing.T, err error, size int) {
	var e *batchdecode.Error
	require.ErrorAs(t, err, &e)
	require.NotEmpty(t, e.Field)
	require.True(t, e.Position >= 0 && e.Position <= size, "position %d of %d", e.Position, size)
	require.True(t, errors.Is(err, batchdecode.ErrTruncated) || errors.Is(err, batchdecode.ErrCorrupt) ||
		errors.Is(err, batchdecode.ErrUnsupported), "class of %v", err)
}

// requireHeaderMatchesKmsg compares a batch header with kmsg's decoding.
func requireHeaderMatchesKmsg(t *testing.T, b batchdecode.Batch) {
	var want kmsg.RecordBatch
	require.NoError(t, want.ReadFrom(b.Bytes()))
	require.Equal(t, want, kmsg.RecordBatch{
		FirstOffset:          b.BaseOffset(),
		Length:               int32(len(b.Bytes()) - 12),
		PartitionLeaderEpoch: b.PartitionLeaderEpoch(),
		Magic:                b.Magic(),
		CRC:                  want.CRC,
		Attributes:           b.Attributes(),
		LastOffsetDelta:      b.LastOffsetDelta(),
		FirstTimestamp:       b.BaseTimestamp(),
		MaxTimestamp:         b.MaxTimestamp(),
		ProducerID:           b.ProducerID(),
		ProducerEpoch:        b.ProducerEpoch(),
		FirstSequence:        b.BaseSequence(),
		NumRecords:           b.RecordCount(),
		Records:              b.Payload(),
	})
}

// FuzzRecords decodes arbitrary bytes as the records of a batch with a valid
// header. The decoder must accept and reject the same records as oracleRecords.
func FuzzRecords(f *testing.F) {
	for _, s := range seeds() {
		if b, _, err := batchdecode.Next(s); err == nil && b.Magic() == 2 {
			f.Add(b.Payload(), b.RecordCount(), b.LastOffsetDelta(), b.BaseTimestamp(), b.IsLogAppendTime())
		}
	}
	f.Fuzz(func(t *testing.T, section []byte, count, lastDelta int32, baseTimestamp int64, appended bool) {
		batch := batchtest.Data(100, 100).Payload(section).OverrideCount(count & math.MaxInt32).OverrideLastOffsetDelta(lastDelta & math.MaxInt32)
		batch = batch.Each(func(r batchtest.Record) batchtest.Record { r.Timestamp = baseTimestamp; return r })
		if appended {
			batch = batch.LogAppendTime(77)
		}
		raw := batch.Bytes()
		b, rest, err := batchdecode.Next(raw)
		require.NoError(t, err)
		require.Empty(t, rest)

		var got []batchdecode.Record
		requireBoundedAlloc(t, len(raw), func() { got, err = readRecords(b) })
		want, wantErr := oracleRecords(b)
		if wantErr != nil {
			require.ErrorIs(t, err, batchdecode.ErrCorrupt, "kmsg: %v", wantErr)
			requireErrorLocation(t, err, len(raw))
		} else {
			require.NoError(t, err)
		}
		// An impossible record count is rejected before any record is returned.
		require.True(t, len(got) == len(want) || len(got) == 0 && err != nil, "%d records, kmsg %d", len(got), len(want))
		for i := range got {
			requireRecordMatches(t, want[i], got[i], b)
		}
	})
}

// requireBoundedAlloc checks that f allocates at most a small multiple of the input
// size; 7 input bytes can yield a 120-byte Record. The runtime metric includes
// other goroutines, such as the fuzzing engine, so the check uses the minimum of
// several runs.
func requireBoundedAlloc(t *testing.T, size int, f func()) {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	limit, least := uint64(32*size+1<<20), uint64(math.MaxUint64)
	for try := 0; try < 5 && least >= limit; try++ {
		metrics.Read(sample)
		before := sample[0].Value.Uint64()
		f()
		metrics.Read(sample)
		least = min(least, sample[0].Value.Uint64()-before)
	}
	require.Less(t, least, limit)
}

var errInvalidRecord = errors.New("invalid record")

// oracleRecords decodes an uncompressed batch with kmsg and adds the checks that
// kmsg lacks: increasing offsets within the batch's range, valid header counts
// and keys, and no trailing bytes. It returns the records before the first
// invalid one. Trailing bytes make the last record invalid.
func oracleRecords(b batchdecode.Batch) (all []kmsg.Record, err error) {
	section, previous := b.Payload(), int32(-1)
	for i := range b.RecordCount() {
		length, n := kbin.Varint(section)
		if n <= 0 || length < 0 || int(length) > len(section)-n {
			return all, errInvalidRecord
		}
		var r kmsg.Record
		if err := r.ReadFrom(section[:n+int(length)]); err != nil {
			return all, err
		}
		if !isValidBody(section[n : n+int(length)]) {
			return all, errInvalidRecord
		}
		if r.OffsetDelta <= previous || r.OffsetDelta > b.LastOffsetDelta() {
			return all, errInvalidRecord
		}
		section = section[n+int(length):]
		previous = r.OffsetDelta
		if i == b.RecordCount()-1 && len(section) > 0 {
			return all, errInvalidRecord
		}
		all = append(all, r)
	}
	if len(section) > 0 {
		return all, errInvalidRecord
	}
	return all, nil
}

// isValidBody reports whether the record's fields fill body exactly. Like Kafka's
// DefaultRecord.readFrom, and unlike kmsg, it rejects a negative header count
// and a null header key.
func isValidBody(body []byte) bool {
	reader := kbin.Reader{Src: body}
	reader.Int8()
	reader.Varlong()
	reader.Varint()
	reader.VarintBytes()
	reader.VarintBytes()
	count := int(reader.Varint())
	if count < 0 || count > len(reader.Src) {
		return false
	}
	for range count {
		if reader.VarintBytes() == nil {
			return false
		}
		reader.VarintBytes()
	}
	return reader.Ok() && len(reader.Src) == 0
}

func requireRecordMatches(t *testing.T, want kmsg.Record, got batchdecode.Record, b batchdecode.Batch) {
	require.Equal(t, b.BaseOffset()+int64(want.OffsetDelta), got.Offset)
	require.Equal(t, want.Attributes, got.Attributes)
	require.Equal(t, want.Key, got.Key)
	require.Equal(t, want.Value, got.Value)
	if b.IsLogAppendTime() {
		require.Equal(t, b.MaxTimestamp(), got.Timestamp)
	} else {
		require.Equal(t, b.BaseTimestamp()+want.TimestampDelta64, got.Timestamp)
	}
	require.Equal(t, len(want.Headers), got.HeaderCount())
	for i, h := range headersOf(&got) {
		require.Equal(t, want.Headers[i].Key, string(h.Key))
		require.Equal(t, want.Headers[i].Value, h.Value)
	}
}

// See twmb/franz-go commit 3f3d1b44.
func TestDeclaredSizesDoNotDriveAllocation(t *testing.T) {
	for name, raw := range map[string][]byte{
		"count":        batchtest.Data(0, 9).OverrideCount(math.MaxInt32).Bytes(),
		"length":       batchtest.Data(0, 9).OverrideLength(math.MaxInt32).Bytes(),
		"header count": batchtest.Data(0, 0).Payload(body(0, 0, 0, 1, 1, 0xfe, 0xff, 0xff, 0xff, 0x0f)).Bytes(),
		"key length":   batchtest.Data(0, 0).Payload(body(0, 0, 0, 0xfe, 0xff, 0xff, 0xff, 0x0f, 1, 0)).Bytes(),
	} {
		t.Run(name, func(t *testing.T) {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			b, _, err := batchdecode.Next(raw)
			if err == nil {
				_, err = readRecords(b)
			}
			runtime.ReadMemStats(&after)
			require.Error(t, err)
			require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(64<<10))
		})
	}
}

// FuzzControl parses an arbitrary key and value as a control record and compares
// the result with kmsg. If section is not empty, it instead decodes section as
// the records of a control batch and checks that Control matches the first
// record.
func FuzzControl(f *testing.F) {
	marker := batchtest.EndMarker(5)
	for _, key := range [][]byte{
		nil,
		{},
		{0, 0, 0},
		batchtest.ControlKey(batchtest.TypeAbort),
		batchtest.ControlKey(batchtest.TypeCommit),
		batchtest.ControlKey(-3),
		append(batchtest.ControlKey(batchtest.TypeAbort), 1, 2, 3),
		{0x7f, 0xff, 0, 0},
		{0xff, 0xff, 0, 0},
	} {
		f.Add(key, marker, []byte(nil), int32(1))
		f.Add(key, marker[:5], []byte{0}, int32(0))
	}
	for _, s := range seeds() {
		if b, _, err := batchdecode.Next(s); err == nil && b.Magic() == 2 {
			f.Add([]byte(nil), []byte(nil), b.Payload(), b.RecordCount())
		}
	}
	f.Fuzz(func(t *testing.T, key, value, section []byte, count int32) {
		if len(section) == 0 {
			requireControlMatchesKmsg(t, key, value)
			return
		}
		raw := batchtest.Data(100, 109).Control().Txn(7).Payload(section).OverrideCount(count & math.MaxInt32).Bytes()
		before := bytes.Clone(raw)
		b, _, err := batchdecode.Next(raw)
		require.NoError(t, err)
		requireBoundedAlloc(t, len(raw), func() { _, _, _ = b.Control(nil, 0) })
		requireControlMatchesFirstRecord(t, b)
		require.Equal(t, before, raw, "decoding must not modify the input")
	})
}

// requireControlMatchesKmsg compares a control record with kmsg's decoding, both
// standalone and inside a batch.
func requireControlMatchesKmsg(t *testing.T, key, value []byte) {
	c, err := batchdecode.ParseControlRecord(key, value)
	keyOnly, keyErr := batchdecode.ParseControlKey(key)
	var want kmsg.ControlRecordKey
	if want.ReadFrom(key) != nil || want.Version < 0 {
		require.ErrorIs(t, err, batchdecode.ErrCorrupt)
		require.ErrorIs(t, keyErr, batchdecode.ErrCorrupt)
	} else {
		require.NoError(t, err)
		require.NoError(t, keyErr)
		require.Equal(t, batchdecode.ControlRecord{Version: want.Version, Type: batchdecode.ControlType(want.Type), CoordinatorEpoch: -1}, keyOnly)
		require.Equal(t, kmsgCoordinatorEpoch(keyOnly.Type, value), c.CoordinatorEpoch)
		keyOnly.CoordinatorEpoch = c.CoordinatorEpoch
		require.Equal(t, keyOnly, c)
	}
	b, _, nextErr := batchdecode.Next(batchtest.ControlBatch(9, 7, key, value).Bytes())
	require.NoError(t, nextErr)
	inBatch, ok, batchErr := b.Control(nil, 0)
	require.Equal(t, err == nil, batchErr == nil)
	require.Equal(t, err == nil, ok)
	if ok {
		require.Equal(t, c, inBatch)
	} else {
		requireErrorLocation(t, batchErr, len(b.Bytes()))
	}
}

func kmsgCoordinatorEpoch(kind batchdecode.ControlType, value []byte) int32 {
	var marker kmsg.EndTxnMarker
	if kind != batchdecode.ControlAbort && kind != batchdecode.ControlCommit || marker.ReadFrom(value) != nil || marker.Version < 0 {
		return -1
	}
	return marker.CoordinatorEpoch
}

// requireControlMatchesFirstRecord compares Control with the batch's first record.
func requireControlMatchesFirstRecord(t *testing.T, b batchdecode.Batch) {
	c, ok, err := b.Control(nil, 0)
	records, openErr := b.Records(nil, 0)
	var r batchdecode.Record
	switch {
	case openErr != nil:
		require.ErrorIs(t, err, batchdecode.ErrCorrupt)
	case !records.Next(&r):
		require.Equal(t, records.Err(), err)
	default:
		want, keyErr := batchdecode.ParseControlRecord(r.Key, r.Value)
		require.Equal(t, keyErr == nil, err == nil)
		require.Equal(t, want, c)
		require.Equal(t, keyErr == nil, ok)
		return
	}
	require.False(t, ok)
	if err != nil {
		requireErrorLocation(t, err, len(b.Bytes()))
	}
}
