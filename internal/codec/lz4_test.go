package codec_test

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/pierrec/lz4/v4"
	"github.com/stretchr/testify/require"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/testkit/batchtest"
)

func writeLZ4(t testing.TB, in []byte, options ...lz4.Option) []byte {
	var out bytes.Buffer
	w := lz4.NewWriter(&out)
	require.NoError(t, w.Apply(append(options, lz4.BlockSizeOption(lz4.Block64Kb))...))
	_, err := w.Write(in)
	require.NoError(t, err)
	require.NoError(t, w.Close())
	return out.Bytes()
}

func lz4Samples(t testing.TB) [][]byte {
	in := plain[:200]
	skippable := []byte{0x5f, 0x2a, 0x4d, 0x18, 1, 0, 0, 0, 'a'}
	return [][]byte{
		writeLZ4(t, in),
		writeLZ4(t, in[:9], lz4.BlockChecksumOption(true), lz4.ChecksumOption(false)),
		writeLZ4(t, in, lz4.SizeOption(uint64(len(in))), lz4.ChecksumOption(false)),
		batchtest.LZ4Linked.Compress(slices.Concat(in[:40], in[:40])),
		slices.Concat(batchtest.LZ4Bare.Compress(in), skippable, batchtest.LZ4Bare.Compress(in)),
	}
}

// requireSameAsLZ4Reader allows two differences. lz4.Reader accepts the legacy
// format and undefined magic numbers, and it lets a linked block refer to the
// preceding frame.
func requireSameAsLZ4Reader(t *testing.T, src []byte, capacity int) {
	const limit = 1 << 20
	want, wantErr := io.ReadAll(io.LimitReader(lz4.NewReader(bytes.NewReader(src)), limit+1))
	got, err := d.DecompressInto(make([]byte, capacity), batchdecode.CodecLZ4, src, limit)
	if wantErr != nil || len(want) > limit || len(src) == 0 {
		require.Error(t, err)
		return
	}
	if err != nil && (strings.Contains(err.Error(), "unknown magic") || hasLaterLinkedFrame(src)) {
		return
	}
	require.NoError(t, err)
	require.True(t, bytes.Equal(want, got))
	if len(want) > 1 { // exercises the measuring pass
		_, err = d.Decompress(batchdecode.CodecLZ4, src, len(want)-1)
		require.ErrorIs(t, err, batchdecode.ErrTooLarge)
	}
}

func hasLaterLinkedFrame(src []byte) bool {
	frames := bytes.Split(src[1:], []byte("\x04\x22\x4d\x18"))[1:]
	return slices.ContainsFunc(frames, func(f []byte) bool { return len(f) > 0 && f[0]&0x20 == 0 })
}

func TestLZ4BitFlipsMatchReader(t *testing.T) {
	for _, src := range lz4Samples(t) {
		for bit := range 8 * len(src) {
			flipped := bytes.Clone(src)
			flipped[bit/8] ^= 1 << (bit % 8)
			requireSameAsLZ4Reader(t, flipped, bit%500)
		}
	}
}

func TestLZ4ChecksumsOfEveryLength(t *testing.T) {
	for n := range 130 {
		requireSameAsLZ4Reader(t, writeLZ4(t, plain[:n], lz4.BlockChecksumOption(true)), n)
	}
}

func TestLZ4CannotReadPrecedingFrameOfBatch(t *testing.T) {
	first := batchtest.LZ4Linked.Compress(plain[:200])
	second := slices.Concat(first[:7], []byte{6, 0, 0, 0, 0x10, 'x', 100, 0, 0x10, 'y', 0, 0, 0, 0})
	_, err := d.Decompress(batchdecode.CodecLZ4, slices.Concat(first, second), 0)
	require.ErrorContains(t, err, "malformed block")
}

func FuzzLZ4MatchesReader(f *testing.F) {
	for _, src := range append(lz4Samples(f), batchtest.LZ4Bare.Compress(make([]byte, 70_000))) {
		f.Add(src, uint16(0))
		f.Add(src, uint16(200))
	}
	f.Fuzz(func(t *testing.T, src []byte, capacity uint16) { requireSameAsLZ4Reader(t, src, int(capacity)) })
}
