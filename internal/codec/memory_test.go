//go:build !race

// The race detector makes these tests slow. .ci/run runs them without it.

package codec_test

import (
	"bytes"
	"fmt"
	"runtime/debug"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/sizetest"
)

func TestLargeOutputIsAllocatedOnce(t *testing.T) {
	const frames, overhead = 16, 56 << 20
	part := slices.Concat(plain[:1000], make([]byte, 4<<20))
	size := frames * len(part)
	for _, c := range []batchtest.Codec{batchtest.Gzip, batchtest.Xerial, batchtest.LZ4Bare, batchtest.Zstd, batchtest.ZstdStream} {
		t.Run(c.String(), func(t *testing.T) {
			src := bytes.Repeat(c.Compress(part), frames)
			var out []byte
			var err error
			used := sizetest.Allocated(func() { out, err = d.Decompress(wireCodec(c), src, size) })
			require.NoError(t, err)
			require.Less(t, used, uint64(size+overhead))
			require.Equal(t, size, len(out))
			for got := range slices.Chunk(out, len(part)) {
				require.True(t, bytes.Equal(part, got))
			}

			used = sizetest.Allocated(func() { _, err = d.Decompress(wireCodec(c), src, size-1) })
			require.ErrorIs(t, err, batchdecode.ErrTooLarge)
			require.Less(t, used, uint64(overhead))
		})
	}
}

func TestLargeTruncatedStreamIsCorrupt(t *testing.T) {
	src := bytes.Repeat(batchtest.LZ4Bare.Compress(make([]byte, 1<<20)), 40)
	_, err := d.Decompress(batchdecode.CodecLZ4, src[:len(src)-10], 0)
	require.ErrorIs(t, err, batchdecode.ErrCorrupt)
}

func TestZstdHeaderCannotInflateMemory(t *testing.T) {
	const size, blocks = 40 << 20, 40 << 20 >> 17
	window512MiB := []byte{0x28, 0xb5, 0x2f, 0xfd, 0x00, 19 << 3}
	for name, tt := range map[string]struct {
		src  []byte
		want error
	}{
		"understated size":             {slices.Concat(zstdHeader(size), rleBlocks(blocks+1)), batchdecode.ErrCorrupt},
		"huge window":                  {slices.Concat(window512MiB, rleBlocks(blocks)), nil},
		"huge window, above the limit": {slices.Concat(window512MiB, rleBlocks(2<<30>>17)), batchdecode.ErrTooLarge},
	} {
		t.Run(name, func(t *testing.T) {
			var err error
			used := sizetest.Allocated(func() { _, err = d.Decompress(batchdecode.CodecZstd, tt.src, 0) })
			require.ErrorIs(t, err, tt.want)
			require.Less(t, used, uint64(2*size))
		})
	}
}

func TestAllocationsPerBatch(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // a collection empties the pools
	for _, p := range producers(t) {
		for _, size := range batchSizes {
			t.Run(fmt.Sprintf("%s/%d", p.name, size), func(t *testing.T) {
				in := events(size)
				src := p.compress(in)
				for capacity, want := range map[int]float64{0: 1, size: 0, 2 << 20: 0} {
					dst := make([]byte, capacity)
					var out []byte
					var err error
					allocs := testing.AllocsPerRun(10, func() { out, err = d.DecompressInto(dst, p.codec, src, 0) })
					require.NoError(t, err)
					require.True(t, bytes.Equal(in, out))
					require.Equal(t, want, allocs, "capacity %d", capacity)
					require.LessOrEqual(t, cap(out), max(capacity, size+size/4))
				}
			})
		}
	}
}
