package codec_test

import (
	"bytes"
	"runtime"
	"testing"
	"weak"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/batchtest"
)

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
