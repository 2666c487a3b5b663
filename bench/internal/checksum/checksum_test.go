package checksum

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSumIgnoresOrderButNotPlacement(t *testing.T) {
	a, b := Of(nil, []byte("the first value")), Of(nil, []byte("the other value"))
	var want, reordered, swapped, withHeader Sum
	want.Add(0, 5, a)
	want.Add(1, 5, b)
	reordered.Add(1, 5, b)
	reordered.Add(0, 5, a)
	swapped.Add(0, 5, b)
	swapped.Add(1, 5, a)
	withHeader.Add(0, 5, a.Header(1, nil))
	withHeader.Add(1, 5, b)
	require.NoError(t, reordered.Verify(want))
	require.Error(t, swapped.Verify(want))
	require.Error(t, withHeader.Verify(want))
}
