package recycle

import (
	"bytes"
	"runtime"
	"testing"
	"weak"

	"github.com/stretchr/testify/require"
)

func TestBufferIsReusedAfterLastRelease(t *testing.T) {
	var pool Buffers
	b := pool.Get(1000)
	b.Retain()
	b.Release()
	require.NotSame(t, b, pool.Get(1000))
	require.Equal(t, make([]byte, 1000), b.Bytes)
	b.Release()
	require.Equal(t, Poisoning, bytes.Count(b.Bytes, []byte{PoisonByte}) == 1000)
	require.Same(t, b, pool.Get(1001))
}

func TestBufferWasteIsBounded(t *testing.T) {
	var pool Buffers
	for size := 0; size < 1<<20; size += 1 + size/50 {
		b := pool.Get(int32(size))
		require.Len(t, b.Bytes, size)
		require.LessOrEqual(t, cap(b.Bytes), size+size/16)
		b.Release()
	}
}

func TestIdleBufferIsCollected(t *testing.T) {
	var pool Buffers
	b := pool.Get(1000)
	idle := weak.Make(b)
	b.Release()
	runtime.GC()
	require.Nil(t, idle.Value())
	require.Len(t, pool.Get(1000).Bytes, 1000)
}

func TestKeptCopyLastsAsLongAsItsKeepers(t *testing.T) {
	var pool Buffers
	first, second := pool.Get(10), pool.Get(10)
	copied, buffer := first.Copy([]byte("waiting batches"))
	first.Keep(buffer)
	second.Keep(buffer)
	buffer.Release()

	second.Release()
	require.NotSame(t, buffer, pool.Get(int32(len(copied))))
	require.Equal(t, "waiting batches", string(copied))
	first.Release()
	require.Same(t, buffer, pool.Get(int32(len(copied))))
}

func TestKeeperKeepsNoCopyInMemory(t *testing.T) {
	var pool Buffers
	keeper := pool.Get(10)
	copied, buffer := keeper.Copy(make([]byte, 1000))
	memory := weak.Make(&copied[0])
	keeper.Keep(buffer)
	buffer.Release()

	runtime.GC()
	require.Nil(t, memory.Value())
	keeper.Release()
}

func TestCopyThatNilKeepsIsNeverReused(t *testing.T) {
	var pool Buffers
	copied, buffer := pool.Get(10).Copy([]byte("waiting batches"))
	(*Buffer)(nil).Keep(buffer)
	buffer.Release()
	require.NotSame(t, buffer, pool.Get(int32(len(copied))))
}
