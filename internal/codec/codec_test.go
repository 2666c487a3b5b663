package codec_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"weak"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/codec"
	"example.com/readcommitted/internal/testkit/batchtest"
)

var d = codec.New()

// plain is the uncompressed content of the files in testdata.
var plain = func() []byte {
	var b bytes.Buffer
	for i := range 4500 {
		fmt.Fprintf(&b, "record %d of the plain text, value %d\n", i, i*i%1000)
	}
	return b.Bytes()
}()

func byExtension(t testing.TB, name string) batchdecode.Codec {
	for c := batchdecode.CodecGzip; c <= batchdecode.CodecZstd; c++ {
		if strings.HasSuffix(name, "."+c.String()) {
			return c
		}
	}
	require.Fail(t, "no codec for "+name)
	return 0
}

// compressedFiles returns the files in testdata by name.
func compressedFiles(t testing.TB) map[string][]byte {
	files := map[string][]byte{}
	names, err := filepath.Glob("testdata/*.*")
	require.NoError(t, err)
	for _, name := range names {
		if filepath.Ext(name) == ".md" {
			continue
		}
		files[filepath.Base(name)], err = os.ReadFile(name)
		require.NoError(t, err)
	}
	require.Len(t, files, 10)
	return files
}

// The files cover lz4 linked blocks, content sizes and 4 MiB blocks
// (KAFKA-20528), zstd without a content size (confluentinc/librdkafka#2943,
// #2951, rust-rdkafka#201), and multi-chunk snappy (xerial/snappy-java#142).
func TestDecompressReferenceFiles(t *testing.T) {
	for name, src := range compressedFiles(t) {
		t.Run(name, func(t *testing.T) {
			before := bytes.Clone(src)
			c := byExtension(t, name)
			out, err := d.Decompress(c, src, 0)
			require.NoError(t, err)
			require.True(t, bytes.Equal(plain, out), "%d bytes, want %d", len(out), len(plain))
			require.Equal(t, before, src)

			out, err = d.Decompress(c, src, len(plain))
			require.NoError(t, err, "the limit is inclusive")
			require.True(t, bytes.Equal(plain, out))

			for _, limit := range []int{len(plain) - 1, len(plain) / 2, 1} {
				_, err = d.Decompress(c, src, limit)
				require.ErrorIs(t, err, batchdecode.ErrTooLarge, "limit %d", limit)
				require.NotErrorIs(t, err, batchdecode.ErrCorrupt)
				require.Contains(t, err.Error(), c.String()+": ")
			}
		})
	}
}

// inputs returns data of varying size and compressibility.
func inputs() map[string][]byte {
	noise := make([]byte, 300_000)
	random := rand.NewChaCha8([32]byte{1})
	_, _ = random.Read(noise)
	return map[string][]byte{
		"one byte": {7}, "short": []byte("short"), "text": plain, "noise": noise,
		"zeros": make([]byte, 3<<20), "64 KiB": noise[:64<<10], "64 KiB plus one": noise[:64<<10+1], "128 KiB": noise[:128<<10],
	}
}

// formats returns the codecs and framings that batchtest can write at any size.
// The files in testdata cover linked lz4 blocks.
func formats() []batchtest.Codec {
	return []batchtest.Codec{
		batchtest.Gzip, batchtest.Snappy, batchtest.Xerial,
		batchtest.LZ4, batchtest.LZ4Size, batchtest.LZ4Bare,
		batchtest.Zstd, batchtest.ZstdStream, batchtest.ZstdFrames,
	}
}

func wireCodec(c batchtest.Codec) batchdecode.Codec { return batchdecode.Codec(c & 7) }

func TestRoundTrip(t *testing.T) {
	for name, in := range inputs() {
		for _, c := range formats() {
			t.Run(name+"/"+c.String(), func(t *testing.T) {
				src := c.Compress(in)
				out, err := d.Decompress(wireCodec(c), src, len(in))
				require.NoError(t, err)
				require.True(t, bytes.Equal(in, out))
				_, err = d.Decompress(wireCodec(c), src, len(in)-1)
				if len(in) == 1 { // 0 selects the default limit
					require.NoError(t, err)
				} else {
					require.ErrorIs(t, err, batchdecode.ErrTooLarge)
				}
			})
		}
	}
}

