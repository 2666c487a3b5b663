package fetchbuf

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func reserve(t *testing.T, b *Budget, size int64) *Lease {
	t.Helper()
	l, _ := b.Reserve(make(chan struct{}, 1), size, 0)
	require.NotNil(t, l)
	return l
}

func TestResponseIsBufferedUntilLastRelease(t *testing.T) {
	b, releases := NewBudget(100, -1), 0
	l := reserve(t, b, 100)
	require.True(t, l.Fill(95, false))
	l.OnRelease = func() { releases++ }
	l.Retain()
	cf := CompletedFetch{Lease: l}
	cf.AddChunk(&Chunk{Charged: 5}, b)

	l.Release()
	require.EqualValues(t, 100, b.Buffered())
	require.True(t, b.Full())

	cf.Discard(b)
	require.Zero(t, b.Buffered())
	require.Equal(t, 1, releases)
}

func TestFetchersAreAdmittedInOrder(t *testing.T) {
	b := NewBudget(100, 1)
	inFlight := reserve(t, b, 10)
	first, second := make(chan struct{}, 1), make(chan struct{}, 1)
	l, _ := b.Reserve(first, 10, 0)
	require.Nil(t, l)

	inFlight.Cancel()
	require.Len(t, first, 1)
	l, _ = b.Reserve(second, 10, 0)
	require.Nil(t, l)
	l, _ = b.Reserve(first, 10, 0)
	require.NotNil(t, l)
}

func TestOversizedResponseNeedsEmptyBufferOrForce(t *testing.T) {
	require.True(t, reserve(t, NewBudget(100, -1), 10).Fill(500, false))

	b := NewBudget(100, -1)
	require.True(t, reserve(t, b, 10).Fill(10, false))
	require.False(t, reserve(t, b, 10).Fill(500, false))
	require.True(t, reserve(t, b, 10).Fill(500, true))
}
