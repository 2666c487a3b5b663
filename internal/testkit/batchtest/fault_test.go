package batchtest

import (
	"hash/crc32"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func crcValid(raw []byte) bool {
	var rb kmsg.RecordBatch
	return rb.ReadFrom(raw) == nil && uint32(rb.CRC) == crc32.Checksum(raw[21:], crc32.MakeTable(crc32.Castagnoli))
}

func TestMalformedBatchesHaveValidCRC(t *testing.T) {
	b := Data(0, 3)
	malformed := map[string]Batch{
		"count":            b.OverrideCount(-1),
		"last delta":       b.OverrideLastOffsetDelta(-1),
		"magic":            b.OverrideMagic(3),
		"payload":          b.Payload([]byte{1, 2, 3}),
		"trailing":         b.Trailing(3),
		"flip with FixCRC": b.Flip(-1).FixCRC(),
	}
	for _, s := range []Fault{FaultLength, FaultBody, FaultOffset, FaultHeaderCount, FaultHeaderKey} {
		malformed[string(s)] = b.InjectFault(s, 2)
	}
	for name, batch := range malformed {
		require.NotEqual(t, b.Bytes(), batch.Bytes(), name)
		require.True(t, crcValid(batch.Bytes()), name)
		require.True(t, batch.isCorrupt(), name)
	}
	require.False(t, b.isCorrupt())
}

func TestFlipAndSetInvalidateCRC(t *testing.T) {
	require.True(t, crcValid(Data(0, 3).Bytes()))
	require.False(t, crcValid(Data(0, 3).Flip(-1).Bytes()))
	require.False(t, crcValid(Data(0, 3).Set(40, 0xff, 0xfe).Bytes()))
	require.False(t, crcValid(Abort(3, 1).Flip(22).Bytes()))
}

func TestFaultAffectsOnlyOneRecord(t *testing.T) {
	records := decode(t, Data(0, 2).InjectFault(FaultHeaderKey, 1).Bytes()).Records
	good := decode(t, Data(0, 2).Bytes()).Records
	size := len(At(0).encode(0, Timestamp(0)))
	require.Equal(t, good[:size], records[:size])
	require.Equal(t, good[2*size:], records[len(records)-size:])
}

func TestLengthOverrideAndTruncation(t *testing.T) {
	raw := Data(0, 3).Bytes()
	claimed := Data(0, 3).OverrideLength(-13).Bytes()
	require.Equal(t, []byte{0xff, 0xff, 0xff, 0xf3}, claimed[8:12])
	require.Equal(t, raw[12:], claimed[12:])
	require.Equal(t, raw[:len(raw)-5], Data(0, 3).Cut(5).Bytes())
	require.Empty(t, Data(0, 3).Cut(1<<20).Bytes())
	require.Len(t, MessageV1(0, 0).Cut(1).Bytes(), len(MessageV1(0, 0).Bytes())-1)
	require.NotEqual(t, MessageV1(0, 0).Bytes(), MessageV1(0, 0).Flip(-1).Bytes())
}