func TestEmptyRoundTrip(t *testing.T) {
	for _, c := range []batchtest.Codec{batchtest.Gzip, batchtest.Snappy, batchtest.LZ4} {
		out, err := d.Decompress(wireCodec(c), c.Compress(nil), 0)
		require.NoError(t, err)
		require.Equal(t, []byte{}, out, "%s", c)
	}
}

// The caller owns the output, so later calls must not overwrite it.
func TestOutputIsNeverReused(t *testing.T) {
	for _, c := range formats() {
		t.Run(c.String(), func(t *testing.T) {
			one, other := bytes.Repeat([]byte("one "), 30_000), bytes.Repeat([]byte("other "), 20_000)
			out, err := d.Decompress(wireCodec(c), c.Compress(one), 0)
			require.NoError(t, err)
			for range 4 {
				_, err = d.Decompress(wireCodec(c), c.Compress(other), 0)
				require.NoError(t, err)
			}
			require.True(t, bytes.Equal(one, out))
		})
	}
}

func TestConcurrentUse(t *testing.T) {
	var wg sync.WaitGroup
	errs := make(chan error, 64)
	for worker := range 8 {
		wg.Go(func() {
			for i, c := range slices.Repeat(formats(), 2) {
				in := bytes.Repeat(fmt.Appendf(nil, "worker %d turn %d ", worker, i), 5_000)
				out, err := d.Decompress(wireCodec(c), c.Compress(in), len(in))
				if err != nil || !bytes.Equal(in, out) {
					errs <- fmt.Errorf("%s: %d bytes, %w", c, len(out), err)
					return
				}
			}
		})
	}
	wg.Wait()
	close(errs)
	for err := range errs {
		require.NoError(t, err)
	}
}

func TestCodecNoneReturnsInput(t *testing.T) {
	out, err := d.Decompress(batchdecode.CodecNone, plain, 0)
	require.NoError(t, err)
	require.True(t, &plain[0] == &out[0])
}

func TestUnknownCodecIsUnsupported(t *testing.T) {
	_, err := d.Decompress(5, []byte("x"), 0)
	require.ErrorIs(t, err, batchdecode.ErrUnsupported)
	require.NotErrorIs(t, err, batchdecode.ErrCorrupt)
}

func TestDecompressIntoReusesBuffer(t *testing.T) {
	for _, c := range formats() {
		t.Run(c.String(), func(t *testing.T) {
			src := c.Compress(plain)
			for _, capacity := range []int{1, len(plain) - 1, len(plain), len(plain) + 1, 1 << 20} {
				dst := bytes.Repeat([]byte{0xff}, capacity)[:1:capacity]
				out, err := d.DecompressInto(dst, wireCodec(c), src, 0)
				require.NoError(t, err)
				require.True(t, bytes.Equal(plain, out), "capacity %d", capacity)
				if capacity >= len(plain) {
					require.Same(t, &dst[0], &out[0], "capacity %d", capacity)
					require.Equal(t, capacity, cap(out))
				}
				_, err = d.DecompressInto(dst, wireCodec(c), src, len(plain)-1)
				require.ErrorIs(t, err, batchdecode.ErrTooLarge, "capacity %d", capacity)
			}
		})
	}
}

// The input is a slice of a Fetch response, so any reference to it pins the
// whole response. The test collects only once, because a second collection would
// empty the sync.Pools and hide a reference.
func TestInputAndOutputAreNotRetained(t *testing.T) {
	for name, file := range compressedFiles(t) {
		t.Run(name, func(t *testing.T) {
			for i, variant := range [][]byte{file, file[:len(file)/2], batchtest.Flip(file, 20), batchtest.Flip(file, -20)} {
				src := bytes.Clone(variant)
				source := weak.Make(&src[0])
				var output weak.Pointer[byte]
				if out, err := d.Decompress(byExtension(t, name), src, 0); err == nil {
					output = weak.Make(&out[0])
				}
				runtime.GC()
				require.Nil(t, source.Value(), "source of variant %d", i)
				require.Nil(t, output.Value(), "output of variant %d", i)
			}
		})
	}
}

func BenchmarkDecompress(b *testing.B) {
	for name, impl := range map[string]batchdecode.Decompressor{
		"this": codec.New(), "kgo": codec.FromKgo(kgo.DefaultDecompressor()),
	} {
		for file, src := range compressedFiles(b) {
			b.Run("file="+file+"/by="+name, func(b *testing.B) {
				b.SetBytes(int64(len(plain)))
				b.ReportAllocs()
				for b.Loop() {
					if _, err := impl.Decompress(byExtension(b, file), src, 0); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
